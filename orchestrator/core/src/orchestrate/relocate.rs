//! Lets tasks follow their tracked volumes: prepares replacements on the target of a move, stops
//! the tasks when an operation needs that, and replaces those that are not where their data is.

use std::sync::Arc;

use super::slots::{Slot, Slots, should_restart};
use super::tasks::new_task;
use crate::objects::operation::Phase;
use crate::objects::{Service, SlotId, Takeover, Task};
use crate::store::Tx;
use crate::task_state::DesiredState;
use crate::volumes::Binding;

pub(super) fn follow_volumes(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots) {
    if tx.volumes().next().is_none() {
        return;
    }
    for (id, slot) in &mut slots.0 {
        cancel_unused(tx, slot);
        let placed = slot.wanted().filter(|task| task.occupies_node());
        for task in Vec::from_iter(placed.cloned()) {
            follow(tx, (service, id), slot, &task);
        }
    }
}

fn follow(tx: &mut Tx<'_>, (service, id): (&Service, &SlotId), slot: &mut Slot, task: &Task) {
    let binding = Binding::of(tx, task);
    let operation = binding.operation().filter(|of| of.source == task.node);
    let is_prepared_only = task.desired == DesiredState::Ready;
    let must_stop = !is_prepared_only && operation.is_some_and(|of| of.phase == Phase::Stopping);
    let must_leave = binding.strands(task);
    let is_moving = !task.runs_once && operation.is_some_and(|of| of.staging_node().is_some());
    if (must_stop || must_leave || is_moving) && slot.wanted().all(|other| other.id == task.id) {
        let not_before = task.waits(tx.now()).unwrap_or(tx.now());
        let replacement = Task {
            takeover: Some(Takeover::Move),
            ..new_task(tx, service, id, Some(not_before))
        };
        slot.push(tx, replacement);
    }
    // A task that never started must leave no history, which would count for restarts.
    if is_prepared_only && (must_leave || is_moving) {
        slot.stop(tx, DesiredState::Remove, |other| other.id == task.id);
    } else if must_stop || must_leave {
        slot.stop(tx, DesiredState::Shutdown, |other| other.id == task.id);
    }
}

/// Removes the replacement of a task that continues after an abort, and of one that has ended by
/// itself and must not run again.
fn cancel_unused(tx: &mut Tx<'_>, slot: &mut Slot) {
    let last = slot.history().rfind(|task| !is_unused(task));
    let is_over = |task: &Arc<Task>| match task.is_wanted() && task.occupies_node() {
        true => Binding::of(tx, task).operation().is_none(),
        false => task.has_exited() && !should_restart(task, slot),
    };
    if slot.wanted().any(|task| is_unused(task)) && last.is_some_and(is_over) {
        slot.stop(tx, DesiredState::Remove, is_unused);
    }
}

/// Whether a task is a replacement that waits for an operation on its volumes.
pub(super) fn is_unused(task: &Task) -> bool {
    task.takeover == Some(Takeover::Move) && task.desired == DesiredState::Ready
}
