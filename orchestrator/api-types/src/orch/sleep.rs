//! Stacks that sleep while they have no clients.

use serde::{Deserialize, Serialize};

/// An element of `GET /orch/sleep`: the services of a stack that sleep together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Sleep {
    /// The name of the stack, or of a service outside of stacks.
    pub name: String,
    pub services: Vec<String>,
    pub phase: SleepPhase,
    /// When the phase began, in RFC 3339.
    pub since: String,
    /// How long ago that is, by the manager's clock.
    pub seconds: u64,
    /// The time without outside connections after which it falls asleep.
    pub after_seconds: u64,
    pub last_client: Option<String>,
    /// If that is a node's address: the node, and the stack's own services on it.
    pub last_client_origin: Option<String>,
    /// How often in the last 30 minutes it had to make room soon after a client.
    pub evictions: u64,
    /// Why its last attempt to wake or to fall asleep waits or has failed.
    pub setback: Option<String>,
    /// The work that keeps it awake even without clients.
    pub obstacle: Option<String>,
    /// The services that should serve, and lack tasks.
    pub unready: Vec<String>,
    /// Its tasks that have not exited, except those of jobs and on lost nodes.
    pub tasks: u64,
    /// The bytes that it is expected to use while it is awake.
    pub needed_memory: u64,
}

/// The phases of [`Sleep`], in their usual order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SleepPhase {
    #[default]
    Awake,
    Closing,
    Asleep,
    Queued,
    Waking,
    Refused,
}

impl SleepPhase {
    /// Whether its tasks are stopping or have stopped.
    pub fn is_stopped(self) -> bool {
        matches!(self, Self::Asleep | Self::Queued | Self::Refused)
    }
}
