//! Refuses a deployment whose services cannot all get addresses in their networks.

use std::collections::BTreeSet;

use orch_project::plan::Kind;

use super::resources::Refusal;
use crate::base::ids::NetworkId;
use crate::control::ControlError;
use crate::networking::allocate::AddressBook;
use crate::objects::service::EndpointMode;
use crate::objects::{Network, PlanInput};
use crate::store::State;

/// The addresses of a subnet that nothing can get: its first, its last and its gateway.
const RESERVED: u64 = 3;

/// The networks of the planned services that are too small `after` the plan. One that was already
/// too small is accepted as long as the plan asks no more of it.
pub(super) fn refusals(before: &State, after: &State, input: &PlanInput) -> Vec<Refusal> {
    let names = input.services.keys();
    let services = names.filter_map(|name| after.service_by_name(name));
    let configs = services.flat_map(|service| service.spec.networks());
    let ids = BTreeSet::from_iter(configs.map(|config| &config.target));
    let (book, mut refusals) = (AddressBook::of(after), Vec::new());
    for network in ids.into_iter().filter_map(|id| after.network(id)) {
        let needed = demand(after, &network.id);
        if let Some(size) = size(&book, network)
            && needed > size
            && needed > demand(before, &network.id)
        {
            let message = format!(
                "its services need {needed} addresses, one for each service and each replica, but \
                 it has {size}: give it a larger subnet under ipam.config"
            );
            refusals.push(Refusal {
                kind: Kind::Network,
                name: network.spec.name.clone(),
                error: ControlError::ResourceExhausted(message),
            });
        }
    }
    refusals
}

/// The addresses that the services of a network keep. Jobs and global services may need more.
fn demand(state: &State, network: &NetworkId) -> u64 {
    let mut needed = 0;
    for service in state.services_in(Some(network)) {
        // A fixed address may be outside of the range for the others.
        if service.spec.task.fixed_addresses().next().is_some() {
            continue;
        }
        needed += u64::from(service.spec.endpoint.mode == EndpointMode::Vip);
        if !service.is_stopped && !service.runs_once() {
            needed += service.spec.replicas().unwrap_or_default();
        }
    }
    needed
}

/// Its usable IPv4 addresses; `None` for a network without subnets, such as the host's.
fn size(book: &AddressBook, network: &Network) -> Option<u64> {
    let usages = book.usage(network).into_iter();
    let of_ipv4 = usages.filter(|usage| usage.subnet.addr().is_ipv4());
    let sizes = of_ipv4.map(|usage| (usage.in_use + usage.free).saturating_sub(RESERVED));
    sizes.reduce(u64::saturating_add)
}
