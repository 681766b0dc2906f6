//! Deletes tasks: those that were to be removed and have stopped, and old history.

use orch_common::START_ATTEMPTS;

use super::monitoring::first_failure;
use super::slots::{Slot, Slots, always_fails_over};
use super::stopped::is_still_kept;
use crate::base::ids::TaskId;
use crate::base::scope::Scope;
use crate::objects::Task;
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::inheritance::keeps_containers;
use crate::tasks::task_state::{DesiredState, TaskState};

/// Deletes the tasks that are no longer needed.
pub(crate) fn reap(tx: &mut Tx<'_>, scope: &Scope) {
    let mut forgotten: Vec<TaskId> = scope
        .tasks(tx)
        .filter(|t| is_removed(tx, t))
        .map(|t| t.id.clone())
        .collect();
    for slot in Slots::by_service(scope.tasks(tx))
        .into_values()
        .flat_map(|s| s.0.into_values())
    {
        forgotten.extend(surplus(tx, &slot));
    }
    for id in forgotten {
        tx.remove(ObjectKey::Task(id));
    }
}

/// Whether a task was to be removed and has stopped, or its node has left the cluster. On a node
/// that is merely down it may still run and use its address.
fn is_removed(state: &State, task: &Task) -> bool {
    let on_lost_node = task
        .node
        .as_ref()
        .is_some_and(|id| state.node(id).is_none());
    task.desired == DesiredState::Remove
        && (on_lost_node || (task.status.state.is_terminal() && !is_still_kept(state, task)))
}

/// The oldest ended tasks of a slot beyond the cluster's history limit. The newest task always
/// stays: it may be the only sign that the slot's work is done. So do as many as are needed to
/// count restarts, and the one that shows that the slot has failed in an update.
fn surplus(state: &State, slot: &Slot) -> Vec<TaskId> {
    let limit = state.cluster().map_or(-1, |c| c.spec.task_history_limit);
    let (Ok(limit), Some(newest)) = (usize::try_from(limit), slot.newest()) else {
        return Vec::new();
    };
    let attempts = newest
        .spec
        .restart
        .as_ref()
        .map_or(0, |policy| policy.max_attempts);
    let counted = match attempts {
        0 => 0,
        attempts => usize::try_from(attempts)
            .unwrap_or(usize::MAX)
            .saturating_add(1),
    };
    let has_failed_start = slot.history().any(|task| task.was_kept_from_starting());
    let counted = match has_failed_start && always_fails_over(newest) {
        true => counted.max(START_ATTEMPTS),
        false => counted,
    };
    let excess = slot
        .history()
        .count()
        .saturating_sub(limit.max(counted).max(1));
    let ended = slot
        .history()
        .filter(|t| t.status.state.is_terminal() && !t.is_wanted() && t.id != newest.id);
    let service = newest.service().and_then(|id| state.service(id));
    let failure = service.and_then(|service| first_failure(service, slot));
    // It shows the scheduler which node has the data of a bind mount.
    let last_writer = slot
        .history()
        .filter(|t| t.has_started() && t.spec.is_stateful())
        .max_by_key(|t| t.is_wanted());
    // The next task may inherit its container.
    let last_holder = slot.history().rfind(|t| t.has_had_container());
    let last_holder = last_holder.filter(|_| service.is_some_and(|of| keeps_containers(of)));
    // Restarts are counted in the history.
    let is_redundant = |task: &Task| counted == 0 && is_earlier_sleep(task, newest);
    ended
        .filter(|t| last_writer.is_none_or(|writer| writer.id != t.id))
        .filter(|t| last_holder.is_none_or(|holder| holder.id != t.id))
        .filter(|t| failure.is_none_or(|failure| failure.id != t.id))
        .filter(|t| !t.keeps_addresses)
        .filter(|t| newest.slept_beside.as_ref() != Some(&t.id))
        .enumerate()
        .filter(|(index, t)| *index < excess || is_redundant(t))
        .map(|(_, t)| t.id.clone())
        .collect()
}

/// Whether a task only shows that its version has fallen asleep before. It would keep a stopped
/// container for each visit.
fn is_earlier_sleep(task: &Task, newest: &Task) -> bool {
    let has_slept_well = |task: &Task| {
        task.has_slept && task.running_since.is_some() && task.status.state == TaskState::Shutdown
    };
    has_slept_well(task) && has_slept_well(newest) && task.spec.is_equivalent(&newest.spec)
}
