//! The observed state of a task, and its cause.

use orch_common::{Cause, Check, Problem};
use serde::{Deserialize, Serialize};

use crate::base::time::Timestamp;
use crate::objects::answer::{Answer, Answers};
use crate::objects::options::primary::PrimaryAnswer;
use crate::tasks::task_state::TaskState;

/// Observed state of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    /// The state that it has reached.
    pub state: TaskState,
    /// When it reached that state, by the managers' clock: they set it when they get the report.
    pub since: Timestamp,
    /// What happened last, for people.
    pub message: String,
    /// Why it waits or failed, for people; empty if there is no problem.
    pub error: String,
    /// The reason for the error, or for a long preparation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// Whether the engine refuses to stop its container. The message has the engine's error.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cannot_stop: bool,
    /// Its container, once there is one.
    pub container: Option<ContainerStatus>,
    /// The last result of its service's primary check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary_answer: Option<PrimaryAnswer>,
    /// The best that its ports did whenever it was about to be replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answers: Option<Answers>,
    /// When it has inherited its container, by its node's clock. Older log lines are not its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_at: Option<Timestamp>,
}

impl TaskStatus {
    /// A status without a problem and without a container.
    pub fn new(state: TaskState, since: Timestamp, message: &str) -> Self {
        Self {
            state,
            since,
            message: message.to_owned(),
            error: String::new(),
            cause: None,
            cannot_stop: false,
            container: None,
            primary_answer: None,
            answers: None,
            inherited_at: None,
        }
    }

    /// The same status with this error.
    #[must_use]
    pub fn because(self, problem: Problem) -> Self {
        Self {
            error: problem.text,
            cause: Some(problem.cause),
            ..self
        }
    }

    /// The same status with this progress as its message.
    #[must_use]
    pub fn during(self, progress: Problem) -> Self {
        Self {
            message: progress.text,
            cause: Some(progress.cause),
            ..self
        }
    }

    /// Whether the task has passed its last primary check.
    pub fn claims_primary(&self) -> bool {
        self.primary_answer == Some(PrimaryAnswer::Primary)
    }

    /// Whether the task's health check has failed. It counts as failed only after the exit.
    pub fn is_unhealthy(&self) -> bool {
        self.cause.is_some_and(Cause::is_unhealthy)
    }
}

/// What the engine knows of a task's container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ContainerStatus {
    /// The engine's container id.
    pub id: String,
    /// Its process id on the host; 0 when it does not run.
    pub pid: i64,
    /// How its process ended; `None` while it runs.
    pub exit_code: Option<i64>,
    /// Its host name.
    #[serde(default)]
    pub hostname: String,
    /// Whether it serves no clients although its task runs: a user has paused it, ends it, or has
    /// restarted it and its health is not known yet.
    #[serde(default)]
    pub is_away: bool,
    /// Its health while it runs, if its check only reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<Check>,
    /// A port that does not answer yet as it must.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed_port: Option<u16>,
    /// The best answer of that port so far.
    #[serde(default, skip_serializing_if = "Answer::is_refused")]
    pub port_answer: Answer,
    /// Whether it can write to a volume. That may be one of its image, which no spec shows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub writes_to_volume: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_with_a_cause_of_a_newer_release_is_read() {
        let read = |cause: Option<&str>| {
            let mut stored = json!({
                "state": "Failed", "since": 0, "message": "started", "error": "unhealthy container"
            });
            if let Some(cause) = cause {
                stored["cause"] = cause.into();
            }
            let bytes = rmp_serde::to_vec_named(&stored).unwrap();
            rmp_serde::from_slice::<TaskStatus>(&bytes).unwrap().cause
        };
        assert_eq!(read(None), None);
        assert_eq!(read(Some("exited")), Some(Cause::Exited));
        assert_eq!(read(Some("of-a-later-release")), Some(Cause::Other));
    }
}
