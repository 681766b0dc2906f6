//! The last lines of failed tasks whose containers are gone.

use serde::{Deserialize, Serialize};

/// `GET /orch/services/{id}/failed-logs`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FailedLogs {
    /// The oldest first.
    pub tasks: Vec<FailedTask>,
    /// What is missing from the service's logs, even with these.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FailedTask {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The replica's number; 0 in a global service.
    pub slot: u64,
    /// In RFC 3339.
    pub failed_at: String,
    pub exit_code: i64,
    /// Whether it had written more lines before those that were kept.
    pub truncated: bool,
    pub lines: Vec<FailedLine>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FailedLine {
    /// In RFC 3339.
    pub time: String,
    pub stderr: bool,
    /// With its newline, unless it is a part of a long line.
    pub text: String,
}
