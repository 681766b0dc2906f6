//! The freeze that the backups of a checkpoint share.
//!
//! No task resumes before all are frozen. So whatever one task has written after it resumed, no
//! other has reacted to it before it was frozen, and the copies fit each other.

use serde::{Deserialize, Serialize};

/// How far one backup is. Its node reports `Ready` and `Frozen`, and the leader takes the next step
/// when all have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Freeze {
    /// The node copies while the tasks run.
    Copying,
    /// Only the final pass is left.
    Ready,
    /// The node freezes the tasks.
    Due,
    /// They are frozen, and the final pass has begun.
    Frozen,
    /// They resume when that ends.
    Released,
}
