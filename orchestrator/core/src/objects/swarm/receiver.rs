//! The receivers of notifications.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::problem::ProblemKey;
use crate::base::time::Timestamp;
use crate::objects::Meta;

/// Where the leader reports problems. It is in no assignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    /// Unique name.
    pub name: String,
    /// Versions and times.
    pub meta: Meta,
    /// Where messages go.
    pub url: SecretUrl,
    /// What they look like.
    pub format: Format,
    /// Where the next leader continues.
    pub delivery: Delivery,
}

/// A URL that is a credential. Never shown in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretUrl(pub String);

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretUrl")
    }
}

/// What a receiver expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Format {
    /// orchd's own JSON.
    Json,
    /// Slack's incoming webhooks, and compatible ones.
    Slack,
    /// A topic of ntfy.
    Ntfy,
    /// Alertmanager's API, which needs all firing alerts again and again.
    Alertmanager,
    /// No problems, but a sign of life every minute.
    Heartbeat,
}

impl Format {
    const ALL: [Self; 5] = [
        Self::Json,
        Self::Slack,
        Self::Ntfy,
        Self::Alertmanager,
        Self::Heartbeat,
    ];

    /// Its name for users.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::Ntfy => "ntfy",
            Self::Alertmanager => "alertmanager",
            Self::Heartbeat => "heartbeat",
        }
    }

    /// Whether it gets requests also while nothing changes.
    pub fn is_periodic(self) -> bool {
        matches!(self, Self::Alertmanager | Self::Heartbeat)
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|format| format.as_str() == text);
        let expected = || Self::ALL.map(Self::as_str).join(", ");
        found.ok_or_else(|| format!("invalid format: expected one of {}", expected()))
    }
}

/// What a receiver was told. Nothing in it changes while the problems stay the same.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The problems whose end it has yet to learn.
    pub incidents: Vec<Incident>,
    /// The times of the last few messages with news, the oldest first.
    pub sent_at: Vec<Timestamp>,
    /// Why requests keep failing. It has no part of the URL.
    pub error: Option<String>,
}

/// A problem that has lasted long enough for a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The problem.
    pub key: ProblemKey,
    /// When the leader first saw it.
    pub since: Timestamp,
    /// Whether the receiver has accepted a message about it.
    pub is_announced: bool,
    /// The service whose outage it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<String>,
}
