//! The backups of the cluster's own state to a restic repository.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::base::ids::{BackupId, ClusterId};
use crate::base::time::Timestamp;
use crate::objects::{Content, Meta};

/// When and where the cluster is backed up, and how that has gone. It gives root on the cluster, so
/// it is in no assignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSchedule {
    /// The cluster's ID: there is one at most.
    pub id: ClusterId,
    /// Versions and times.
    pub meta: Meta,
    /// `None` until a backup with the user's settings has succeeded.
    pub settings: Option<BackupSettings>,
    /// When the schedule was first set, or the cluster was last restored. It names the series of
    /// snapshots to which retention applies.
    pub series: Timestamp,
    /// When the next backup begins.
    pub next_at: Option<Timestamp>,
    /// The backup that the leader has to take now.
    pub attempt: Option<Attempt>,
    /// How the last attempt has ended, for the user who waits for it.
    pub outcome: Option<Outcome>,
    /// The last successful backup.
    pub last: Option<SavedCluster>,
    /// Why the last attempt with these settings has failed.
    pub error: Option<String>,
    /// Set while a volume is newer than the last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra: Option<ExtraBackup>,
    /// When the last backup for new volumes began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_extra_at: Option<Timestamp>,
}

/// A backup for new volumes that has yet to begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraBackup {
    /// When it begins, unless a deployment is in progress.
    pub due_at: Timestamp,
    /// How often it has waited for one.
    pub delays: u32,
}

/// Why a backup is taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// Its time has come.
    #[default]
    Schedule,
    /// A user has asked for it.
    Command,
    /// The cluster tracks a volume that the last backup does not know.
    NewVolume,
}

impl Purpose {
    /// Its name in tags and for users.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Schedule => "schedule",
            Self::Command => "command",
            Self::NewVolume => "new-volume",
        }
    }
}

/// What an admin sets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSettings {
    /// The file with restic's environment: see [`crate::objects::Repository`].
    pub repository: Content,
    /// The text of a [`crate::objects::timetable::Timetable`].
    pub schedule: String,
    /// The number of snapshots to keep, by restic's name of the period. Empty keeps all.
    pub keep: BTreeMap<String, u32>,
}

/// A backup in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Its ID.
    pub id: BackupId,
    /// When it was asked for.
    pub began_at: Timestamp,
    /// The settings that it tries. They take effect if it succeeds.
    pub new_settings: Option<BackupSettings>,
    /// Why it is taken.
    #[serde(default)]
    pub purpose: Purpose,
}

/// The end of an [`Attempt`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The attempt.
    pub id: BackupId,
    /// `None` if it has succeeded.
    pub error: Option<String>,
}

/// A snapshot with the cluster's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedCluster {
    /// restic's ID.
    pub snapshot: String,
    /// When the state was read.
    pub taken_at: Timestamp,
    /// The images and files that are in use, and that it lacks.
    pub missing: BTreeSet<String>,
    /// Why old snapshots could not be removed.
    pub retention_error: Option<String>,
}
