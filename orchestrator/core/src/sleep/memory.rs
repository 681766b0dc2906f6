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

/// Where a group would run if it woke now.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    /// The nodes of its tasks.
    pub nodes: BTreeSet<NodeId>,
    /// The nodes on which free memory would help it. Empty if it fits.
    pub full: BTreeSet<NodeId>,
}

/// The real scheduler places the group in a dry run, so that volumes and constraints count.
pub(super) fn footprint(tx: &Tx<'_>, group: &str) -> Footprint {
    let (mut usage, mut entropy) = (tx.usage(), Entropy::from_seed(0));
    let mut trial = Tx::new(tx, tx.now(), &mut entropy);
    begin_phase(&mut trial, group, SleepPhase::Waking, None);
    let units = tx
        .sleepers(group)
        .map(|service| Unit::Service(service.id.clone()));
    let after = reconcile::dry_run((&trial, &usage), &Scope::Only(units.collect()), tx.now());
    usage.follow(&after);
    let mut footprint = Footprint::default();
    for task in after
        .sleeper_tasks(group)
        .filter(|task| tx.task(&task.id).is_none())
    {
        let reserved = task.spec.resources.reservations.memory_bytes.cast_signed();
        let own = task.node.as_ref().and_then(|id| after.node(id));
        footprint.nodes.extend(task.node.clone());
        if own.is_some_and(|own| usage.memory(own).fit(Demand::default()) == Fit::Good) {
            continue;
        }
        let runs_anywhere = !task.spec.is_stateful() && task.spec.placement.constraints.is_empty();
        let full = after.nodes().filter(|node| {
            let memory = usage.memory(node);
            match own {
                Some(own) => own.id == node.id || (runs_anywhere && node.is_open()),
                None => node.is_open() && reserved > (memory.total - memory.demand.reserved).max(0),
            }
        });
        footprint.full.extend(full.map(|node| node.id.clone()));
    }
    footprint
}
