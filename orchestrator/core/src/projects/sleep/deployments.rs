//! The new tasks of an awake or waking group that the scheduler holds back for lack of memory.

use std::sync::Arc;

use super::WAKE_TIMEOUT;
use crate::base::time::Timestamp;
use crate::objects::task::TaskStatus;
use crate::objects::{Cause, SleepGroup, SleepPhase, Task};
use crate::store::usage::Demand;
use crate::store::{State, Tx};
use crate::tasks::task_state::TaskState;

/// Since when a group has needed room for new tasks. Another deployment begins the wait again.
pub(super) fn waiting_since(tx: &Tx<'_>, group: &SleepGroup) -> Option<Timestamp> {
    if !matches!(group.phase, SleepPhase::Awake | SleepPhase::Waking) {
        return None;
    }
    let since = |task: &Task| task.status.since.max(group.since);
    // Its reservation may fit nowhere. The scheduler tries that again by itself.
    let may_lack_memory = |task: &Task| {
        task.is_wanted()
            && task.status.state == TaskState::Pending
            && task.status.cause != Some(Cause::WaitsForOperation)
            && task.spec.resources.reservations.memory_bytes > 0
            && tx.now().since(since(task)) < WAKE_TIMEOUT
    };
    tx.sleeper_tasks(&group.name)
        .filter(|task| task.awaits_memory() || may_lack_memory(task))
        .map(|task| since(task))
        .min()
}

/// The bytes that the held tasks are expected to use.
pub(super) fn needed_memory(state: &State, group: &str) -> u64 {
    let sizes = held_tasks(state, group).into_iter().filter_map(|task| {
        let demand = Demand::of_new(state, task.service()?, &task.spec);
        Some(demand.expected.cast_unsigned())
    });
    sizes.fold(0, u64::saturating_add)
}

/// Hands the held tasks back to the scheduler. Returns whether there were any.
pub(super) fn release(tx: &mut Tx<'_>, group: &str) -> bool {
    let held = held_tasks(tx, group);
    for task in &held {
        tx.put(Task {
            awaits_memory_on: None,
            status: TaskStatus::new(TaskState::Pending, tx.now(), "pending task scheduling"),
            ..Task::clone(task)
        });
    }
    !held.is_empty()
}

/// Forgets the peaks of the held tasks' services. Returns whether any had one.
pub(super) fn forget_peaks(tx: &mut Tx<'_>, group: &str) -> bool {
    let mut had_peak = false;
    for task in held_tasks(tx, group) {
        if let Some(id) = task.service()
            && tx.stats_of(id).is_some_and(|of| of.peak_memory.is_some())
        {
            tx.update_stats(id, |stats| stats.peak_memory = None);
            had_peak = true;
        }
    }
    had_peak
}

/// Stores why the held tasks wait. If they are `refused`, that is an error, which fails `up`.
/// Returns whether the refusal is new.
pub(super) fn explain(tx: &mut Tx<'_>, group: &str, reason: &str, is_refused: bool) -> bool {
    let mut is_news = false;
    for task in held_tasks(tx, group) {
        let message = format!("waiting for memory: {reason}");
        let mut status = TaskStatus::new(TaskState::Pending, task.status.since, &message);
        if is_refused {
            let stats = task.service().and_then(|id| tx.stats_of(id));
            let estimate = stats.and_then(|stats| stats.estimated_memory);
            let advice = if estimate > Some(task.spec.resources.reservations.memory_bytes) {
                ". That size is from other stacks: set a memory limit if it needs less"
            } else {
                ""
            };
            status = status.because(Cause::Unschedulable.with(&format!("{reason}{advice}")));
        }
        if status != task.status {
            is_news |= is_refused && task.status.cause.is_none();
            tx.put(Task {
                status,
                ..Task::clone(&task)
            });
        }
    }
    is_news
}

fn held_tasks(state: &State, group: &str) -> Vec<Arc<Task>> {
    let held = state
        .sleeper_tasks(group)
        .filter(|task| task.awaits_memory());
    held.cloned().collect()
}
