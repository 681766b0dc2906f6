//! Services that fall asleep and wake together.

use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::objects::Meta;

/// How long a group may wait in the queue, and how long it may then take to wake.
pub const WAKE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a [`Shortage`] counts.
const SHORTAGE_NOTICE: Duration = Duration::from_mins(30);

/// The state of a stack's services with `orch.sleep.after`, or of one such service outside of
/// stacks. It is not in their specs, so that versions and rollback targets stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SleepGroup {
    /// The name of the stack, or of the service.
    pub name: String,
    /// Versions and times.
    pub meta: Meta,
    /// Its phase.
    pub phase: SleepPhase,
    /// When the phase began. A deployment begins it again.
    pub since: Timestamp,
    /// Identifies that beginning in nodes' reports. Random, as versions repeat after a restore.
    pub epoch: u64,
    /// The last outside client, at most a minute out of date.
    pub client: Option<Client>,
    /// Why its last attempt to wake or to fall asleep waits or has failed.
    pub setback: Option<String>,
    /// When it began to wake, while clients wait for ports that do not listen yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub woke_at: Option<Timestamp>,
    /// The last times that memory was short for it, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shortages: Vec<Shortage>,
}

/// A lack of memory that the users of a group have probably noticed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    /// When it happened.
    pub at: Timestamp,
    /// The full node.
    pub node: NodeId,
    /// Whether the group had to fall asleep soon after a client. Otherwise it could not start.
    pub is_eviction: bool,
}

impl SleepGroup {
    /// Its shortages of the last half hour.
    pub fn recent_shortages(&self, now: Timestamp) -> impl Iterator<Item = &Shortage> {
        let all = self.shortages.iter();
        all.filter(move |shortage| now.since(shortage.at) < SHORTAGE_NOTICE)
    }
}

/// Who uses a group from outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Client {
    /// A connection from this address.
    Address(IpAddr),
    /// A command that a user runs in one of its tasks.
    Shell,
}

/// The phases of a group, in their usual order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SleepPhase {
    /// Its services are like all others.
    #[default]
    Awake,
    /// Its tasks run until every node has confirmed that it has no outside connection.
    Closing,
    /// Its tasks are stopping or have stopped.
    Asleep,
    /// It waits for its turn to wake, or for memory.
    Queued,
    /// Its tasks start. A client is let in when its port accepts connections.
    Waking,
    /// It could not wake. Clients are refused for a moment, and then it is asleep again.
    Refused,
}

impl SleepPhase {
    /// Whether nodes hold the first packet of a connection.
    pub fn holds(self) -> bool {
        !matches!(self, Self::Awake | Self::Refused)
    }

    /// Whether its tasks must not run.
    pub fn is_stopped(self) -> bool {
        matches!(self, Self::Asleep | Self::Queued | Self::Refused)
    }
}

impl std::fmt::Display for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Shell => f.write_str("a shell"),
        }
    }
}
