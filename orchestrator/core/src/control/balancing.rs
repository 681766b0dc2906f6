//! Warnings about load balancing options that will not have their full effect.

use crate::objects::ServiceSpec;
use crate::objects::options::balancing::{BALANCE, PREFER};
use crate::objects::options::endpoint::{has_traefik_label, keeps_traefik_off_tasks};
use crate::objects::options::primary::PRIMARY;
use crate::objects::options::update::CANARY;
use crate::objects::service::EndpointMode;
use crate::store::State;

pub(super) fn warnings(state: &State, spec: &ServiceSpec) -> impl Iterator<Item = String> {
    bypass(spec)
        .into_iter()
        .chain(bypass_of_primary(spec))
        .chain(unknown_label(state, spec))
}

fn bypass_of_primary(spec: &ServiceSpec) -> Option<String> {
    spec.options().endpoint.primary.as_ref()?;
    let risk = if spec.endpoint.mode == EndpointMode::DnsRoundRobin {
        "with DNS round robin, open connections and cached addresses stay with a demoted task: \
         use --endpoint-mode vip"
    } else if has_traefik_label(&spec.labels) && !keeps_traefik_off_tasks(&spec.labels) {
        "Traefik also connects to standbys: add the label traefik.swarm.lbswarm=true"
    } else {
        return None;
    };
    Some(format!("service {} has {PRIMARY}, but {risk}", spec.name))
}

fn bypass(spec: &ServiceSpec) -> Option<String> {
    let mut options = vec![CANARY, BALANCE, PREFER];
    options.retain(|label| spec.labels.contains_key(*label));
    let (clients, fix) = if options.is_empty() {
        return None;
    } else if spec.endpoint.mode == EndpointMode::DnsRoundRobin {
        ("DNS round robin", "use --endpoint-mode vip")
    } else if has_traefik_label(&spec.labels) && !keeps_traefik_off_tasks(&spec.labels) {
        ("Traefik", "add the label traefik.swarm.lbswarm=true")
    } else {
        return None;
    };
    let risk = match spec.labels.contains_key(CANARY) {
        true => ". Otherwise only a health check keeps a broken canary from being promoted",
        false => "",
    };
    Some(format!(
        "{clients} bypasses the virtual IP of service {}, so it treats all tasks alike and \
         ignores {}: {fix}{risk}",
        spec.name,
        options.join(" and ")
    ))
}

fn unknown_label(state: &State, spec: &ServiceSpec) -> Option<String> {
    let label = spec.options().locality_label()?;
    let is_known = state
        .nodes()
        .any(|node| node.spec.labels.contains_key(label));
    (!is_known).then(|| format!("{PREFER} has no effect yet: no node has the label {label}"))
}
