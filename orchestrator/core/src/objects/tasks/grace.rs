//! The time that a task gets to exit.

use std::time::Duration;

use orch_project::plan::Grace;

use crate::objects::Task;

impl Task {
    /// The time between its stop signal and SIGKILL; `None` is the engine's default.
    pub fn grace_period(&self) -> Option<Duration> {
        self.timeout().or(self.spec.container.stop_grace_period)
    }

    /// The same, if a command has set it.
    pub fn timeout(&self) -> Option<Duration> {
        Some(match self.grace? {
            Grace::Seconds(seconds) => Duration::from_secs(seconds.into()),
            Grace::Kill => Duration::ZERO,
        })
    }

    /// Whether it ends by SIGKILL alone.
    pub fn is_killed(&self) -> bool {
        self.grace == Some(Grace::Kill)
    }
}
