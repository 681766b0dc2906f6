//! Fits a task's hooks into its steps.
//!
//! As in Compose, a hook that fails ends its phase, but not the container: a database must not go
//! down because a script cannot run twice. The task's status has the error.

use super::{Action, Container, ContainerState, Health, Step, observed};
use crate::objects::options::hooks::Phase;
use crate::objects::task::TaskStatus;
use crate::objects::{Cause, Check, Task};
use crate::tasks::task_state::TaskState;

/// How the hooks of a phase have ended. The error is a message for users.
pub type Outcome = Result<(), String>;

/// A task with its container.
#[derive(Debug, Clone, Copy)]
pub struct HookedTask<'a> {
    /// The task.
    pub task: &'a Task,
    /// Its furthest known status.
    pub status: &'a TaskStatus,
    /// Its container.
    pub container: &'a Container,
}

impl HookedTask<'_> {
    /// The phase whose hooks must have ended before this step.
    pub fn phase_before(self, step: &Step) -> Option<Phase> {
        let ContainerState::Running { health, .. } = self.container.state else {
            return None;
        };
        let is_starting = self.status.state < TaskState::Running
            && self.task.is_wanted()
            && !self.status.is_unhealthy();
        let phase = match step {
            // It has its stop signal already, or cannot run a command.
            Step::Act(Action::Stop) if matches!(health, Health::Ending | Health::Paused) => None,
            Step::Act(Action::Stop) if self.task.is_killed() => None,
            Step::Act(Action::Stop) => Some(Phase::PreStop),
            Step::Report(status) if status.is_unhealthy() => None,
            Step::Report(_) | Step::Wait if is_starting => Some(Phase::PostStart),
            Step::Report(_) | Step::Wait | Step::Act(_) | Step::Forget => None,
        }?;
        let hooks = &self.task.spec.container.options().hooks;
        (!hooks.of(phase).is_empty()).then_some(phase)
    }

    /// What to do instead of that step, if anything. The `outcome` is `None` while the hooks run.
    pub fn step_in(self, phase: Phase, outcome: Option<&Outcome>) -> Option<Step> {
        let (status, cause) = (self.status, self.status.cause);
        let starting = || observed(TaskState::Starting, "starting", Some(self.container));
        let report = match (phase, outcome) {
            (Phase::PostStart, None) if cause != Some(Cause::RunningHooks) => self.running_hooks(),
            (_, None) => return Some(Step::Wait),
            (Phase::PostStart, Some(Ok(()))) if cause == Some(Cause::RunningHooks) => starting(),
            (Phase::PostStart, Some(Err(error))) if cause != Some(Cause::PostStartFailed) => {
                starting().because(Cause::PostStartFailed.with(error))
            }
            // An unhealthy or finished task keeps the reason for its end.
            (Phase::PreStop, Some(Err(error)))
                if cause != Some(Cause::PreStopFailed)
                    && !status.is_unhealthy()
                    && !status.state.is_terminal() =>
            {
                status.clone().because(Cause::PreStopFailed.with(error))
            }
            (_, Some(_)) => return None,
        };
        Some(Step::Report(report))
    }

    /// Meanwhile the task gets clients as if its health check had no result yet.
    fn running_hooks(self) -> TaskStatus {
        let mut status = observed(TaskState::Starting, "", Some(self.container));
        if let Some(container) = &mut status.container {
            container.is_away = true;
            if self.task.spec.container.options().only_reports_health {
                container.check = Some(Check::Starting);
            }
        }
        status.during(Cause::RunningHooks.with("running post_start hooks"))
    }
}

/// Copies a hook's error to the task's next status. That of `post_start` ends with the task.
pub fn keep_error(old: &TaskStatus, new: &mut TaskStatus) {
    let lasts = old.cause == Some(Cause::PreStopFailed)
        || (old.cause == Some(Cause::PostStartFailed) && !new.state.is_terminal());
    if lasts && new.cause.is_none() {
        (new.cause, new.error) = (old.cause, old.error.clone());
    }
}
