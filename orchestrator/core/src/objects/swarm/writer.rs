//! The identity under which a cluster writes to backup repositories.
//!
//! A restored cluster has the ID of its original, which may still be running. So each restore
//! begins a new *writer*. The first writer has the cluster's own ID.

use serde::{Deserialize, Serialize};

use crate::ids::ClusterId;
use crate::time::Timestamp;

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
    /// The writer of a cluster that was never restored.
    pub fn first(cluster: ClusterId) -> Self {
        Self {
            cluster,
            forks: Vec::new(),
        }
    }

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
}
