//! The identity under which a cluster writes to backup repositories.
//!
//! A restored cluster has the ID of its original, which may still be running. So each restore
//! begins a new *writer*. The first writer has the cluster's own ID.

use serde::{Deserialize, Serialize};

use crate::base::ids::ClusterId;
use crate::base::time::Timestamp;

/// The restore of a cluster from an earlier state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The writer that it began.
    pub writer: ClusterId,
    /// When the cluster was restored.
    pub at: Timestamp,
    /// The store version of the restored state. The cluster knows nothing of what its predecessor
    /// did after that.
    pub version: u64,
    /// The restored state is not older than this. It dates snapshots without a sequence number.
    #[serde(default)]
    pub state_at: Timestamp,
}

/// A point in the history of one writer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The writer.
    pub writer: ClusterId,
    /// Its store version, which orders its backups without a clock. 0 if it is unknown.
    pub sequence: u64,
}

/// When a volume's record was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beginning {
    /// The point in the cluster's history.
    pub position: Position,
    /// The writer under which a user had removed a volume of the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_by: Option<ClusterId>,
}

/// A volume with backups that a user has removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedVolume {
    /// Its name.
    pub name: String,
    /// The cluster's writer at that time.
    pub writer: ClusterId,
}

/// A cluster's writer, with its predecessors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// The cluster's ID, which is also that of its first writer.
    pub cluster: ClusterId,
    /// Oldest first.
    pub forks: Vec<Fork>,
}

impl Writer {
    /// This writer's ID.
    pub fn id(&self) -> &ClusterId {
        self.forks.last().map_or(&self.cluster, |fork| &fork.writer)
    }

    /// The IDs of its predecessors, oldest first, followed by its own.
    pub fn line(&self) -> impl DoubleEndedIterator<Item = &ClusterId> {
        let restored = self.forks.iter().map(|fork| &fork.writer);
        std::iter::once(&self.cluster).chain(restored)
    }

    /// The position of a writer in [`Self::line`].
    pub fn generation_of(&self, writer: &ClusterId) -> Option<usize> {
        self.line().position(|id| id == writer)
    }

    /// Whether this writer's state includes what happened at a position, and so at that time.
    pub fn remembers(&self, position: &Position, time: Timestamp) -> bool {
        let Some(generation) = self.generation_of(&position.writer) else {
            return false;
        };
        match self.forks.get(generation) {
            None => true,
            Some(fork) if position.sequence == 0 => time < fork.state_at,
            Some(fork) => position.sequence <= fork.version,
        }
    }
}
