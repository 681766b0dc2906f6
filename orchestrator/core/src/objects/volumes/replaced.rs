//! The data that a restore has replaced, on its way from the node to the repository.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{CopyId, FileId};
use crate::base::time::Timestamp;
use crate::objects::backups::Stamp;

/// How long retention spares the snapshot of replaced data, from the beginning of its upload.
pub const SPARED: Duration = Duration::from_hours(30 * 24);

/// What the record knows of an old copy that a restore or an undo has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    /// What its snapshot records. Its set is the restore point.
    pub stamp: Stamp,
    /// Whether its content was uploaded and read back.
    pub is_saved: bool,
    /// The uploads that have failed, or whose proof its node has lost.
    pub failures: u32,
    /// When the last of them did.
    pub failed_at: Timestamp,
    /// Why the last upload has failed.
    pub error: Option<String>,
}

impl Replaced {
    /// Counts an upload that must be repeated.
    pub fn fail(&mut self, error: Option<String>, now: Timestamp) {
        (self.is_saved, self.error) = (false, error);
        (self.failures, self.failed_at) = (self.failures.saturating_add(1), now);
    }
}

/// The parameters of the operation that uploads such a copy and reads it back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// The volume's name.
    pub volume: String,
    /// The old copy.
    pub copy: CopyId,
    /// The secret that describes the repository.
    pub secret: FileId,
    /// See [`Replaced::stamp`].
    pub stamp: Stamp,
    /// When the copy was replaced, which becomes the time of its snapshot.
    pub time: Timestamp,
    /// Until when retention spares that.
    pub spared_until: Timestamp,
}

/// The snapshot of such a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archived {
    /// The name of its repository's secret.
    pub repository: String,
    /// restic's ID.
    pub snapshot: String,
    /// See [`Archive::time`].
    pub time: Timestamp,
    /// See [`Archive::spared_until`].
    pub spared_until: Timestamp,
}
