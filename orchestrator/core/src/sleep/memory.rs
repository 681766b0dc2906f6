//! Whether a group fits into the nodes' memory if it wakes.

use std::collections::BTreeSet;

use crate::control::begin_phase;
use crate::ids::NodeId;
use crate::objects::SleepPhase;
use crate::reconcile;
use crate::scope::{Scope, Unit};
use crate::store::usage::{Demand, Fit};
use crate::store::{Entropy, State, Tx};

/// The bytes that a group's tasks are expected to use, by their stored peaks and reservations.
pub fn needed_memory(state: &State, group: &str) -> u64 {
    let lasting = state.sleepers(group).filter(|service| !service.runs_once());
    let sizes = lasting.map(|service| {
        let each = Demand::of_new(state, &service.id, &service.spec.task).expected;
        each.cast_unsigned()
            .saturating_mul(service.spec.replicas().unwrap_or(0))
    });
    sizes.fold(0, u64::saturating_add)
}

/// The nodes that lack memory for a group. The real scheduler places it in a dry run, so that
/// volumes and constraints count.
pub(super) fn full_nodes(tx: &Tx<'_>, group: &str) -> BTreeSet<NodeId> {
    let (mut usage, mut entropy) = (tx.usage(), Entropy::from_seed(0));
    let mut trial = Tx::new(tx, tx.now(), &mut entropy);
    begin_phase(&mut trial, group, SleepPhase::Waking, None);
    let units = tx
        .sleepers(group)
        .map(|service| Unit::Service(service.id.clone()));
    let after = reconcile::dry_run((&trial, &usage), &Scope::Only(units.collect()), tx.now());
    usage.follow(&after);
    let mut full = BTreeSet::new();
    for task in after
        .sleeper_tasks(group)
        .filter(|task| tx.task(&task.id).is_none())
    {
        let reserved = task.spec.resources.reservations.memory_bytes.cast_signed();
        let nodes = after.nodes().filter(|node| {
            let memory = usage.memory(node);
            match &task.node {
                Some(own) => *own == node.id && memory.fit(Demand::default()) != Fit::Good,
                None => node.is_open() && reserved > (memory.total - memory.demand.reserved).max(0),
            }
        });
        full.extend(nodes.map(|node| node.id.clone()));
    }
    full
}
