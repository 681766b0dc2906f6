//! Why tasks wait, and what a planned change would do to them.

use serde::{Deserialize, Serialize};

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
    pub volume_switches: Vec<String>,
    /// The status message of an update in its canary phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<String>,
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
