//! Responses about the cluster and its nodes.

use serde::{Deserialize, Serialize};

/// `GET /orch/versions`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Versions {
    pub level: u32,
    pub nodes: Vec<NodeVersion>,
}

/// A node's version of orchd.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeVersion {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub version: String,
    pub level: u32,
    pub behind: bool,
    /// Such as `disk full`.
    pub problem: String,
}

/// `POST /orch/swarm/backup`: a file in base 64, and the key that opens it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Backup {
    pub key: String,
    pub backup: String,
}

/// One line of `GET /orch/doctor`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    /// What was checked.
    pub name: String,
    /// `ok`, `warning` or `failure`.
    pub severity: String,
    /// What was found.
    #[serde(default)]
    pub detail: String,
    /// What to do about it.
    #[serde(default)]
    pub fix: String,
}

/// A link that logs in to the page once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PageLink {
    pub link: String,
    /// The time within which it must be opened.
    pub seconds: u64,
}

/// `GET /orch/in-force`: whether all ready nodes have applied the current networks and ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct InForce {
    pub in_force: bool,
}

/// `POST /orch/networks/{id}/encryption`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EncryptionSwitched {
    pub warnings: Vec<String>,
}

/// The secret or config that has replaced another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    #[serde(rename = "ID")]
    pub id: String,
}
