//! The progress of rebalancing a service.

use serde::{Deserialize, Serialize};

use crate::ids::TaskId;
use crate::time::Timestamp;

/// Whether tasks of a service are being moved, or will be.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balance {
    /// Whether its tasks are moved as soon as it is the service's turn.
    pub is_asked: bool,
    /// Whether only the label `orch.rebalance` has asked for that, and no user.
    pub is_by_label: bool,
    /// The move under way.
    pub moving: Option<Move>,
    /// Why the last rebalancing was given up.
    pub failure: Option<String>,
    /// A number that stands for the hosts that took tasks at the last look. With `orch.rebalance`
    /// only.
    pub hosts: u64,
    /// When rebalancing begins by itself, because these hosts have changed.
    pub due: Option<Timestamp>,
}

/// A task that makes way for one on another host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The task that runs until the new one does.
    pub old: TaskId,
    /// The new task.
    pub new: TaskId,
    /// When the move is given up.
    pub until: Timestamp,
}
