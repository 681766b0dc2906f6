//! Tasks as listed.

use orch_api_types::orch::Iteration;
use orch_api_types::{Port, TaskSpec};
use orch_common::{Cause, Check};
use serde::Deserialize;

/// A task.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Task {
    #[serde(rename = "ID")]
    pub id: String,
    pub created_at: String,
    pub spec: TaskSpec,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    pub slot: u64,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub status: TaskStatus,
    pub desired_state: String,
    pub job_iteration: Option<Iteration>,
    /// Only orchd has this field.
    pub canary: bool,
    pub networks_attachments: Vec<Attachment>,
}

/// A network of a task.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Attachment {
    pub network: AttachedNetwork,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachedNetwork {
    pub spec: AttachedNetworkSpec,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachedNetworkSpec {
    pub name: String,
}

impl Task {
    /// Whether its container has ended, or cannot come back.
    pub fn is_over(&self) -> bool {
        let over = [
            "complete", "shutdown", "failed", "rejected", "remove", "orphaned",
        ];
        over.contains(&self.status.state.as_str())
    }

    /// Whether it is over, and the managers have given it a successor if it gets one.
    pub fn is_settled(&self) -> bool {
        let is_dismissed = matches!(self.desired_state.as_str(), "shutdown" | "remove");
        let is_done = self.desired_state == "complete" && self.status.state == "complete";
        is_done || (is_dismissed && self.is_over())
    }

    /// The exit code of a task that is over. A failure without one counts as 1.
    pub fn exit_code(&self) -> Option<i64> {
        let container = self.status.container_status.as_ref();
        let code = container.map(|container| container.exit_code);
        match self.status.state.as_str() {
            "failed" | "rejected" if code.unwrap_or(0) == 0 => Some(1),
            "complete" => Some(0),
            "failed" | "rejected" | "shutdown" => code,
            _ => None,
        }
    }

    /// Whether it could not start, or has exited with an error.
    pub fn has_failed(&self) -> bool {
        matches!(self.status.state.as_str(), "failed" | "rejected")
    }
}

/// What is observed of a task.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskStatus {
    pub timestamp: String,
    pub state: String,
    pub message: String,
    pub err: String,
    /// Why the task waits or has failed. Only orchd has this field.
    pub cause: Option<Cause>,
    pub port_status: PortStatus,
    pub container_status: Option<ContainerStatus>,
}

impl TaskStatus {
    /// The health of its container, while that runs and its check only reports.
    pub fn health(&self) -> Option<Check> {
        self.container_status.as_ref()?.health
    }

    /// Whether its process runs, healthy or not.
    pub fn is_up(&self) -> bool {
        self.state == "running" || (self.state == "starting" && self.health().is_some())
    }

    /// The message, while it has the progress of a pull or a transfer.
    pub fn progress(&self) -> Option<&str> {
        let is_fetching = matches!(self.cause, Some(Cause::Pulling | Cause::Fetching));
        (is_fetching && self.state == "preparing").then_some(&self.message)
    }

    /// Whether the task has come up, and has ended by itself since.
    pub fn has_run_and_ended(&self) -> bool {
        self.state == "complete"
            || (self.state == "failed" && self.cause.is_none_or(Cause::follows_start))
    }
}

/// What is observed of a task's container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerStatus {
    /// The engine's ID of the container.
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    pub exit_code: i64,
    /// Only orchd has this field, for a check that only reports.
    pub health: Option<Check>,
}

/// Host-mode ports of a task.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortStatus {
    pub ports: Vec<Port>,
}
