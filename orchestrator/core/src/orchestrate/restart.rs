//! Replaces tasks that ended or lost their node, and lets replacements start.

use std::sync::Arc;
use std::time::Duration;

use super::predicates::{is_drained, is_up_to_date, lost_node};
use super::slots::{Slot, Slots, should_restart};
use crate::alarm::Alarm;
use crate::objects::node::NodeState;
use crate::objects::task::RestartPolicy;
use crate::objects::{Service, Task};
use crate::planted::{self, Fault};
use crate::schedule;
use crate::store::{State, Tx};
use crate::task_state::{DesiredState, TaskState};
use crate::time::Timestamp;

/// Stops wanted tasks that have ended or cannot continue, and makes replacements if the restart
/// policy says so.
pub(super) fn replace_ended(
    tx: &mut Tx<'_>,
    service: &Service,
    slots: &mut Slots,
    alarm: &mut Alarm,
) {
    for (id, slot) in &mut slots.0 {
        let over: Vec<Arc<Task>> = slot
            .wanted()
            .filter(|task| is_over(tx, task, alarm))
            .cloned()
            .collect();
        for task in over {
            slot.stop(tx, DesiredState::Shutdown, |t| t.id == task.id);
            // The newest task decides, as it does on whether the slot is live.
            let again = slot
                .newest()
                .is_some_and(|newest| should_restart(newest, slot));
            if again && !is_replaced(tx, service, slot, &task) {
                let not_before = restart_at(tx, &task);
                slot.create(tx, service, id, Some(not_before));
            }
        }
    }
}

/// Whether another task of the slot stays and takes the place of one that has `ended`. An older
/// task with an older spec does not: it only serves until an update that starts first has
/// succeeded.
fn is_replaced(state: &State, service: &Service, slot: &Slot, ended: &Task) -> bool {
    let mut staying = slot.wanted().filter(|task| !is_drained(state, task));
    staying.any(|task| is_up_to_date(service, task) || task.meta.created_at > ended.meta.created_at)
}

/// Whether a wanted task has ended, lost its node, or does not run yet on a drained one. A task
/// that ended while it waited for its start counts only when that wait is over, so that a task that
/// cannot be prepared is not replaced again and again without a pause.
fn is_over(tx: &Tx<'_>, task: &Task, alarm: &mut Alarm) -> bool {
    if !task.status.state.is_terminal() {
        let runs = task.status.state == TaskState::Running;
        return lost_node(tx, task) || is_misplaced(tx, task) || (is_drained(tx, task) && !runs);
    }
    if task.is_done() {
        return false;
    }
    match task.waits(tx.now()) {
        Some(at) => {
            alarm.set(at);
            false
        }
        None => true,
    }
}

/// Whether a task's node no longer meets the task's constraints, because its labels or its role
/// have changed.
fn is_misplaced(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    node.is_some_and(|node| !schedule::may_run_on(&task.spec.placement, node))
}

/// When a task's replacement may start: after the policy's delay, or at once if the task had to
/// leave its node, because the delay is meant for tasks that fail. If the task itself still had to
/// wait, so does its replacement.
fn restart_at(tx: &Tx<'_>, task: &Task) -> Timestamp {
    let policy = task.spec.restart.as_ref();
    let ended = task.status.state.is_terminal();
    let delay = match lost_node(tx, task) || is_drained(tx, task) || !ended {
        true => Duration::ZERO,
        false => policy
            .and_then(|p| p.delay)
            .unwrap_or(RestartPolicy::DEFAULT_DELAY),
    };
    (tx.now() + delay).max(task.waits(tx.now()).unwrap_or_default())
}

/// Starts replacements whose time has come and whose predecessors have stopped, or were on a node
/// that is down or gone.
pub(super) fn start_waiting(tx: &mut Tx<'_>, slots: &mut Slots, alarm: &mut Alarm) {
    for slot in slots.0.values_mut() {
        let stopping = slot.0.iter().any(|t| is_stopping(tx, t));
        let blocked = stopping && !planted::is(Fault::StartBesideStopping);
        for index in 0..slot.0.len() {
            let task = &slot.0[index];
            if task.desired != DesiredState::Ready || task.status.state.is_terminal() {
                continue;
            }
            match task.waits(tx.now()) {
                Some(at) => alarm.set(at),
                None if !blocked => slot.start(tx, index),
                None => {}
            }
        }
    }
}

/// Whether a task was asked to stop, has not stopped, and its node may still report.
fn is_stopping(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    !task.is_wanted()
        && !task.status.state.is_terminal()
        && node.is_some_and(|n| n.status.state != NodeState::Down)
}
