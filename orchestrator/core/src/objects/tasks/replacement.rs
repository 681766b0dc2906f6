//! What a task replaces, and why.

use serde::{Deserialize, Serialize};

use crate::ids::TaskId;

/// The origin of a task that is not the first of its slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The task that it replaces, if the slot still had one.
    pub task: Option<TaskId>,
    /// Why.
    pub reason: Reason,
}

/// Why a task is replaced. If several reasons apply at once, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reason {
    /// A user's command starts or restarts the slot.
    Command,
    /// Its group falls asleep, or wakes.
    Sleep,
    /// The task has ended, or its node was removed.
    Restart,
    /// Its node no longer meets its constraints, or was drained before the task ran.
    Eviction,
    /// The slot's volumes are moved, or need their tasks stopped for another reason.
    Move,
    /// Its node is lost or unfit. The replacement is canceled if that node recovers first.
    Failover,
    /// Its spec is outdated.
    Update,
    /// It runs on a drained node.
    Drain,
    /// Another node is a better place for it.
    Rebalance,
    /// An update tries its new spec beside the task.
    Canary,
    /// Only a newer orchd knows it.
    #[serde(other)]
    Other,
}

/// Marks a replacement whose predecessor runs until it is prepared, and exits before it starts.
/// Managers of level 4 take the reason from here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Takeover {
    /// See [`Reason::Update`].
    Update,
    /// See [`Reason::Failover`].
    Failover,
    /// See [`Reason::Move`].
    Move,
}

impl From<Takeover> for Reason {
    fn from(takeover: Takeover) -> Self {
        match takeover {
            Takeover::Update => Self::Update,
            Takeover::Failover => Self::Failover,
            Takeover::Move => Self::Move,
        }
    }
}
