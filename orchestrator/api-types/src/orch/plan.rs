//! Why tasks wait, and what a planned change would do to them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{HttpRoute, Problem, Sleep, TaskMemory};

/// `GET /orch/why`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Reasons {
    pub service: String,
    pub running: u64,
    pub wanted: u64,
    pub waiting: Vec<Stuck>,
    pub failed: Vec<Stuck>,
    pub hosts: Vec<Suitability>,
    pub is_job: bool,
    pub exhausted: Vec<String>,
    /// The volumes without which the `exhausted` slots cannot start again, with the ways out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_volumes: Vec<String>,
    pub volume_switches: Vec<String>,
    /// The task that gets the clients by `orch.endpoint.primary`, such as `db.1 on n2`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// The status message of an update in its canary phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<String>,
    /// Why the canary counts as failing although it runs. Only together with `ejections`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary_failure: Option<String>,
    /// Only with `ejections=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ejections: Option<Ejections>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<TaskMemory>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<HttpRoute>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// Only for a stack, whose name is then in `service`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<StackService>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep: Option<Sleep>,
}

/// A service in the [`Reasons`] of its stack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackService {
    pub name: String,
    pub running: u64,
    pub wanted: u64,
}

/// The tasks that load balancers avoid, because connections to them have failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Ejections {
    pub tasks: Vec<EjectedTask>,
    /// The number of nodes that did not respond in time.
    pub missing_nodes: usize,
}

/// A task with ejected TCP ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EjectedTask {
    pub name: String,
    pub ports: BTreeSet<u16>,
    /// The names of the nodes that avoid it.
    pub nodes: BTreeSet<String>,
    /// Seconds until the last of them tries it again; 0 if their next connections do.
    pub seconds: u64,
}

/// A task that waits or has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Stuck {
    pub name: String,
    pub host: String,
    pub state: String,
    pub since: String,
    pub why: String,
}

/// Whether a node could run another task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Suitability {
    pub name: String,
    pub tasks: u64,
    pub obstacles: Vec<String>,
    pub volumes: Vec<String>,
    pub failing: bool,
    /// Whether the service needs privileges that the node does not allow.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refuses_privileges: bool,
}

/// A volume that a planned change would move, with the names of both nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlannedVolume {
    pub name: String,
    pub from: String,
    pub to: String,
}

/// An element of the response to `POST /orch/plan`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlannedStep {
    pub name: String,
    pub from: String,
    pub to: String,
    pub wanted: bool,
    pub error: String,
}
