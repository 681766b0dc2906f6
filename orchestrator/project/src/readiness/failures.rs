//! Finds the reason why a service will not reach its goal.

use orch_common::{Cause, Check, START_ATTEMPTS};

use super::verdict::{Failure, FailureKind, Goal};
use super::view::{Baseline, Desired, ServiceView, State, TaskView, UpdateState};

/// How far a service has come.
pub(super) struct Progress<'a> {
    pub service: &'a ServiceView,
    pub baseline: &'a Baseline,
    pub goal: Goal,
    /// The tasks of each replica that has reached the goal.
    pub done: &'a [Vec<&'a TaskView>],
    /// The tasks of each other replica.
    pub waiting: &'a [Vec<&'a TaskView>],
    /// Whether enough replicas have reached the goal.
    pub is_reached: bool,
}

impl Progress<'_> {
    pub(super) fn failure(&self) -> Option<Failure> {
        match self.goal {
            Goal::Exited => None,
            Goal::Resumed => self.new_final_failure(),
            Goal::Converged => self.ended_update().or_else(|| self.exhausted_job()),
            _ if self.is_reached => self.stopped_update(),
            Goal::Started | Goal::Healthy | Goal::Completed | Goal::Ready => self
                .stopped_update()
                .or_else(|| {
                    self.waiting
                        .iter()
                        .find_map(|tasks| self.failed_replica(tasks))
                })
                .or_else(|| self.blocked_update()),
        }
    }

    /// The update, if the command began it and it is rolled back, or if it pauses before the goal.
    fn stopped_update(&self) -> Option<Failure> {
        use UpdateState::{Paused, RollbackCompleted, RollbackPaused, RollbackStarted};
        let update = self.service.update.as_ref()?;
        let is_own = self.baseline.update.as_ref() != Some(&update.started_at);
        let has_failed_probation = self.goal == Goal::Ready
            && self.service.has_probation
            && update.state == Paused
            && !update.is_canary;
        let is_paused = matches!(update.state, Paused | RollbackPaused);
        let kind = if has_failed_probation || (is_paused && !self.is_reached) {
            FailureKind::Paused
        } else if is_own
            && matches!(
                update.state,
                RollbackStarted | RollbackPaused | RollbackCompleted
            )
        {
            FailureKind::RolledBack
        } else {
            return None;
        };
        let is_culprit = |task: &&TaskView| {
            (!task.error.is_empty() || task.awaits_port || is_unhealthy(task))
                && !self.baseline.ended.contains(&task.id)
        };
        let failure = match self.service.tasks.iter().rfind(is_culprit) {
            Some(task) if task.error.is_empty() => Failure::of_task(task, &update.message),
            Some(task) => Failure::of_task(task, format!("{}: {}", update.message, task.error)),
            None => Failure::new(&update.message),
        };
        Some(Failure { kind, ..failure })
    }

    fn failed_replica(&self, tasks: &[&TaskView]) -> Option<Failure> {
        if let Some(task) = tasks
            .last()
            .filter(|task| task.cause == Some(Cause::CloneFailed))
        {
            return Some(Failure::new(&task.error));
        }
        let is_retried = self.goal == Goal::Completed && tasks.iter().any(|task| !task.has_ended());
        let has_failed = |task: &&&TaskView| {
            let may_start_again = !self.service.is_job() && was_kept_from_starting(task);
            task.state == State::Failed && !may_start_again && !is_retried
        };
        // A job is retried after any failure, perhaps for ever.
        let mut failed_starts = tasks.iter().filter(|task| task.has_not_started());
        let failed = tasks
            .iter()
            .find(has_failed)
            .or(failed_starts.nth(START_ATTEMPTS - 1));
        if let Some(task) = failed.or(tasks.last().filter(|task| is_given_up(task))) {
            let message = format!("{}: see \"orchctl why {}\"", task.error, self.service.name);
            return Some(Failure::of_task(task, message));
        }
        tasks.iter().find_map(|task| {
            if matches!(self.goal, Goal::Healthy | Goal::Ready) && task.state == State::Complete {
                Some(Failure::of_task(task, "it has exited with 0"))
            } else if matches!(self.goal, Goal::Healthy | Goal::Ready) && is_unhealthy(task) {
                Some(Failure::of_task(task, "it is unhealthy"))
            } else {
                None
            }
        })
    }

    fn blocked_update(&self) -> Option<Failure> {
        if self.service.update.as_ref()?.state != UpdateState::Updating || !self.waiting.is_empty()
        {
            return None;
        }
        let task = self.done.iter().flatten().find(|task| is_unhealthy(task))?;
        let message = "its new task is unhealthy; the update continues only when that is healthy";
        Some(Failure::of_task(task, message))
    }

    /// As in Swarm, a rollback is waited for. It is no failure if the baseline has it already.
    fn ended_update(&self) -> Option<Failure> {
        let update = self.service.update.as_ref()?;
        let is_own = self.baseline.update.as_ref() != Some(&update.started_at);
        let (kind, what) = match update.state {
            UpdateState::Paused => (FailureKind::Paused, "update paused"),
            UpdateState::RollbackPaused => (FailureKind::Paused, "rollback paused"),
            UpdateState::RollbackCompleted if is_own => (FailureKind::RolledBack, "update failed"),
            UpdateState::Updating
            | UpdateState::Completed
            | UpdateState::RollbackStarted
            | UpdateState::RollbackCompleted => return None,
        };
        Some(Failure {
            kind,
            ..Failure::new(format!("service {what}: {}", update.message))
        })
    }

    /// The manager replaces a job's failed task, or decides that there will be no other.
    fn exhausted_job(&self) -> Option<Failure> {
        let mut tasks = self.waiting.iter().flatten();
        if self.is_reached || !self.service.is_job() || !tasks.clone().all(|task| task.has_ended())
        {
            return None;
        }
        let task =
            tasks.rfind(|task| !task.error.is_empty() && task.desired == Desired::Shutdown)?;
        Some(Failure::of_task(task, &task.error))
    }

    fn new_final_failure(&self) -> Option<Failure> {
        let mut latest = self.done.iter().filter_map(|tasks| tasks.last());
        let task = latest
            .find(|task| task.state >= State::Failed && !self.baseline.ended.contains(&task.id))?;
        let message = format!(
            "its task has failed ({}) and is not restarted: see \"orchctl why {}\"",
            task.error, self.service.name
        );
        Some(Failure::of_task(task, message))
    }
}

/// Whether the newest task of a replica could not be started, and gets no successor.
fn is_given_up(task: &TaskView) -> bool {
    task.desired == Desired::Shutdown
        && (task.state == State::Rejected
            || (task.state == State::Failed && was_kept_from_starting(task)))
}

fn was_kept_from_starting(task: &TaskView) -> bool {
    task.cause
        .is_some_and(|cause| cause.is_start_prevented(task.exit_code))
}

fn is_unhealthy(task: &TaskView) -> bool {
    task.desired == Desired::Running && task.health == Some(Check::Unhealthy)
}
