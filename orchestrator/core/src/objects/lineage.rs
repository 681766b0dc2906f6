//! Where a copy's data came from, and which copies it has superseded.
//!
//! The leader assigns a lineage, and the node stores it beside the copy. It therefore outlives the
//! cluster's record, and orders copies without comparing clocks.

use serde::{Deserialize, Serialize};

use crate::base::ids::{ClusterId, CopyId};
use crate::base::time::Timestamp;

/// A copy that is older than this many others counts as unrelated, so a user has to choose.
pub(crate) const MAX_PREDECESSORS: usize = 32;

/// The lineage of one copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The history that its data belongs to.
    pub timeline: Timeline,
    /// Rises whenever the cluster chooses this copy. A copy without a lineage counts as 0.
    pub generation: u64,
    /// The copies that it has superseded, the latest first.
    pub predecessors: Vec<Predecessor>,
    /// The writer of the rehearsal that has used it. To other clusters, it is test data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<ClusterId>,
}

/// An unbroken sequence of writes. A move continues it, and every other change of the current copy
/// begins a new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// Random.
    pub id: CopyId,
    /// What the volume contained at its beginning.
    pub origin: Origin,
    /// By the leader's clock.
    pub began_at: Timestamp,
}

/// What a volume contained at the beginning of a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// Nothing.
    Empty,
    /// The data that a node already had.
    Existing,
    /// A backup.
    Restored {
        /// `None` if it was the newest one.
        snapshot: Option<String>,
    },
}

/// A superseded copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    /// The copy.
    pub copy: CopyId,
    /// Its generation at that time. With a higher one, it has been chosen again since.
    pub generation: u64,
}

impl Timeline {
    /// The beginning of the ID of the snapshot that it was restored from, if that is known.
    pub fn parent(&self) -> Option<&String> {
        match &self.origin {
            Origin::Restored { snapshot } => snapshot.as_ref(),
            Origin::Empty | Origin::Existing => None,
        }
    }
}

impl Lineage {
    /// The lineage of a volume's first copy.
    pub fn first(timeline: Timeline) -> Self {
        Self {
            timeline,
            generation: 1,
            predecessors: Vec::new(),
            rehearsal: None,
        }
    }

    /// Whether this lineage proves that its copy has replaced that generation of another copy.
    pub fn supersedes(&self, copy: &CopyId, generation: u64) -> bool {
        let mut predecessors = self.predecessors.iter();
        predecessors.any(|known| known.copy == *copy && known.generation >= generation)
    }

    /// Records that the cluster prefers this lineage's copy to another one.
    pub fn supersede(&mut self, copy: &CopyId, generation: u64) {
        let position = self.predecessors.iter().position(|old| old.copy == *copy);
        let known = position.map(|index| self.predecessors.remove(index).generation);
        let predecessor = Predecessor {
            copy: copy.clone(),
            generation: generation.max(known.unwrap_or(0)),
        };
        self.generation = self.generation.max(predecessor.generation + 1);
        self.predecessors.insert(0, predecessor);
        self.predecessors.truncate(MAX_PREDECESSORS);
    }
}
