//! The use of CPU and memory. `null` is a figure that is unknown. CPU is in billionths of a CPU,
//! pressure in percent, and all sizes are in bytes.

use serde::{Deserialize, Serialize};

use super::PlannedStep;

/// `GET /orch/usage`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Usage {
    pub nodes: Vec<NodeUsage>,
    pub services: Vec<ServiceUsage>,
    /// Only with `tasks=true`.
    pub tasks: Vec<TaskUsage>,
    /// What the other nodes would lack for the tasks of the largest one.
    pub failover_shortfall: Option<u64>,
}

/// What a node uses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeUsage {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub tasks: u64,
    pub cpu: Option<u64>,
    pub cpu_total: Option<u64>,
    pub memory: Option<u64>,
    pub memory_total: Option<u64>,
    pub memory_reserved: u64,
    pub disk: Option<u64>,
    pub disk_total: Option<u64>,
    pub cpu_pressure: Option<f64>,
    pub memory_pressure: Option<f64>,
    pub io_pressure: Option<f64>,
    pub oom_kills: Option<u64>,
    /// Whether the scheduler avoids it.
    pub is_under_pressure: bool,
    /// The service whose tasks use the most memory there.
    pub largest_service: Option<String>,
    pub largest_service_memory: Option<u64>,
}

/// What the running tasks of a service use together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceUsage {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub cpu: Option<u64>,
    pub memory: Option<u64>,
    /// Running tasks that are missing in these sums.
    pub unmeasured_tasks: u64,
    /// Of a single task.
    pub peak_memory: Option<u64>,
    /// Tasks that have ended by themselves, and were replaced.
    pub restarts: Option<u64>,
    /// Tasks that the OOM killer has ended.
    pub oom_kills: Option<u64>,
}

/// What a running task uses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskUsage {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub service: String,
    pub node: String,
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    pub container_name: String,
    pub cpu: Option<u64>,
    pub memory: Option<u64>,
    /// Its own limit, or else the memory of its node.
    pub memory_limit: Option<u64>,
    pub memory_pressure: Option<f64>,
    /// Its processes that the OOM killer has ended.
    pub oom_kills: Option<u64>,
    pub disk_read: Option<u64>,
    pub disk_written: Option<u64>,
    pub network_received: Option<u64>,
    pub network_sent: Option<u64>,
    pub pids: Option<u64>,
}

/// A node's memory as the scheduler counts it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeMemory {
    pub name: String,
    pub total: u64,
    /// What is used or reserved, with what new tasks are expected to use.
    pub taken: Option<u64>,
    pub reserved: u64,
    /// New tasks that are not in `taken`, because their size is unknown.
    pub unknown_tasks: u64,
    pub is_under_pressure: bool,
    pub fit: Fit,
}

/// Whether a node has room.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fit {
    #[default]
    Good,
    /// It is under pressure, or nearly full.
    Tight,
    /// Memory is missing.
    Short,
}

/// The memory of a service's next task, and how it fits on each node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskMemory {
    pub peak: Option<u64>,
    pub reservation: Option<u64>,
    pub limit: Option<u64>,
    /// The larger of peak and reservation.
    pub expected: Option<u64>,
    pub nodes: Vec<NodeMemory>,
}

/// `POST /orch/plan?memory=true`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Forecast {
    pub steps: Vec<PlannedStep>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<super::PlannedVolume>,
    /// The nodes that take tasks, after the change.
    pub nodes: Vec<NodeMemory>,
    /// Only for the loss of a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<super::NodeLoss>,
}
