//! Updates and restores that have failed, and rollbacks.

use std::time::Duration;

use orch_project::hint;
use orch_project::history::Outcome;

use super::{Kind, Problem};
use crate::base::time::Timestamp;
use crate::objects::{Service, Stack};
use crate::store::State;
use crate::tasks::orchestrate::is_up_to_date;

/// How long a rollback is listed. That outlasts an election.
const ROLLBACK_NOTICE: Duration = Duration::from_mins(10);

/// It lasts while the service is down too, so that an outage does not announce its end.
pub(super) fn paused(state: &State, service: &Service) -> Option<Problem> {
    let update = service.update_status.as_ref()?;
    if !service.has_failed_update() || service.is_off() {
        return None;
    }
    let tasks = state.tasks_of(Some(&service.id));
    let failed = tasks.filter(|task| task.has_failed() && is_up_to_date(service, task));
    let task_error = failed
        .max_by_key(|task| task.status.since)
        .filter(|_| update.awaited_task.is_none())
        .map(|task| task.status.error.clone());
    let detail = match task_error {
        Some(_) => "its new version has failed",
        None => &update.message,
    };
    Some(Problem {
        task_error,
        ..Problem::new(Kind::UpdatePaused, &service.spec.name, detail).caused_at(update.started_at)
    })
}

/// An automatic rollback.
pub(super) fn rolled_back(service: &Service, now: Timestamp) -> Option<Problem> {
    let update = service.update_status.as_ref()?;
    let cause = update.rollback_cause.as_ref()?;
    let is_recent = update
        .completed_at
        .is_none_or(|end| now.since(end) < ROLLBACK_NOTICE);
    (is_recent && !service.has_failed_update()).then(|| {
        Problem::new(Kind::RolledBack, &service.spec.name, cause).caused_at(update.started_at)
    })
}

/// A deployment was canceled between its job, such as a migration, and the services that follow.
pub(super) fn unfinished(state: &State, stack: &str) -> Option<Problem> {
    let entry = state
        .history(stack)
        .next()
        .filter(|it| it.outcome == Outcome::Canceled)?;
    let has_new_task = |service: &Service| {
        let mut tasks = state.tasks_of(Some(&service.id));
        tasks.any(|task| {
            task.meta.created_at >= entry.meta.created_at && is_up_to_date(service, task)
        })
    };
    let changed = || {
        entry
            .changes
            .keys()
            .filter_map(|name| state.stack_service(stack, name))
    };
    let job = changed().find(|it| it.runs_once() && it.runs.is_none() && has_new_task(it))?;
    let old = entry
        .skipped
        .iter()
        .filter_map(|name| state.stack_service(stack, name));
    let old = Vec::from_iter(
        old.filter(|it| !it.is_off())
            .map(|it| it.spec.name.as_str()),
    );
    (!old.is_empty()).then(|| {
        let detail = format!(
            "deployment {} was canceled after its job {} had started, and has not reached {}: \
             repeat that \"up\"",
            entry.key.number,
            job.spec.name,
            old.join(", ")
        );
        Problem::new(Kind::DeploymentUnfinished, stack, detail).in_stack(Some(stack))
    })
}

/// A project that stays stopped. Its services have no problems, as after any `stop`.
pub(super) fn of_restore(state: &State, stack: &Stack) -> Option<Problem> {
    let name = stack.name.as_str();
    (stack.is_held() && !state.is_being_restored(name)).then(|| {
        let detail = format!(
            "its volumes may be from different times: repeat the restore, or run \"{}\"",
            hint::compose(name, "restore --undo")
        );
        Problem::new(Kind::RestoreFailed, name, detail)
            .in_stack(Some(name))
            .at_once()
    })
}

/// The latest rollback that a user has asked for.
pub(super) fn of_stack(state: &State, stack: &str, now: Timestamp) -> Option<Problem> {
    let (entry, target) = state
        .history(stack)
        .find_map(|entry| Some((entry, entry.origin.rollback_to?)))?;
    let began = entry.meta.created_at;
    let what = match Vec::from_iter(entry.origin.only.iter().cloned()).join(", ") {
        names if names.is_empty() => "it".to_owned(),
        names => names,
    };
    let mut detail = format!(
        "{} has returned {what} to deployment {target} ({})",
        entry.origin.user,
        entry.outcome.word()
    );
    let latest = state.history(stack).next()?.key.number;
    if latest != entry.key.number {
        detail = format!("{detail}. Its latest deployment is {latest}");
    }
    let problem = Problem::new(Kind::StackRolledBack, stack, detail);
    (now.since(began) < ROLLBACK_NOTICE).then(|| problem.in_stack(Some(stack)).caused_at(began))
}
