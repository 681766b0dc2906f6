//! A tracked volume: the one copy of a named volume that tasks may use, and the other copies.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::lineage::{Lineage, Timeline};
use super::options::volumes::Policy;
use super::repository::Location;
use super::{Meta, VolumeCopy};
use crate::ids::{CopyId, NodeId, ServiceId};
use crate::time::Timestamp;

/// The record of a volume with the policy `wait` or `move`. It outlives its services. Level 4.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// Its name in the engines, with templates filled in.
    pub name: String,
    /// Versions and times.
    pub meta: Meta,
    /// The strictest policy of its users, or the last one if it has none.
    pub policy: Policy,
    /// The services that mount it.
    pub users: BTreeSet<VolumeUser>,
    /// `None` until a task is placed.
    pub current: Option<CurrentCopy>,
    /// The names of the nodes that have a volume of this name, if any of them could be the one.
    pub candidates: Vec<String>,
    /// Whether a user has allowed an empty start, so that no existing copy is adopted.
    pub is_forgotten: bool,
    /// Copies that no task uses.
    pub old_copies: Vec<OldCopy>,
    /// The move, backup or restore in progress.
    pub operation: Option<CopyId>,
    /// How the last one has ended.
    pub outcome: Option<Outcome>,
    /// The number of aborted operations. An increase lets a move's source use its copy again.
    pub aborts: u64,
    /// Whether it has to move, and waits for its turn.
    pub is_queued: bool,
    /// Set from a failed move until the volume has moved or may stay.
    pub retry: Option<Retry>,
    /// Its backups.
    pub backups: Backups,
    /// Bytes on the disk. A node reports only large changes.
    pub size: Option<u64>,
}

/// A service that mounts a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VolumeUser {
    /// The service.
    pub service: ServiceId,
    /// The replica, if each one has a volume of its own.
    pub slot: Option<u64>,
}

/// The copy that tasks use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurrentCopy {
    /// The node compares this with a marker beside the data before each start.
    pub id: CopyId,
    /// The node that owns the volume.
    pub place: VolumeCopy,
    /// Where the node finds the data.
    pub status: CopyStatus,
    /// Why the node cannot provide it.
    pub fault: Option<String>,
    /// `None` while a leader of 0.4.0 keeps the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
}

/// Where a node finds the data of the current copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyStatus {
    /// Nowhere yet. An earlier copy on that node is set aside.
    New,
    /// In the engine's volume, whatever that contains.
    Adopted,
    /// Beside the engine's volume, where a move or a restore has put it.
    Staged,
    /// In an old copy with this ID, which a user has chosen.
    Recalled,
    /// In the engine's volume, as the node has confirmed.
    Present,
}

/// A copy that no task uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldCopy {
    /// Its ID.
    pub id: CopyId,
    /// Where it is.
    pub place: VolumeCopy,
    /// Since when it is unused.
    pub since: Timestamp,
    /// What happens to it.
    pub fate: Fate,
}

/// What happens to an old copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    /// It is the source of a move, and is deleted a while after that is verified.
    Moved {
        /// `None` until the tasks run on the target.
        delete_at: Option<Timestamp>,
    },
    /// Only a user deletes it.
    Kept,
    /// Its node must delete it.
    Deleted,
}

/// How an operation has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The operation.
    pub id: CopyId,
    /// What it was.
    pub kind: OperationKind,
    /// When it ended.
    pub at: Timestamp,
    /// Whether it has succeeded.
    pub is_success: bool,
    /// The result or the error, for users.
    pub message: String,
}

/// The kinds of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    /// To another node.
    Move,
    /// To a repository.
    Backup,
    /// From a repository.
    Restore,
}

impl OperationKind {
    /// Its name for users.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Backup => "backup",
            Self::Restore => "restore",
        }
    }
}

/// The next attempt to move a volume. Until then, its tasks may run where they are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// `None` after a user has canceled the move.
    pub at: Option<Timestamp>,
    /// Attempts that have failed in a row.
    pub failures: u32,
    /// The target of the last one, which is the last choice for the next.
    pub target: NodeId,
    /// Why it failed.
    pub error: String,
}

/// The backups of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backups {
    /// Set while a user of the volume has a schedule.
    pub plan: Option<BackupPlan>,
    /// The last complete one.
    pub last: Option<Snapshot>,
    /// Why the last attempt has failed.
    pub error: Option<String>,
    /// The repositories that it was saved to or restored from. None of them is initialized again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub locations: BTreeSet<Location>,
    /// Why its old snapshots could not be deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_error: Option<String>,
}

/// When a volume is backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPlan {
    /// The schedule that `next_at` is from.
    pub schedule: String,
    /// Since when the volume has a schedule.
    pub since: Timestamp,
    /// The next time.
    pub next_at: Timestamp,
}

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// restic's ID.
    pub id: String,
    /// The name of the secret that describes its repository.
    pub repository: String,
    /// It has every write from before this time.
    pub taken_at: Timestamp,
}

impl Volume {
    /// A volume without a copy.
    pub fn named(name: String) -> Self {
        Self {
            name,
            meta: Meta::default(),
            policy: Policy::Prefer,
            users: BTreeSet::new(),
            current: None,
            candidates: Vec::new(),
            is_forgotten: false,
            old_copies: Vec::new(),
            operation: None,
            outcome: None,
            aborts: 0,
            is_queued: false,
            retry: None,
            backups: Backups::default(),
            size: None,
        }
    }

    /// The node with the current copy.
    pub fn owner(&self) -> Option<&NodeId> {
        Some(&self.current.as_ref()?.place.node)
    }

    /// The timeline of the current copy, if that is known.
    pub fn timeline(&self) -> Option<&Timeline> {
        Some(&self.current.as_ref()?.lineage.as_ref()?.timeline)
    }

    /// Whether its node has confirmed the current copy, and has found no fault since.
    pub fn is_present(&self) -> bool {
        let mut current = self.current.iter();
        current.any(|copy| copy.status == CopyStatus::Present && copy.fault.is_none())
    }

    /// The nodes with a copy.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        let old = self.old_copies.iter().map(|copy| &copy.place.node);
        self.owner().into_iter().chain(old)
    }

    /// Replaces the current copy by one with other data, or by none. Every old copy may then be the
    /// newest one that is left, so none is deleted automatically.
    pub fn replace_copy(&mut self, next: Option<CurrentCopy>, now: Timestamp) {
        self.retire_copy(next, now);
        for copy in &mut self.old_copies {
            if copy.fate != Fate::Deleted {
                copy.fate = Fate::Kept;
            }
        }
        self.size = None;
    }

    /// Replaces the current copy by one with the same data.
    pub fn retire_copy(&mut self, next: Option<CurrentCopy>, now: Timestamp) {
        let old = std::mem::replace(&mut self.current, next);
        self.old_copies.extend(old.map(|old| OldCopy {
            id: old.id,
            place: old.place,
            since: now,
            fate: Fate::Moved { delete_at: None },
        }));
        (self.candidates, self.retry, self.is_queued) = (Vec::new(), None, false);
    }
}

impl CurrentCopy {
    /// A copy that its node has yet to confirm.
    pub fn new(id: CopyId, place: VolumeCopy, status: CopyStatus) -> Self {
        Self {
            id,
            place,
            status,
            fault: None,
            lineage: None,
        }
    }
}
