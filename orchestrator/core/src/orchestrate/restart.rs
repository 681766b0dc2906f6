//! Replaces tasks that ended or lost their node, and lets replacements start.

use std::sync::Arc;
use std::time::Duration;

use super::predicates::{
    is_drained, is_expendable, is_up_to_date, lost_node, node_of, runs_on_paused_node, stable,
    takes_tasks,
};
use super::slots::{Slot, Slots, should_restart};
use super::{failover, takeover};
use crate::alarm::Alarm;
use crate::objects::task::RestartPolicy;
use crate::objects::{Service, SlotId, Takeover, Task};
use crate::planted::{self, Fault};
use crate::schedule;
use crate::store::{State, Tx};
use crate::task_state::{DesiredState, TaskState};
use crate::time::Timestamp;
use crate::volumes::Binding;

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
            .filter(|task| {
                is_over(tx, task, alarm) || failover::ends_at_once(tx, (service, slot), task, alarm)
            })
            .cloned()
            .collect();
        for task in over {
            slot.stop(tx, DesiredState::Shutdown, |t| t.id == task.id);
            // The newest task decides, as it does on whether the slot is live.
            let again = slot
                .newest()
                .is_some_and(|newest| should_restart(newest, slot))
                || was_replaced_before_a_restore(&task);
            if task.ran_out_of_memory() {
                tx.update_stats(&service.id, |stats| stats.oom_kills += 1);
            }
            if again && !is_replaced(tx, service, slot, &task) {
                if task.has_exited() || task.is_unhealthy() {
                    tx.update_stats(&service.id, |stats| stats.restarts += 1);
                }
                let not_before = restart_at(tx, &task);
                slot.replace(tx, (service, id), not_before, task.takeover);
            }
        }
    }
}

/// Whether a wanted task was shut down. Only a cluster that has since gone back to an earlier state
/// can have ordered that, and its successor is stopped now because this state lacks it.
fn was_replaced_before_a_restore(task: &Task) -> bool {
    task.status.state == TaskState::Shutdown && !task.runs_once
}

/// Whether another task of the slot stays and takes the place of one that has `ended`. An older
/// task with an older spec does not: it only serves until an update that starts first has
/// succeeded.
fn is_replaced(state: &State, service: &Service, slot: &Slot, ended: &Task) -> bool {
    let stays = |task: &Task| !is_drained(state, task) || Binding::of(state, task).keeps(task);
    let mut staying = slot.wanted().filter(|task| stays(task));
    staying.any(|task| is_up_to_date(service, task) || task.meta.created_at > ended.meta.created_at)
}

/// Whether a wanted task has ended, lost its node, or does not run yet on a drained one. A task
/// that ended while it waited for its start counts only when that wait is over, so that a task that
/// cannot be prepared is not replaced again and again without a pause.
fn is_over(tx: &Tx<'_>, task: &Task, alarm: &mut Alarm) -> bool {
    if !task.status.state.is_terminal() {
        let runs = task.status.state == TaskState::Running;
        let is_removed = task.node.is_some() && node_of(tx, task).is_none();
        let must_leave = is_misplaced(tx, task) || (is_drained(tx, task) && !runs);
        return is_removed || (must_leave && !Binding::of(tx, task).keeps(task));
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
pub(super) fn is_misplaced(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    node.is_some_and(|node| !schedule::may_run_on(&task.spec.placement, node))
        && !runs_on_paused_node(state, task)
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

/// Replaces the wanted tasks of a slot, stop-first.
pub(crate) fn restart_slot(tx: &mut Tx<'_>, service: &Service, id: &SlotId) {
    let slots = Slots::by_service(tx.tasks_of(Some(&service.id))).remove(&service.id);
    let slot = slots.and_then(|mut slots| slots.0.remove(id));
    if let Some(mut slot) = slot.filter(|slot| slot.wanted().any(|task| !task.is_done())) {
        slot.stop(tx, DesiredState::Shutdown, Task::is_wanted);
        let now = tx.now();
        slot.create(tx, &stable(service), id, Some(now));
    }
}

/// Gives a new task to each slot whose last one has ended, and is not restarted.
pub(crate) fn start_ended(tx: &mut Tx<'_>, service: &Service) {
    let slots = Slots::by_service(tx.tasks_of(Some(&service.id))).remove(&service.id);
    for (id, mut slot) in slots.unwrap_or_default().0 {
        let has_ended = slot.wanted().next().is_none()
            && slot
                .newest()
                .is_some_and(|last| !should_restart(last, &slot));
        if has_ended && takes_tasks(tx, &id) {
            let now = tx.now();
            slot.create(tx, &stable(service), &id, Some(now));
        }
    }
}

/// Starts replacements whose time has come, and that no predecessor holds up.
pub(super) fn start_waiting(tx: &mut Tx<'_>, slots: &mut Slots, alarm: &mut Alarm) {
    for slot in slots.0.values_mut() {
        for index in 0..slot.0.len() {
            let task = &slot.0[index];
            if task.desired != DesiredState::Ready || task.status.state.is_terminal() {
                continue;
            }
            let is_held_up = slot.0.iter().any(|old| holds_up(tx, old, task));
            let blocked = (is_held_up && !planted::is(Fault::StartBesideStopping))
                || waits_for_volumes(tx, task);
            match task.waits(tx.now()) {
                Some(at) => alarm.set(at),
                None if !blocked => slot.start(tx, index),
                None => {}
            }
        }
    }
}

/// Such a task is released only on its node, so that a move can prepare it on the target.
fn waits_for_volumes(state: &State, task: &Task) -> bool {
    let binding = Binding::of(state, task);
    !binding.is_empty() && (task.node.is_none() || binding.holds(task))
}

/// Whether the replacement `new` must wait for `old`, a task of the same slot.
pub(super) fn holds_up(state: &State, old: &Task, new: &Task) -> bool {
    if old.id == new.id || old.status.state.is_terminal() || node_of(state, old).is_none() {
        return false;
    }
    // The target of an aborted move has no data, so it cannot have started its task.
    if old.takeover == Some(Takeover::Move) && !old.has_started() {
        let was_prepared_only = old.desired == DesiredState::Remove && old.node != new.node;
        if was_prepared_only && Binding::of(state, old).strands(old) {
            return false;
        }
    }
    // Until then, the old node may recover, and get the replacement beside the old task.
    let is_elsewhere = new.status.state >= TaskState::Ready && new.node != old.node;
    match old.is_wanted() {
        true => {
            new.takeover.is_some() && (!is_elsewhere || takeover::must_stop_first(state, new, old))
        }
        false => !(is_elsewhere && (old.is_given_up || is_expendable(state, old))),
    }
}
