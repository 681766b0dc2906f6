//! Load balancing options that would break connections, or will not have their full effect.

use std::net::IpAddr;

use crate::control::ControlError;
use crate::objects::ServiceSpec;
use crate::objects::floating::Announce;
use crate::objects::net::Protocol;
use crate::objects::options::balancing::{Algorithm, BALANCE, LOCAL_INGRESS, PREFER};
use crate::objects::options::endpoint::{has_traefik_label, keeps_traefik_off_tasks};
use crate::objects::options::primary::PRIMARY;
use crate::objects::options::update::CANARY;
use crate::objects::service::{EndpointMode, PortConfig, PublishMode};
use crate::store::State;

pub(crate) fn warnings(state: &State, spec: &ServiceSpec) -> impl Iterator<Item = String> {
    bypass(spec)
        .into_iter()
        .chain(bypass_of_primary(spec))
        .chain(unknown_label(state, spec))
        .chain(lack_of_ports(spec))
}

/// Refuses [`LOCAL_INGRESS`] where a client keeps its task only if all nodes choose the same one.
pub(crate) fn check_local_ingress(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    let options = &spec.options().endpoint;
    let mut routed = state
        .floating_ips()
        .filter(|ip| ip.announce == Announce::Route);
    let conflict = if !options.local_ingress {
        return Ok(());
    } else if options.balance == Some(Algorithm::Hash) {
        format!("{BALANCE}=hash")
    } else if options.affinity.is_some() {
        "session affinity".to_owned()
    } else if options.direct_return {
        "direct server return".to_owned()
    } else if let Some(port) = ingress_ports(spec).find(|port| port.protocol != Protocol::Tcp) {
        format!("port {}/{}", port.target, port.protocol)
    } else if let Some(ip) = routed.find(|ip| has_local_ingress_at(spec, ip.address)) {
        format!("the routed floating IP {}", ip.address)
    } else {
        return Ok(());
    };
    Err(ControlError::invalid(format!(
        "service {} cannot have {LOCAL_INGRESS}: {conflict} needs all nodes to choose the same \
         task for a client. Remove the label",
        spec.name
    )))
}

/// Whether [`LOCAL_INGRESS`] applies to a port of the service at this address.
pub(crate) fn has_local_ingress_at(spec: &ServiceSpec, address: IpAddr) -> bool {
    let options = &spec.options().endpoint;
    let mut addresses = ingress_ports(spec).flat_map(|port| options.addresses(port));
    let covers = |bound: IpAddr| {
        bound == address || (bound.is_unspecified() && bound.is_ipv4() == address.is_ipv4())
    };
    options.local_ingress && addresses.any(|bound| bound.is_none_or(covers))
}

fn ingress_ports(spec: &ServiceSpec) -> impl Iterator<Item = &PortConfig> {
    let ports = spec.endpoint.ports.iter();
    ports.filter(|port| port.mode == PublishMode::Ingress)
}

fn lack_of_ports(spec: &ServiceSpec) -> Option<String> {
    let is_unused = spec.options().endpoint.local_ingress && ingress_ports(spec).next().is_none();
    let name = &spec.name;
    is_unused.then(|| {
        format!("{LOCAL_INGRESS} has no effect: service {name} publishes no port in ingress mode")
    })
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
