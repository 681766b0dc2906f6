//! The assignments of nodes, and which nodes are alive.

mod assembly;
mod assignment;
mod buckets;
mod claims;
mod drain;
mod encode;
mod messages;
pub mod probes;
mod publication;
mod resume;
mod retention;
mod sessions;
#[cfg(test)]
mod tests;
mod volumes;

use serde::{Deserialize, Serialize};

pub use assembly::assignment;
pub use assignment::{Assignment, AssignmentChange};
pub use claims::{Claimant, Claims, DECISION, Verdict};
pub use drain::{Acknowledged, Acknowledgement, Drain, InForce};
pub use encode::EncodeError;
pub use messages::{Message, Piece, SessionError, SessionReceiver, SessionSender};
pub use publication::{Affected, Publication};
pub use resume::Baseline;
pub use sessions::{Due, Finding, Sessions, Timeouts};

use crate::base::ids::TaskId;
use crate::objects::task::TaskStatus;

/// A node's report on one of its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    /// The task.
    pub id: TaskId,
    /// Its status. The managers set `since` themselves.
    pub status: TaskStatus,
}
