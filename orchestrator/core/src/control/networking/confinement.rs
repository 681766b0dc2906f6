//! Keeps a branch from acting as its source: it calls nothing outside, and serves none of the
//! source's host names.

use orch_project::Names;
use orch_project::branch::Egress;

use crate::control::ControlError;
use crate::objects::options::http::{Location, PREFIX, group_prefix};
use crate::objects::options::policy::TO;
use crate::objects::token::stack_of;
use crate::objects::{HostName, Labels, ServiceSpec};
use crate::store::State;

/// The variable from which nginx-proxy reads a container's host names.
const VIRTUAL_HOST: &str = "VIRTUAL_HOST=";

/// Gives the spec of a closed branch's service the policy that keeps it inside, unless it has its
/// own. Every spec passes here, whichever client has sent it.
pub(crate) fn close_egress(state: &State, spec: &mut ServiceSpec) -> Result<(), ControlError> {
    let stack = stack_of(&spec.labels).and_then(|name| state.stack_by_name(name));
    let Some(stack) = stack.filter(|stack| {
        stack
            .record
            .branch
            .iter()
            .any(|branch| branch.egress == Egress::Closed)
    }) else {
        return Ok(());
    };
    let owner = spec.task.namespaces().network.as_ref();
    let owner = owner.map(|name| state.service_by_name(name));
    let gap = if spec.is_on_host() {
        "is on the host network"
    } else if spec.options().policy.iter().any(|policy| policy.is_audit) {
        "only audits its network policy"
    } else if owner
        .flatten()
        .is_some_and(|owner| stack_of(&owner.spec.labels) != Some(&stack.name))
    {
        "joins the network of another stack's service"
    } else {
        // A sidecar has the policy of its owner.
        if owner.is_none() && !spec.labels.contains_key(TO) {
            spec.labels
                .insert(TO.to_owned(), format!("stack:{}", stack.name));
        }
        return Ok(());
    };
    Err(ControlError::FailedPrecondition(format!(
        "service {} {gap}, so nothing would keep its copied data from calling out: change that, or \
         deploy with \"--egress open\"",
        spec.name
    )))
}

/// The host names that orchd's proxy, Traefik, Caddy or nginx-proxy would route to a service.
pub(crate) fn host_names(spec: &ServiceSpec) -> Names {
    let locations = spec
        .options()
        .http
        .values()
        .flat_map(|port| &port.locations);
    let mut names = names_for_other_proxies(spec);
    names.extend(locations.map(|location| location.host.to_string()));
    names
}

fn names_for_other_proxies(spec: &ServiceSpec) -> Names {
    let container = &spec.task.container;
    let labels = spec.labels.iter().chain(container.labels.iter());
    let rules = labels.filter(|(key, _)| {
        is_for_proxy(key) && (key.to_lowercase().ends_with(".rule") || !key.contains('.'))
    });
    let variables = container
        .env
        .iter()
        .filter_map(|entry| entry.strip_prefix(VIRTUAL_HOST));
    let texts = rules.map(|(_, value)| value.as_str()).chain(variables);
    // A word keeps its slashes, so that a path such as `/robots.txt` is no name.
    let words = texts.flat_map(|text| {
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"*.-/".contains(letter))
    });
    let names = words
        .map(|word| word.trim_start_matches("//"))
        .filter(|word| word.contains('.'));
    names
        .filter_map(|name| Some(name.parse::<HostName>().ok()?.to_string()))
        .collect()
}

/// Whether a label configures a proxy. Its routers and their logins only work as a whole.
pub(crate) fn is_for_proxy(key: &str) -> bool {
    let key = key.to_lowercase();
    key.starts_with("traefik.") || key.starts_with("caddy")
}

/// Removes the routes for the `reserved` host names. Returns the names that the service has lost.
pub(crate) fn drop_routes(spec: &mut ServiceSpec, reserved: &Names) -> Names {
    let before = host_names(spec);
    if !names_for_other_proxies(spec).is_disjoint(reserved) {
        let container = &mut spec.task.container;
        spec.labels.retain(|key, _| !is_for_proxy(key));
        container.labels.retain(|key, _| !is_for_proxy(key));
        container
            .env
            .retain(|entry| !entry.starts_with(VIRTUAL_HOST));
    }
    let is_reserved = |location: &Location| reserved.contains(&location.host.to_string());
    for (number, port) in spec.options().http.clone() {
        if port.locations.iter().all(is_reserved) {
            spec.labels
                .retain(|key, _| !key.starts_with(&format!("{PREFIX}{number}.")));
        }
        for (name, mut group) in port.groups {
            if group.locations.iter().any(is_reserved) {
                group.locations.retain(|location| !is_reserved(location));
                let kept = Vec::from_iter(group.locations.iter().map(Location::to_string));
                set_hosts(&mut spec.labels, &group_prefix(number, &name), &kept);
            }
        }
    }
    &before - &host_names(spec)
}

fn set_hosts(labels: &mut Labels, group: &str, hosts: &[String]) {
    if hosts.is_empty() {
        labels.remove(&format!("{group}.hosts"));
        labels.remove(&format!("{group}.middlewares"));
    } else {
        labels.insert(format!("{group}.hosts"), hosts.join(","));
    }
}
