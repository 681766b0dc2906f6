//! What a task means for the node that it was given to.

use super::Task;
use crate::task_state::TaskState;

/// The kernel's message when a disk is full; engines pass it on, in Go's spelling.
const NO_SPACE: &str = "no space left on device";

/// The error of a task whose health check has failed. It has it from before its container is
/// stopped, and counts as failed only after the exit.
pub const UNHEALTHY: &str = "unhealthy container";
/// How the error of a task ends if its engine or its host has stopped it.
pub const INTERRUPTED: &str = "Docker Engine stopped the container when it shut down";
/// Part of the error of a task that the kernel's OOM killer has ended.
pub const OUT_OF_MEMORY: &str = ": the container ran out of memory";

impl Task {
    /// Whether its health check has failed.
    pub fn is_unhealthy(&self) -> bool {
        self.status.error == UNHEALTHY
    }

    /// Whether its process has ended by itself, and was not stopped by orchd or the engine.
    pub fn has_exited(&self) -> bool {
        matches!(self.status.state, TaskState::Complete | TaskState::Failed)
            && !self.is_unhealthy()
            && !self.status.error.ends_with(INTERRUPTED)
    }

    /// Whether its node has started its container, or tried to.
    pub fn has_started(&self) -> bool {
        use TaskState as S;
        self.running_since.is_some()
            || matches!(
                self.status.state,
                S::Starting | S::Running | S::Complete | S::Failed
            )
    }

    /// Whether it has a node and has not ended, so that its reservations count there.
    pub fn occupies_node(&self) -> bool {
        (TaskState::Assigned..=TaskState::Running).contains(&self.status.state)
    }

    /// Whether it has failed or was rejected.
    pub fn has_failed(&self) -> bool {
        matches!(self.status.state, TaskState::Failed | TaskState::Rejected)
    }

    /// Whether the kernel's OOM killer has ended it.
    pub fn ran_out_of_memory(&self) -> bool {
        self.has_failed() && self.status.error.contains(OUT_OF_MEMORY)
    }

    /// Whether it has failed because a disk of its node was full.
    pub fn has_lacked_space(&self) -> bool {
        self.has_failed() && self.status.error.to_ascii_lowercase().contains(NO_SPACE)
    }
}
