//! Responses about services and their tasks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Which run of a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Iteration {
    pub index: u64,
}

/// A run that was started on request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Run {
    #[serde(rename = "ID")]
    pub id: String,
    pub job_iteration: Iteration,
}

/// The rebalancing of the whole cluster. Services are named.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Rebalancing {
    pub waiting: Vec<String>,
    pub moving: Option<Move>,
    /// Why the last rebalancing of a service was given up.
    pub failed: BTreeMap<String, String>,
}

/// A task on its way to another host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Move {
    pub service: String,
    /// The id of the new task.
    pub task: String,
    pub name: String,
    pub from: Option<String>,
    pub to: Option<String>,
}

/// `POST /orch/rebalance`: the names of the services that get a turn.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RebalanceStarted {
    pub waiting: Vec<String>,
}

/// The container that a user's text names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Located {
    /// The container's id.
    pub container: String,
    /// `web.2`
    pub name: String,
    pub host: String,
}
