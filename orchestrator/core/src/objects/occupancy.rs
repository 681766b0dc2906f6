//! What a task means for the node that it was given to.

use super::Task;
use crate::task_state::TaskState;

/// The kernel's message when a disk is full; engines pass it on, in Go's spelling.
const NO_SPACE: &str = "no space left on device";

impl Task {
    /// Whether it has a node and has not ended, so that its reservations count there.
    pub fn occupies_node(&self) -> bool {
        (TaskState::Assigned..=TaskState::Running).contains(&self.status.state)
    }

    /// Whether it has failed or was rejected.
    pub fn has_failed(&self) -> bool {
        matches!(self.status.state, TaskState::Failed | TaskState::Rejected)
    }

    /// Whether it has failed because a disk of its node was full.
    pub fn has_lacked_space(&self) -> bool {
        self.has_failed() && self.status.error.to_ascii_lowercase().contains(NO_SPACE)
    }
}
