//! What the cluster knows of a volume's backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{ClusterId, CopyId, PlanId};
use crate::base::time::Timestamp;
use crate::objects::repository::Location;
use crate::objects::writer::{Beginning, Position, Writer};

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
    /// The retention rules of the last backup to its own repository. Empty keeps all.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keep: BTreeMap<String, u32>,
    /// Why its old snapshots could not be deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_error: Option<String>,
    /// How long the last complete one has frozen the containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<Duration>,
    /// The snapshot that the current copy was last saved to or restored from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Anchor>,
    /// The beginning of the snapshot ID that the last request for a restore has named. It stays
    /// after a failure, so that the user can try again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested: Option<String>,
    /// Whether a restore or a verification needs its snapshots. Retention waits meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_being_read: bool,
    /// Set once a service names a repository for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<FirstBackup>,
    /// The backup whose data its tasks have started without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passed_over: Option<FoundSnapshot>,
    /// When its newest snapshot is verified next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification_plan: Option<BackupPlan>,
    /// How the last verification has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
    /// The last successful one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<Verified>,
    /// When its record was made. The cluster's earlier snapshots of this name are of a removed
    /// namesake.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Beginning>,
    /// The checkpoint of its last backup, while other volumes of that are being saved. Retention
    /// waits meanwhile, because only then is it known whether the checkpoint is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<PlanId>,
}

impl Backups {
    /// The beginnings of the IDs of the snapshots that must not be deleted.
    pub fn pinned(&self) -> impl Iterator<Item = &String> {
        let last = self.last.iter().map(|last| &last.id);
        last.chain(self.anchor.iter().map(|anchor| &anchor.snapshot))
            .chain(self.passed_over.iter().map(|found| &found.id))
            .chain(&self.requested)
    }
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
    /// The ID of its data's timeline, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<CopyId>,
}

/// Why a backup is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// Its time has come.
    Scheduled,
    /// The volume has a new schedule, repository or timeline.
    First,
    /// A user has asked for it.
    Command,
    /// A restore has replaced its data.
    Replaced,
}

impl Purpose {
    /// Its name in tags and for users.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::First => "first",
            Self::Command => "command",
            Self::Replaced => "replaced",
        }
    }

    /// The reverse of [`Self::as_str`].
    pub fn parse(text: &str) -> Option<Self> {
        let mut all = [Self::Scheduled, Self::First, Self::Command, Self::Replaced].into_iter();
        all.find(|purpose| purpose.as_str() == text)
    }
}

/// What the snapshots of a backup record about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Who makes it.
    pub writer: Writer,
    /// See [`Position::sequence`].
    pub sequence: u64,
    /// Why.
    pub purpose: Purpose,
    /// Set if its volumes belong to a project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<Box<ProjectStamp>>,
}

/// What a snapshot records about its volume's project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectStamp {
    /// The project's name.
    pub stack: String,
    /// The deployment that ran.
    pub deployment: Option<DeploymentStamp>,
    /// Set if it is part of a checkpoint.
    pub set: Option<BackupSet>,
}

/// An entry of a project's history.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeploymentStamp {
    /// When it began, which tells it from others that have had its number.
    pub began_at: Timestamp,
    /// Its number.
    pub number: u64,
    /// The Git commit of its files.
    pub commit: Option<String>,
}

impl fmt::Display for DeploymentStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.commit {
            Some(commit) => write!(f, "{} (commit {commit})", self.number),
            None => write!(f, "{}", self.number),
        }
    }
}

/// What the snapshots of a checkpoint record about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSet {
    /// The ID of its plan, if a command has made it.
    pub id: PlanId,
    /// With a name, only a user deletes its snapshots.
    pub name: Option<String>,
    /// How many volumes it has when it is complete.
    pub volumes: usize,
}

/// Says that a volume had the data of a snapshot at some point. The snapshot then counts as made at
/// that point, so the backups of data that a restore has replaced are not the default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anchor {
    /// The beginning of the snapshot's ID.
    pub snapshot: String,
    /// The point.
    pub position: Position,
    /// Whether it was restored then, perhaps from another repository, and not saved.
    pub is_restore: bool,
}

/// A snapshot that a node has seen in a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundSnapshot {
    /// restic's ID.
    pub id: String,
    /// The instant of its data.
    pub time: Timestamp,
    /// `None` if orchd has not made it.
    pub cluster: Option<ClusterId>,
    /// `None` if orchd has not made it.
    pub position: Option<Position>,
}

/// The way to the first backup of one timeline in one repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstBackup {
    /// The name of the repository's secret.
    pub repository: String,
    /// The timeline's ID.
    pub timeline: CopyId,
    /// Without a schedule, it ends after the check.
    pub is_scheduled: bool,
    /// Whether the cluster knows no earlier data of the volume, so that a backup is unexpected.
    pub is_new_volume: bool,
    /// Whether a backup has succeeded meanwhile, even before the check.
    pub is_saved: bool,
    /// What comes next.
    pub step: FirstStep,
    /// The attempts of that step that have failed.
    pub failures: u32,
    /// When the last of them has failed.
    pub failed_at: Timestamp,
}

/// The steps of a [`FirstBackup`], in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstStep {
    /// A node opens the repository, and looks for earlier backups.
    Check,
    /// The volume is saved once its tasks run.
    Save,
    /// Nothing is left to do.
    Done,
}

/// The end of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// Its operation.
    pub id: CopyId,
    /// Why it has failed.
    pub error: Option<String>,
}

/// A snapshot that was read back completely.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// The snapshot.
    pub snapshot: FoundSnapshot,
    /// When that has ended.
    pub at: Timestamp,
    /// The bytes that were read.
    pub bytes: u64,
}
