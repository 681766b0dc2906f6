//! Replacements that are prepared while their predecessors still run.

use serde::{Deserialize, Serialize};

/// Why a task replaces one that has not been asked to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Takeover {
    /// A stop-first update.
    Update,
    /// The predecessor's node is lost or unfit. The task is cancelled if that node recovers first.
    Failover,
    /// The slot's volumes are moved, or need their tasks stopped for another reason.
    Move,
}
