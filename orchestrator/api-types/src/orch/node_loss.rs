//! What the loss of a node would mean for each service.

use serde::{Deserialize, Serialize};

/// A part of the response to `POST /orch/plan?memory=true`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeLoss {
    /// If so, none of the plan's steps happen until the quorum is back.
    pub ends_quorum: bool,
    /// All services, by name.
    pub services: Vec<ServiceLoss>,
}

/// The consequences for one service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceLoss {
    pub name: String,
    pub outcome: LossOutcome,
    /// Why it waits; otherwise empty.
    pub reason: String,
    /// The time until the outcome, without downloads and the start of tasks.
    pub seconds: Option<u64>,
    /// Its tasks that serve on other nodes.
    pub remaining_tasks: u64,
    pub data: Vec<ExposedData>,
}

/// What happens to a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LossOutcome {
    /// It has nothing on the node.
    #[default]
    Unaffected,
    /// Its global task ends with the node.
    Shrinks,
    /// Its other tasks keep or elect a primary.
    FailsOver,
    /// Its tasks start elsewhere, without their data.
    Replaced,
    /// Its volumes are restored elsewhere.
    Recovered,
    /// It waits for the node or for a user.
    Waits,
    /// Its lease runs out, because no quorum renews it.
    Silenced,
}

/// A volume or a host path that only the lost node has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExposedData {
    pub name: String,
    /// In bytes, if known.
    pub size: Option<u64>,
    /// Rounded up; `None` if it has no backup.
    pub backup_age_seconds: Option<u64>,
    /// The limit of its automatic recovery.
    pub max_loss_seconds: Option<u64>,
}
