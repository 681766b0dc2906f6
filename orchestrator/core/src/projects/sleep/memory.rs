//! Whether the tasks that a group is going to start fit into the nodes' memory.

use std::collections::BTreeSet;

use super::deployments;
use crate::base::ids::NodeId;
use crate::base::scope::{Scope, Unit};
use crate::cluster::reconcile;
use crate::control::begin_phase;
use crate::objects::{Node, SleepGroup, SleepPhase};
use crate::store::usage::{Demand, Fit, NodeMemory, Usage};
use crate::store::{Entropy, State, Tx};

/// The bytes that a group's tasks are expected to use, by their stored peaks and reservations.
pub fn needed_memory(state: &State, group: &str) -> u64 {
    let lasting = state
        .sleepers(group)
        .filter(|service| !service.runs_once() && !service.is_stopped);
    let sizes = lasting.map(|service| {
        let each = Demand::of_new(state, &service.id, &service.spec.task).expected;
        each.cast_unsigned()
            .saturating_mul(service.spec.replicas().unwrap_or(0))
    });
    sizes.fold(0, u64::saturating_add)
}

/// Where the tasks of a group would run if they started now.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    /// The nodes of its tasks.
    pub nodes: BTreeSet<NodeId>,
    /// The nodes on which free memory would help it. Empty if it fits.
    pub full: BTreeSet<NodeId>,
    /// Those of them that would have enough memory if all other groups slept.
    pub helpful: BTreeSet<NodeId>,
}

/// The real scheduler places the group in a dry run, so that volumes and constraints count.
pub(super) fn footprint(tx: &Tx<'_>, group: &SleepGroup) -> Footprint {
    let (mut usage, mut entropy) = (tx.usage(), Entropy::from_seed(0));
    let mut trial = Tx::new(tx, tx.now(), &mut entropy);
    if group.phase == SleepPhase::Queued {
        begin_phase(&mut trial, &group.name, SleepPhase::Waking, None);
    }
    let group = group.name.as_str();
    deployments::release(&mut trial, group);
    let units = tx
        .sleepers(group)
        .map(|service| Unit::Service(service.id.clone()));
    let after = reconcile::dry_run((&trial, &usage), &Scope::Only(units.collect()), tx.now());
    usage.follow(&after);
    let mut footprint = Footprint::default();
    for task in after.sleeper_tasks(group) {
        if !task.is_wanted() || tx.task(&task.id).is_some_and(|known| known.node.is_some()) {
            continue;
        }
        let reserved = task.spec.resources.reservations.memory_bytes.cast_signed();
        let own = task.node.as_ref().or(task.awaits_memory_on.as_ref());
        let own = own.and_then(|id| after.node(id));
        footprint.nodes.extend(task.node.clone());
        let fits = own.is_some_and(|own| usage.memory(own).fit(Demand::default()) == Fit::Good);
        if fits && !task.awaits_memory() {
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
        for node in full {
            footprint.full.insert(node.id.clone());
            let needed = match task.service() {
                Some(service) if task.node.as_ref() != Some(&node.id) => {
                    Demand::of_new(&after, service, &task.spec)
                }
                Some(_) | None => Demand::default(),
            };
            if without_other_groups(&usage, node, group).fit(needed) == Fit::Good {
                footprint.helpful.insert(node.id.clone());
            }
        }
    }
    footprint
}

/// The memory of a node if no group but this one were awake.
fn without_other_groups(usage: &Usage, node: &Node, group: &str) -> NodeMemory {
    let (state, mut memory) = (usage.state(), usage.memory(node));
    for task in state.tasks_on(&node.id) {
        let service = task.service().and_then(|id| state.service(id));
        let own = service.and_then(|service| service.spec.sleep_group());
        if own.is_some_and(|own| own != group) {
            memory = memory.without(usage.demand(task));
        }
    }
    memory
}
