//! Decides whether an update has failed, and applies its failure action.

use std::sync::Arc;
use std::time::Duration;

use super::monitoring::{config, decisive_failure, is_made_by, is_rollback, rolling_since};
use super::slots::{Slot, Slots};
use super::trial::DEFAULT_DEADLINE;
use super::update::{concerned, is_dirty, put};
use super::view::health_check_time;
use crate::base::alarm::Alarm;
use crate::base::ids::TaskId;
use crate::networking::allocate;
use crate::objects::answer::Answer;
use crate::objects::options::update::PROGRESS_DEADLINE;
use crate::objects::service::{FailureAction, UpdateState, UpdateStatus};
use crate::objects::{Cause, Service, Task};
use crate::store::Tx;
use crate::tasks::references;
use crate::tasks::task_state::TaskState;

/// Why an update has failed.
struct Failure {
    /// What follows "update paused".
    cause: String,
    /// See [`UpdateStatus::awaited_task`].
    awaited_task: Option<TaskId>,
}

/// Pauses or rolls back an update that has too many failures, or makes no progress.
pub(super) fn judge(
    tx: &mut Tx<'_>,
    service: Arc<Service>,
    slots: &Slots,
    alarm: &mut Alarm,
) -> Arc<Service> {
    let service = resume(tx, service);
    let action = config(&service).failure_action;
    if action == FailureAction::Continue {
        return service;
    }
    let failure = failed_task(&service, slots)
        .or_else(|| late_task(tx, &service, slots, alarm))
        .or_else(|| standstill(tx, &service, slots, alarm));
    match failure {
        None => service,
        Some(failure) if action == FailureAction::Rollback && !is_rollback(&service) => {
            roll_back(tx, Arc::unwrap_or_clone(service), failure)
        }
        Some(failure) => pause(tx, Arc::unwrap_or_clone(service), failure),
    }
}

/// Continues a paused update if the task that was late or unhealthy serves after all.
fn resume(tx: &mut Tx<'_>, service: Arc<Service>) -> Arc<Service> {
    let Some(paused) = &service.update_status else {
        return service;
    };
    let awaited = paused.awaited_task.as_ref().and_then(|id| tx.task(id));
    if !awaited.is_some_and(|task| task.is_serving()) {
        return service;
    }
    let mut status = UpdateStatus::updating(paused.started_at);
    if paused.state == UpdateState::RollbackPaused {
        status.state = UpdateState::RollbackStarted;
        "rollback in progress".clone_into(&mut status.message);
        status.rollback_cause.clone_from(&paused.rollback_cause);
    }
    let mut service = Arc::unwrap_or_clone(service);
    service.update_status = Some(status);
    put(tx, service)
}

fn failed_task(service: &Service, slots: &Slots) -> Option<Failure> {
    let task = decisive_failure(service, slots)?;
    let cause = if task.is_fallback() {
        format!("because task {} is unhealthy", task.id)
    } else {
        format!("due to failure or early termination of task {}", task.id)
    };
    let awaited_task = task.is_fallback().then(|| task.id.clone());
    Some(Failure {
        cause,
        awaited_task,
    })
}

/// The wanted tasks that the update in progress has made.
fn new_tasks<'a>(service: &'a Service, slots: &'a Slots) -> impl Iterator<Item = &'a Arc<Task>> {
    rolling_since(service).into_iter().flat_map(move |since| {
        let tasks = slots.0.values().flat_map(Slot::wanted);
        tasks.filter(move |task| is_made_by(since, service, task))
    })
}

fn late_task(tx: &Tx<'_>, service: &Service, slots: &Slots, alarm: &mut Alarm) -> Option<Failure> {
    new_tasks(service, slots).find_map(|task| {
        Some(Failure {
            cause: missed_deadline(tx, service, task, alarm)?,
            awaited_task: Some(task.id.clone()),
        })
    })
}

