//! A cluster that has too little memory or too few addresses for its stacks that sleep.

use std::collections::{BTreeMap, BTreeSet};

use super::{Kind, Problem};
use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::networking::allocate::AddressBook;
use crate::objects::token::stack_of;
use crate::store::State;

/// Fewer early evictions on a node are the normal state of a full cluster.
const FREQUENT: usize = 3;
const FILLING_PERCENT: u64 = 80;

#[derive(Default)]
struct Counts {
    evictions: usize,
    refusals: usize,
}

/// Everybody sees the problems of nodes, so these name no stack.
pub(super) fn of_memory(state: &State, now: Timestamp) -> Vec<Problem> {
    let mut by_node = BTreeMap::<&NodeId, Counts>::new();
    for shortage in state
        .sleep_groups()
        .flat_map(|group| group.recent_shortages(now))
    {
        let counts = by_node.entry(&shortage.node).or_default();
        if shortage.is_eviction {
            counts.evictions += 1;
        } else {
            counts.refusals += 1;
        }
    }
    by_node.retain(|_, counts| counts.evictions >= FREQUENT || counts.refusals > 0);
    let problems = by_node.into_iter().filter_map(|(id, counts)| {
        let detail = format!(
            "in the last 30 minutes, stacks put to sleep soon after a client: {}, starts refused: \
             {}; add memory or a node, or remove stacks",
            counts.evictions, counts.refusals
        );
        Some(Problem::new(Kind::MemoryShortage, state.node(id)?.name(), detail).at_once())
    });
    problems.collect()
}

/// Such a network fills unnoticed, because most of its addresses have no container.
pub(super) fn of_addresses(state: &State) -> Vec<Problem> {
    let sleepers = state
        .sleep_groups()
        .flat_map(|group| state.sleepers(&group.name));
    let networks = sleepers.flat_map(|service| state.networks_of(&service.spec));
    let ids = BTreeSet::from_iter(networks.map(|(id, _)| id));
    let book = AddressBook::of(state);
    let problems = ids.into_iter().filter_map(|id| {
        let network = state.network(id)?;
        let mut subnets = book.usage(network);
        subnets.retain(|usage| usage.subnet.addr().is_ipv4());
        let free: u64 = subnets.iter().map(|usage| usage.free).sum();
        let in_use: u64 = subnets.iter().map(|usage| usage.in_use).sum();
        let total = in_use + free;
        ((in_use * 100).checked_div(total)? >= FILLING_PERCENT).then(|| {
            let detail = format!(
                "{free} of {total} are free, and sleeping stacks keep theirs; remove some stacks, \
                 or use a network with a larger subnet"
            );
            Problem::new(Kind::NetworkFilling, &network.spec.name, detail)
                .in_stack(stack_of(&network.spec.labels))
                .after_minutes(5)
        })
    });
    problems.collect()
}
