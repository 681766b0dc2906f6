//! Problems, and the receivers that are notified of them.

use serde::{Deserialize, Serialize};

/// An element of `GET /orch/problems`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Problem {
    pub kind: String,
    /// `critical` or `warning`.
    pub severity: String,
    pub object: String,
    pub stack: String,
    pub summary: String,
    pub detail: String,
    /// The command that shows more.
    pub command: String,
}

impl Problem {
    /// The summary with its detail.
    pub fn sentence(&self) -> String {
        match self.detail.as_str() {
            "" => self.summary.clone(),
            detail => format!("{}: {detail}", self.summary),
        }
    }
}

/// The body of `POST /orch/receivers`. It has no `Debug`, because its URL is a secret.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct ReceiverSpec {
    pub name: String,
    #[serde(rename = "URL")]
    pub url: String,
    /// `json` by default.
    pub format: Option<String>,
}

/// An element of `GET /orch/receivers`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Receiver {
    pub name: String,
    pub format: String,
    /// All that is ever shown of its URL.
    pub host: String,
    /// The number of problems that it was told of, and that have not ended.
    pub problems: usize,
    /// When it last accepted a message with news.
    pub last_message_at: Option<String>,
    /// Why requests keep failing.
    pub error: String,
}

/// What a receiver of the format `json` gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Notification {
    /// The cluster's ID.
    pub cluster: String,
    pub receiver: String,
    pub title: String,
    pub started: Vec<Alert>,
    pub ongoing: Vec<Alert>,
    pub resolved: Vec<Alert>,
}

/// A problem in a [`Notification`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Alert {
    #[serde(flatten)]
    pub problem: Problem,
    pub since: String,
    pub last_seen: String,
}
