//! The copies of tracked volumes as they are on a node's disk, whatever the cluster's record says.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::lineage::Lineage;
use crate::base::ids::CopyId;
use crate::base::time::Timestamp;

/// The volumes of a node that have a marker, by name.
pub type DiskVolumes = BTreeMap<String, DiskVolume>;

/// The copies in the directory of one of the engine's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskVolume {
    /// The one in the engine's volume first.
    pub copies: Vec<DiskCopy>,
    /// Whether the engine's volume has files that are no copy of the cluster.
    pub has_unmarked_data: bool,
}

/// One copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskCopy {
    /// Its ID.
    pub id: CopyId,
    /// Whether tasks may use it.
    pub state: DiskState,
    /// Whether it is in the engine's volume, and not beside it.
    pub is_in_place: bool,
    /// Whether it has no files.
    pub is_empty: bool,
    /// `None` for a staged copy, and for one whose node has stored none.
    pub lineage: Option<Lineage>,
    /// When a move left it, or else when it was last written. `None` while tasks use it.
    pub as_of: Option<Timestamp>,
}

/// The role of a copy, as its node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskState {
    /// It is the current one, as far as its node has learned.
    Active,
    /// The final pass of a move has begun, and its node has not learned the outcome.
    Released {
        /// The move, and the ID of its copy, if the node has stored that.
        operation: Option<CopyId>,
        /// The record's count of aborts at that time.
        aborts: u64,
    },
    /// Another copy has replaced it.
    Retired,
    /// An operation has made it, and no task has used it.
    Staged {
        /// What it is a copy of.
        source: StagingSource,
        /// Whether the operation has finished it.
        is_complete: bool,
    },
}

/// What a staged copy was made from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StagingSource {
    /// Its node has not stored that.
    #[default]
    Unknown,
    /// Another copy, by a move or for a backup.
    Copy {
        /// That copy.
        id: CopyId,
        /// Its timeline, if it had a lineage.
        timeline: Option<CopyId>,
    },
    /// The restic snapshot with this ID.
    Snapshot(String),
}

impl DiskCopy {
    /// See [`Lineage::generation`].
    pub fn generation(&self) -> u64 {
        self.lineage.as_ref().map_or(0, |known| known.generation)
    }

    /// The ID of its timeline.
    pub fn timeline(&self) -> Option<&CopyId> {
        Some(&self.lineage.as_ref()?.timeline.id)
    }

    /// Whether no task has used it.
    pub fn is_staged(&self) -> bool {
        matches!(self.state, DiskState::Staged { .. })
    }

    /// Whether it is the remainder of an interrupted operation.
    pub fn is_incomplete(&self) -> bool {
        matches!(self.state, DiskState::Staged { is_complete, .. } if !is_complete)
    }

    /// Whether its lineage proves that it has replaced that generation of another copy.
    pub fn supersedes(&self, copy: &CopyId, generation: u64) -> bool {
        let mut lineage = self.lineage.iter();
        lineage.any(|lineage| lineage.supersedes(copy, generation))
    }
}

impl DiskVolume {
    /// The copy in the engine's volume.
    pub fn in_place(&self) -> Option<&DiskCopy> {
        self.copies.iter().find(|copy| copy.is_in_place)
    }

    /// The copy with this ID.
    pub fn copy(&self, id: &CopyId) -> Option<&DiskCopy> {
        self.copies.iter().find(|copy| copy.id == *id)
    }
}
