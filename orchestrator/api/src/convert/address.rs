//! Floating IPs as the API shows them.

use std::collections::BTreeSet;

use orch_api_types::orch;
use orch_core::networking::floating::{is_available, problem};
use orch_core::objects::{FloatingIp, Service};
use orch_core::store::State;

/// The names of its holders.
pub fn holders<'a>(state: &'a State, ip: &FloatingIp) -> Vec<&'a str> {
    let nodes = ip.holders.iter().filter_map(|id| state.node(id));
    Vec::from_iter(BTreeSet::from_iter(nodes.map(|node| node.name())))
}

pub fn render(state: &State, ip: &FloatingIp) -> orch::Address {
    let problem = problem(state, ip);
    let word = match (is_available(state, ip), &problem) {
        (true, _) => "active",
        (false, None) => "pending",
        (false, Some(_)) => "unavailable",
    };
    let is_own = |service: &&Service| {
        let ports = &service.spec.options().endpoint.ports;
        let mut named = ports.values().flat_map(|port| port.bindings.named());
        named.any(|address| address == ip.address)
    };
    let publishers = state
        .port_counts()
        .keys()
        .filter_map(|id| state.service(id));
    let services = publishers.map(AsRef::as_ref).filter(is_own);
    let services = BTreeSet::from_iter(services.map(|service| service.spec.name.clone()));
    orch::Address {
        address: ip.address,
        announce: ip.announce.as_str().to_owned(),
        constraints: ip.constraints.to_source(),
        holders: holders(state, ip).into_iter().map(str::to_owned).collect(),
        state: word.to_owned(),
        problem: problem.unwrap_or_default(),
        services: services.into_iter().collect(),
        warnings: Vec::new(),
    }
}
