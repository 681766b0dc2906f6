//! Wishes to move running tasks off drained nodes, in the order and at the pace that each node asks
//! for ([`NodeOptions`]).
//!
//! Tasks that do not run yet, or whose node is lost, have no clients: they are replaced like tasks
//! that ended ([`super::restart`]).

pub(crate) mod order;
mod project;
#[cfg(test)]
mod tests;
mod waits;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::monitoring::may_overlap;
use super::predicates::{is_drained, is_settled, node_of, replacement};
use super::relocate;
use super::slots::{Slot, Slots, should_restart};
use super::trial::{has_trials, run_side_by_side};
use super::wish::{Request, Successor, Wish};
use crate::objects::node::Availability;
use crate::objects::options::node::DrainOrder;
use crate::objects::{Cause, Node, NodeOptions, Reason, SlotId, Task};
use crate::store::{State, Tx};
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::volumes::volume_binding::{self, Binding};

fn options(state: &State, task: &Task) -> NodeOptions {
    node_of(state, task).map_or_else(NodeOptions::default, |node| node.spec.options())
}

/// The wish for a slot, while those in `missing` have no serving task. With start-first, the old
/// task continues until the new one serves. A task that must not be replaced runs to its end.
pub(super) fn wish(tx: &Tx<'_>, id: &SlotId, slot: &Slot, missing: &BTreeSet<SlotId>) -> Wish {
    // By default a drain ends, also if no other node can take the task.
    let is_homeless = slot
        .wanted()
        .any(|it| it.status.cause == Some(Cause::Unschedulable));
    let stops_now = |task: &Task| {
        stops_first(tx, task)
            || (is_homeless && options(tx, task).drain_order == DrainOrder::OfService)
    };
    let mut leaving = staying(tx, slot);
    leaving.retain(|task| {
        may_leave(&options(tx, task), id, missing)
            && relocate::hold(tx, task) == Wish::Keep
            && !(stops_now(task) && order::holds_stop(tx, task))
    });
    if leaving.is_empty() {
        return Wish::Keep;
    }
    let again = slot
        .newest()
        .is_some_and(|newest| should_restart(newest, slot));
    let is_needed = again && replacement(tx, slot).is_none();
    let stopping = leaving.iter().filter(|task| stops_now(task));
    Request::new(Reason::Drain, leaving.first())
        .stopping(stopping, DesiredState::Shutdown)
        .with(is_needed.then_some(Successor::After(tx.now())))
        .into()
}

/// A job's slot never has two tasks that run at the same time. On an unfit node, only a stateless
/// task may run beside its replacement. A global task gets none.
fn stops_first(state: &State, task: &Task) -> bool {
    let is_unfit = node_of(state, task).is_some_and(|node| node.unfit.is_some());
    // The replacement has the service's current spec.
    let service = task.service().and_then(|id| state.service(id));
    let has_fixed_address = service.is_some_and(|service| service.spec.task.has_fixed_address());
    let starts_first = match options(state, task).drain_order {
        DrainOrder::StartFirst => true,
        DrainOrder::StopFirst => false,
        DrainOrder::OfService => {
            !task.spec.is_stateful() && service.is_some_and(|it| has_trials(it) && may_overlap(it))
        }
    };
    !starts_first
        || task.runs_once
        || has_fixed_address
        || matches!(task.slot(), Some(SlotId::Node(_)))
        || (is_unfit && task.spec.is_stateful())
        || !Binding::of(state, task).is_empty()
}

/// The tasks of a slot that run on drained nodes and were not asked to stop.
fn staying(state: &State, slot: &Slot) -> Vec<Arc<Task>> {
    let running = slot
        .wanted()
        .filter(|t| t.status.state == TaskState::Running);
    running.filter(|t| is_drained(state, t)).cloned().collect()
}

