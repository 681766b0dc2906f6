//! The progress of rebalancing a service.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::TaskId;
use crate::base::time::Timestamp;
use crate::objects::SlotId;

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
    /// The slots that were moved because of memory. That happens once, so that a task that leaks
    /// does not move from node to node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub moved: BTreeSet<SlotId>,
}

impl Balance {
    /// Whether a task is being moved, or the service waits for its turn.
    pub fn is_active(&self) -> bool {
        self.is_asked || self.moving.is_some()
    }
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

impl Move {
    /// Time in which the new task has to serve, its image included. Other services wait meanwhile.
    pub const TIMEOUT: Duration = Duration::from_secs(600);

    /// Whether its time is over, or was set by a clock that was wrong.
    pub fn is_late(&self, now: Timestamp) -> bool {
        let left = self.until.since(now);
        left.is_zero() || left > Self::TIMEOUT
    }
}
