//! Keeps a copy from acting as its source: it calls nothing outside, and serves none of the
//! source's host names.

use orch_project::Names;
use orch_project::branch::Egress;

use crate::control::ControlError;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::options::http::{Location, PREFIX, group_prefix};
use crate::objects::options::policy::{Peer, Rule, TO, rules};
use crate::objects::token::stack_of;
use crate::objects::{HostName, Labels, ServiceSpec};
use crate::store::State;

/// The variable from which nginx-proxy reads a container's host names.
const VIRTUAL_HOST: &str = "VIRTUAL_HOST=";
const TRAEFIK_SERVICES: &str = "traefik.http.services.";

/// Gives the spec of a closed branch's service the policy that keeps it inside. Every spec passes
/// here, whichever client has sent it.
pub(crate) fn close_egress(state: &State, spec: &mut ServiceSpec) -> Result<(), ControlError> {
    // In a rehearsal, a service that is still stopped may be changed in several steps.
    let known = state.service_by_name(&spec.name);
    if !known.is_some_and(|known| state.is_stopped_for_rehearsal(&known.id)) {
        check_rehearsal(state, spec)?;
    }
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
        if owner.is_none() {
            restrict(state, &stack.name, spec);
        }
        return Ok(());
    };
    Err(ControlError::FailedPrecondition(format!(
        "service {} {gap}, so nothing would keep its copied data from calling out: change that, or \
         deploy with \"--egress open\"",
        spec.name
    )))
}

/// Leaves a service only the connections that its own rules allow, and that stay in its stack.
fn restrict(state: &State, stack: &str, spec: &mut ServiceSpec) {
    // A policy allows the service's own DNS servers.
    spec.task.container.dns.nameservers.clear();
    let value = match rules(&spec.labels, TO) {
        Ok(None) => format!("stack:{stack}"),
        Ok(Some(own)) => {
            let inside = own.into_iter().filter_map(|Rule { peer, ports }| {
                let peer = part_in_stack(state, stack, peer)?;
                Some(Rule { peer, ports }.to_string())
            });
            let inside = Vec::from_iter(inside);
            match inside.is_empty() {
                true => "none".to_owned(),
                false => inside.join(", "),
            }
        }
        // Validation refuses it.
        Err(_) => return,
    };
    spec.labels.insert(TO.to_owned(), value);
}

/// A service gets its full name, because a short one means another stack's while its own is absent.
fn part_in_stack(state: &State, stack: &str, peer: Peer) -> Option<Peer> {
    let is_foreign = |name: &str| {
        let service = state.service_by_name(name);
        let owner = service.and_then(|service| stack_of(&service.spec.labels));
        owner.is_some_and(|owner| owner != stack)
    };
    match peer {
        Peer::Any => Some(Peer::Stack(stack.to_owned())),
        Peer::Stack(name) => (name == stack).then_some(Peer::Stack(name)),
        Peer::Service(name) if is_foreign(&name) => None,
        Peer::Service(name) if name.starts_with(&format!("{stack}_")) => Some(Peer::Service(name)),
        Peer::Service(name) => Some(Peer::Service(format!("{stack}_{name}"))),
        Peer::Containers | Peer::Range(_) | Peer::Domain(_) => None,
    }
}

/// Fails if a service would reach out of a closed rehearsal in a way that no policy sees.
pub(crate) fn check_rehearsal(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    if !state.is_confined() {
        return Ok(());
    }
    let is_remote = |mount: &&Mount| {
        matches!(mount.source, MountSource::Volume { name: Some(_), .. })
            && mount.holds_state()
            && mount.local_volume().is_none()
            && mount.files().is_none()
    };
    let gap = match spec.task.container.mounts.iter().find(is_remote) {
        Some(mount) => format!("can write to shared storage at {}", mount.target),
        None if spec.is_on_host() => "is on the host network".to_owned(),
        None => return Ok(()),
    };
    Err(ControlError::FailedPrecondition(format!(
        "service {} {gap}, so it could reach out of this rehearsal: change that with \"orchctl \
         service update\", or restore again with \"--egress open\"",
        spec.name
    )))
}

/// The host names that orchd's proxy, Traefik, Caddy or nginx-proxy would route to a service, and
/// its names as a service of Traefik.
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
    let names = names.filter_map(|name| Some(name.parse::<HostName>().ok()?.to_string()));
    let keys = spec.labels.keys().chain(container.labels.keys());
    names
        .chain(keys.filter_map(|key| traefik_service(key)))
        .collect()
}

/// Traefik merges the servers of all services with one name, whatever their routers' rules say.
fn traefik_service(label: &str) -> Option<String> {
    let label = label.to_lowercase();
    let (name, _) = label.strip_prefix(TRAEFIK_SERVICES)?.split_once('.')?;
    Some(format!("{TRAEFIK_SERVICES}{name}"))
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
