//! What a task means for the node that it was given to.

use orch_common::Cause;

use crate::objects::task::TaskOwner;
use crate::objects::{Reason, Task};
use crate::tasks::task_state::{DesiredState, TaskState};

impl Task {
    /// Whether its health check has failed.
    pub fn is_unhealthy(&self) -> bool {
        self.status.is_unhealthy()
    }

    /// Whether its process has ended by itself, and was not stopped by orchd or the engine.
    pub fn has_exited(&self) -> bool {
        matches!(self.status.state, TaskState::Complete | TaskState::Failed)
            && !self.is_unhealthy()
            && self.status.cause != Some(Cause::Interrupted)
    }

    /// Whether its container could not be started, although nothing is wrong with its command.
    pub fn was_kept_from_starting(&self) -> bool {
        let container = self.status.container.as_ref();
        let exit_code = container.and_then(|container| container.exit_code);
        let cause = self.status.cause;
        cause.is_some_and(|cause| cause.is_start_prevented(exit_code))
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

    /// Whether nothing else may get its addresses: they are in use, or its slot sleeps.
    pub fn takes_addresses(&self) -> bool {
        self.holds_addresses() || (self.keeps_addresses && self.desired != DesiredState::Remove)
    }

    /// Whether it gets a node only when the queue of sleep groups has made room for it.
    pub fn awaits_memory(&self) -> bool {
        self.awaits_memory_on.is_some()
            && self.is_wanted()
            && self.status.state == TaskState::Pending
    }

    /// The [scores](Self::probation_score) of a new task and of one that wakes.
    pub const PROBATION_SCORES: [i64; 2] = [999, 499];

    /// Its `oom_score_adj` at first, if the kernel should kill it before the established tasks. Its
    /// room was made for an estimate, and others must not pay if that is too low. The scores are
    /// unusual ones, so that they can be told from those that a program chooses.
    pub fn probation_score(&self) -> Option<i64> {
        let TaskOwner::Service { labels, .. } = &self.owner else {
            return None;
        };
        if labels.options().sleep.is_none() || self.spec.container.oom_score_adj != 0 {
            return None;
        }
        // A task that wakes has been measured before.
        let wakes = self.replaces.iter().any(|old| old.reason == Reason::Sleep);
        Some(Self::PROBATION_SCORES[usize::from(wakes)])
    }

    /// Whether it has failed or was rejected.
    pub fn has_failed(&self) -> bool {
        matches!(self.status.state, TaskState::Failed | TaskState::Rejected)
    }

    /// Whether the kernel's OOM killer has ended it.
    pub fn ran_out_of_memory(&self) -> bool {
        self.has_failed() && self.status.cause == Some(Cause::OutOfMemory)
    }

    /// Whether it has failed because a disk of its node was full.
    pub fn has_lacked_space(&self) -> bool {
        self.has_failed() && self.status.cause == Some(Cause::DiskFull)
    }
}
