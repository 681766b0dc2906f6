//! Which tasks belong to the update in progress, and which of them count as its failures.

use std::sync::Arc;
use std::time::Duration;

use super::predicates::is_up_to_date;
use super::slots::{Slot, Slots, should_restart};
use crate::base::time::Timestamp;
use crate::objects::answer::Answer;
use crate::objects::service::{UpdateConfig, UpdateOrder, UpdateState};
use crate::objects::task::RestartCondition;
use crate::objects::{Cause, Check, Service, Task};
use crate::tasks::task_state::TaskState;

const MILLION: u128 = 1_000_000;

/// When the update in progress began; `None` if there is none, or only its canary runs.
pub(super) fn rolling_since(service: &Service) -> Option<Timestamp> {
    let status = service.update_status.as_ref()?;
    (status.is_in_progress() && status.canary.is_none()).then_some(status.started_at)
}

pub(super) fn is_rollback(service: &Service) -> bool {
    service
        .update_status
        .as_ref()
        .is_some_and(|s| s.state == UpdateState::RollbackStarted)
}

pub(super) fn config(service: &Service) -> UpdateConfig {
    let config = if is_rollback(service) {
        &service.spec.rollback
    } else {
        &service.spec.update
    };
    config.clone().unwrap_or_default()
}

/// Whether two tasks of a slot may run at once. They cannot share a port of their host, an address,
/// or data that has one writer.
pub(super) fn may_overlap(service: &Service) -> bool {
    config(service).order == UpdateOrder::StartFirst
        && service.host_ports().is_empty()
        && !service.spec.task.has_fixed_address()
        && service.spec.one_writer().is_none()
}

/// Whether a slot's old task exits before the new one starts. A restart keeps the container.
pub(super) fn stops_first(service: &Service) -> bool {
    !may_overlap(service) || service.restarted_from.is_some()
}

/// How long a new task is monitored: at least for the update's delay, as Swarm does with the last.
pub(super) fn monitor(config: &UpdateConfig) -> Duration {
    let period = config.monitor.unwrap_or(UpdateConfig::DEFAULT_MONITOR);
    period.max(config.delay)
}

/// Whether the update in progress made the task as a replacement. With a spec on trial, the tasks
/// of new slots count too, and so do those of an earlier attempt that had not come up.
pub(super) fn is_made_by(since: Timestamp, service: &Service, task: &Task) -> bool {
    let is_taken_over = service.trial.is_some()
        && task.is_wanted()
        && (task.is_fallback() || task.running_since.is_none_or(|start| start >= since));
    (task.meta.created_at >= since || is_taken_over)
        && (task.is_successor() || service.trial.is_some())
        && is_up_to_date(service, task)
}

/// Whether a task has done its work when it exits with 0, as under Compose. A server has not.
pub(super) fn may_finish(service: &Service, task: &Task) -> bool {
    let policy = task.spec.restart.as_ref();
    let mut answers = service
        .trial
        .iter()
        .flat_map(|trial| trial.answers.values());
    service.spec.options().always_fails_over
        && !service.spec.is_routed()
        && answers.all(Answer::is_refused)
        && policy.is_some_and(|policy| policy.condition != RestartCondition::Any)
}

/// Whether a task was lost with its node before it ran, and its restart policy allows no other.
pub(super) fn is_abandoned(task: &Task, slot: &Slot) -> bool {
    task.is_given_up && task.running_since.is_none() && !should_restart(task, slot)
}

/// Whether a task counts as a failure of the update in progress: it was abandoned, or it ended by
/// itself or was unhealthy before the time for which new tasks are watched was over.
fn is_failure(service: &Service, slot: &Slot, task: &Task) -> bool {
    let Some(since) = rolling_since(service) else {
        return false;
    };
    let ended = task.is_unhealthy()
        || task.status.cause == Some(Cause::PostStartFailed)
        || (task.is_wanted() && task.check() == Some(Check::Unhealthy))
        || is_abandoned(task, slot)
        || matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
        || (task.status.state == TaskState::Complete && !may_finish(service, task));
    let config = config(service);
    // A version that is known to crash must not replace the last good tasks, unless the file has
    // chosen its own time.
    let is_watched_to_the_end = service.trial.is_some() && config.monitor.is_none();
    let early = is_watched_to_the_end
        || task
            .running_since
            .is_none_or(|start| task.status.since.since(start) <= monitor(&config));
    ended && early && is_made_by(since, service, task)
}

/// The first task with which a slot has failed in the update in progress. A slot counts once,
/// however often it is restarted.
pub(super) fn first_failure<'a>(service: &Service, slot: &'a Slot) -> Option<&'a Arc<Task>> {
    slot.0.iter().find(|task| is_failure(service, slot, task))
}

/// The latest failure of the update in progress, if more of its slots have failed than allowed.
pub(super) fn decisive_failure<'a>(service: &Service, slots: &'a Slots) -> Option<&'a Arc<Task>> {
    let failures = Vec::from_iter(
        slots
            .0
            .values()
            .filter_map(|slot| first_failure(service, slot)),
    );
    let total = slots.live().count().max(1) as u128;
    let tolerated = u128::from(config(service).max_failure_millionths) * total;
    if failures.len() as u128 * MILLION <= tolerated {
        return None;
    }
    failures
        .into_iter()
        .max_by_key(|task| (task.status.since, &task.id))
}