/// The cause for an update's message, if a new task has missed the [`DEFAULT_DEADLINE`].
pub(super) fn missed_deadline(
    tx: &Tx<'_>,
    service: &Service,
    task: &Task,
    alarm: &mut Alarm,
) -> Option<String> {
    if service.spec.labels.contains_key(PROGRESS_DEADLINE) {
        return None;
    }
    let allowed = DEFAULT_DEADLINE.max(health_check_time(&service.spec));
    let cause = if service.trial.is_some() && task.status.cause == Some(Cause::Unschedulable) {
        format!("because no node has been able to run task {}", task.id)
    } else {
        describe_closed_port(task, allowed)?
    };
    alarm
        .has_elapsed(task.status.since, allowed, tx.now())
        .then_some(cause)
}

fn describe_closed_port(task: &Task, allowed: Duration) -> Option<String> {
    let advice = match task.port_answer() {
        Answer::Refused => "the program must listen on that port at 0.0.0.0",
        Answer::Accepted | Answer::NotHttp | Answer::ServerError | Answer::Response => {
            "a health check replaces this test"
        }
    };
    Some(format!(
        "because port {} of task {} has {} within {} s; {advice}, and the label \
         {PROGRESS_DEADLINE} gives it more time",
        task.closed_port()?,
        task.id,
        task.port_answer().shortfall(),
        allowed.as_secs()
    ))
}

/// The failure of an update in which no new task has come up for longer than its service allows.
fn standstill(tx: &Tx<'_>, service: &Service, slots: &Slots, alarm: &mut Alarm) -> Option<Failure> {
    let since = rolling_since(service)?;
    let allowed = service.spec.options().progress_deadline?;
    let starts = new_tasks(service, slots).filter_map(|task| task.running_since);
    let left = concerned(tx, slots).any(|(_, slot)| {
        let comes_up = |task: &Arc<Task>| task.status.state != TaskState::Running;
        is_dirty(service, slot) || slot.wanted().any(comes_up)
    });
    if !left {
        return None;
    }
    let end = starts.fold(since, Ord::max) + allowed;
    if tx.now() < end {
        alarm.set(end);
        return None;
    }
    let late = new_tasks(service, slots).find(|task| task.is_fallback());
    let general = || {
        format!(
            "because no new task has come up for {} s",
            allowed.as_secs()
        )
    };
    Some(Failure {
        cause: late
            .and_then(|task| describe_closed_port(task, allowed))
            .unwrap_or_else(general),
        awaited_task: late.map(|task| task.id.clone()),
    })
}

fn pause(tx: &mut Tx<'_>, mut service: Service, failure: Failure) -> Arc<Service> {
    let (state, what) = if is_rollback(&service) {
        (UpdateState::RollbackPaused, "rollback")
    } else {
        (UpdateState::Paused, "update")
    };
    if let Some(status) = &mut service.update_status {
        status.state = state;
        status.message = format!("{what} paused {}", failure.cause);
        status.awaited_task = failure.awaited_task;
    }
    put(tx, service)
}

/// Returns to the previous spec, unless something that it needs is no longer available.
fn roll_back(tx: &mut Tx<'_>, mut service: Service, mut failure: Failure) -> Arc<Service> {
    let Some(previous) = service.previous_spec.take() else {
        failure.cause.push_str("; there is no previous spec");
        return pause(tx, service, failure);
    };
    let possible = references::check_networks(tx, &previous)
        .and_then(|()| references::check_files(tx, &previous))
        .and_then(|()| crate::networking::http::routes::check(tx, &previous))
        .and_then(|()| allocate::check_ports(tx, Some(&service.id), &previous));
    if let Err(error) = possible {
        service.previous_spec = Some(previous);
        failure.cause = format!("{}; it cannot be rolled back: {error}", failure.cause);
        return pause(tx, service, failure);
    }
    if !service.spec.task.is_equivalent(&previous.task) {
        service.spec_version += 1;
    }
    (service.spec, service.trial) = (*previous, None);
    service.update_status = Some(UpdateStatus::rolling_back(tx.now(), &failure.cause));
    put(tx, service)
}
