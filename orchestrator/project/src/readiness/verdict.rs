//! What is asked about a service, and the answer.

use serde::{Deserialize, Serialize};

use super::view::TaskView;
use crate::graph::Condition;

/// What is waited for, of each replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Goal {
    /// Its process has started, whatever has happened to it since.
    Started,
    /// It runs, and is healthy if it has a check.
    Healthy,
    /// It has exited with 0.
    Completed,
    /// `--wait`: it is healthy, or has completed.
    Ready,
    /// As in Swarm: it runs the current spec, and the update is over. Failed tasks are retried.
    Converged,
    /// After a move or a restore: it runs any spec, or has ended without a new failure.
    Resumed,
    /// The tasks in the baseline have exited, except on nodes that are down.
    Exited,
}

/// Whether a service has reached a goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// It has, with a summary such as `2 of 2 healthy`.
    Ready(String),
    /// It may yet.
    Waiting(Wait),
    /// It will not.
    Failed(Failure),
}

/// What a service waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    /// Which deadline applies.
    pub kind: WaitKind,
    /// The number of replicas that have reached the goal.
    pub reached: u64,
    /// The state for people, such as `0 of 1 started (pulling image)`.
    pub message: String,
}

/// Which deadline applies to a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitKind {
    /// The cluster is working on it.
    InProgress,
    /// Nothing is in progress that would lead to the goal.
    Stalled,
    /// A job or a transfer runs, which may take any time.
    Unlimited,
}

/// Why something has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Failure {
    /// What has failed.
    pub kind: FailureKind,
    /// The reason for people.
    pub message: String,
    /// The ID of the task whose log tells more.
    pub task: Option<String>,
}

/// What has failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureKind {
    /// A task or a change.
    #[default]
    Error,
    /// The manager has paused the update or the rollback.
    Paused,
    /// The manager has undone the update.
    RolledBack,
}

impl From<Condition> for Goal {
    fn from(condition: Condition) -> Self {
        match condition {
            Condition::Started => Self::Started,
            Condition::Healthy => Self::Healthy,
            Condition::Completed => Self::Completed,
        }
    }
}

impl Goal {
    /// Its name in messages.
    pub fn word(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Healthy => "healthy",
            Self::Completed => "completed",
            Self::Ready => "ready",
            Self::Converged | Self::Resumed => "running",
            Self::Exited => "stopped",
        }
    }
}

impl Failure {
    /// A failure without a task.
    pub fn new(message: impl ToString) -> Self {
        Self {
            message: message.to_string(),
            ..Self::default()
        }
    }

    pub(super) fn of_task(task: &TaskView, message: impl ToString) -> Self {
        Self {
            task: Some(task.id.clone()),
            ..Self::new(message)
        }
    }
}
