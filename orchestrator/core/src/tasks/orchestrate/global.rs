//! Global services: one task on every node that fits.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::drain::order;
use super::predicates::runs_on_paused_node;
use super::slots::Slots;
use super::tasks::new_in_pass;
use crate::objects::node::Availability;
use crate::objects::task::Placement;
use crate::objects::{Node, Service, SlotId};
use crate::store::{State, Tx};
use crate::tasks::schedule;
use crate::tasks::task_state::DesiredState;

/// Makes a task on every node that has none, and stops those on nodes that are drained, gone or no
/// longer fit the service. A node that is down keeps its task, which can run nowhere else.
pub(super) fn cover(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots) {
    leave(tx, service, slots);
    let mut free = free_nodes(tx, service, slots);
    free.truncate(new_in_pass(service, free.len()));
    for id in free {
        slots.create(tx, service, &id, None);
    }
}

/// Stops the tasks on nodes where the service must not run any more.
pub(super) fn leave(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots) {
    let placement = effective_placement(tx, service);
    let nodes = tx.nodes().filter(|node| {
        let drained = node.spec.availability == Availability::Drain;
        !drained && schedule::may_run_on(placement, node)
    });
    let stays: BTreeSet<SlotId> = nodes.map(|node| SlotId::Node(node.id.clone())).collect();
    for (id, slot) in &mut slots.0 {
        let is_kept = slot.wanted().any(|task| {
            runs_on_paused_node(tx, task) && task.spec.placement == service.spec.task.placement
        });
        if !stays.contains(id) && !is_kept && !slot.wanted().any(|task| order::holds_stop(tx, task))
        {
            slot.stop(tx, DesiredState::Shutdown, |t| {
                t.is_wanted() && !t.is_done()
            });
        }
    }
}

/// The placement that decides where tasks stay. A spec on trial that fits no node, as with a
/// mistyped constraint, leaves the stable tasks where they are.
fn effective_placement<'a>(state: &State, service: &'a Service) -> &'a Placement {
    let current = &service.spec.task.placement;
    let fits = |node: &Arc<Node>| schedule::may_run_on(current, node);
    match service.stable_spec() {
        Some(stable) if !state.nodes().any(fits) => &stable.task.placement,
        _ => current,
    }
}

/// The nodes that can take a task of the service and have none.
pub(super) fn free_nodes(state: &State, service: &Service, slots: &Slots) -> Vec<SlotId> {
    let fitting = state
        .nodes()
        .filter(|node| node.is_open() && schedule::may_run_on(&service.spec.task.placement, node));
    let fitting = fitting.map(|node| SlotId::Node(node.id.clone()));
    fitting.filter(|id| !slots.is_live(id)).collect()
}