/// The slots that have no serving task yet, for any reason. A job's finished slots need none.
pub(super) fn missing(state: &State, slots: &Slots) -> BTreeSet<SlotId> {
    let to_come =
        |task: &Arc<Task>| !task.is_done() && !is_drained(state, task) && !is_settled(state, task);
    // A failed version beside the stable one may never come up, and must not hold up a drain.
    let is_covered = |slot: &Slot, new: &Task| {
        slot.wanted()
            .any(|old| is_settled(state, old) && run_side_by_side(state, old, new))
    };
    let slots = slots.0.iter().filter(|(_, slot)| {
        slot.wanted()
            .any(|task| to_come(task) && !is_covered(slot, task))
    });
    slots.map(|(id, _)| id.clone()).collect()
}

fn may_leave(options: &NodeOptions, slot: &SlotId, missing: &BTreeSet<SlotId>) -> bool {
    let others = missing.iter().filter(|id| *id != slot).count();
    options.max_unavailable.is_none_or(|most| others < most)
}

/// How many tasks are left on a drained node, and what the first of them waits for; `None` if there
/// is nothing left.
pub fn drain_progress(state: &State, node: &Node) -> Option<String> {
    if node.spec.availability != Availability::Drain {
        return None;
    }
    let here = |task: &&Arc<Task>| task.node.as_ref() == Some(&node.id);
    let left: Vec<_> = state
        .tasks_on(&node.id)
        .filter(|t| t.service().is_some() && !t.status.state.is_terminal())
        .collect();
    let words = match left.len() {
        0 => return moving_volumes(state, node),
        1 => "draining, 1 task is left".to_owned(),
        many => format!("draining, {many} tasks are left"),
    };
    if let Some(unfit) = &node.unfit {
        let stateful = left.iter().filter(|task| task.spec.is_stateful());
        let names: Vec<String> = stateful
            .filter_map(|task| volume_binding::replica(task))
            .map(|(name, slot)| format!("{name}.{slot}"))
            .collect();
        if !names.is_empty() {
            let (names, cause) = (names.join(", "), &unfit.cause);
            return Some(format!(
                "{words}: tasks with data move once they have stopped ({names}), but {cause}"
            ));
        }
    }
    let services: BTreeSet<_> = left.iter().filter_map(|t| t.service()).collect();
    let reason = services.into_iter().find_map(|id| {
        let (service, slots) = (
            state.service(id)?,
            Slots::by_service(state.tasks_of(Some(id))).remove(id)?,
        );
        let missing = missing(state, &slots);
        slots.0.iter().find_map(|(id, slot)| {
            let mut staying = staying(state, slot).into_iter();
            let task = staying.find(|t| here(&t) && waits::before_stop(state, t).is_none())?;
            let why = match Binding::of(state, &task).describe(state) {
                Some(why) => format!("waits for volume {why}"),
                None => waits_for(state, slot, may_leave(&options(state, &task), id, &missing)),
            };
            Some(format!("{}.{id} {why}", service.spec.name))
        })
    });
    let held = left.iter().find_map(|task| order::describe(state, task));
    let reasons = Vec::from_iter(reason.into_iter().chain(held));
    Some(match reasons.is_empty() {
        true => words,
        false => format!("{words}: {}", reasons.join("; ")),
    })
}

/// A volume may still have to leave a node that has no tasks.
fn moving_volumes(state: &State, node: &Node) -> Option<String> {
    let mut owned = state
        .volumes_on(&node.id)
        .filter(|of| of.owner() == Some(&node.id));
    let volume = owned.find(|of| of.operation.is_some() || of.is_queued || of.retry.is_some())?;
    let name = &volume.name;
    Some(format!(
        "draining, volume {name} is left: see \"orchctl volume inspect {name}\""
    ))
}

/// Why a task still runs on a drained node.
fn waits_for(state: &State, slot: &Slot, may_leave: bool) -> String {
    match replacement(state, slot) {
        Some(task) if task.status.error.is_empty() => {
            format!(
                "stays until its replacement runs, which is {}",
                task.status.state.as_str()
            )
        }
        Some(task) => format!("stays until its replacement runs: {}", task.status.error),
        None if !may_leave => "stays while too many tasks of its service are missing".to_owned(),
        None => "runs to completion, because its service does not restart it".to_owned(),
    }
}
