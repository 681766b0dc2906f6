//! The volumes of the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// `GET /orch/volumes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Volumes {
    /// By name.
    pub volumes: Vec<Volume>,
    /// The nodes that did not respond. Their copies are listed as last reported.
    pub errors: Vec<String>,
}

/// `GET /orch/volumes/{name}`: all local volumes with one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Volume {
    /// Its name.
    pub name: String,
    /// `prefer`, `wait` or `move`.
    pub policy: String,
    /// The services that mount it.
    pub services: Vec<String>,
    /// The copies in use first.
    pub copies: Vec<VolumeCopy>,
    /// Why tasks cannot use it or why it does not move, with the ways out; otherwise empty.
    pub problem: String,
    /// The operation in progress.
    pub operation: Option<VolumeOperation>,
    /// How the last one has ended.
    pub last_operation: Option<VolumeOutcome>,
    /// The last complete backup.
    pub last_backup: Option<VolumeBackup>,
    /// The time of the next scheduled backup, in RFC 3339.
    pub next_backup: Option<String>,
    /// Why the last attempt of a backup has failed; otherwise empty.
    pub backup_error: String,
    /// Whether the node of a moved or restored copy has yet to put it in place.
    pub installing: bool,
    /// The requests that wait for the operation in progress.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub queued_operations: Vec<VolumeOperation>,
    /// How a few operations before the last one have ended, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_operations: Vec<VolumeOutcome>,
    /// The name of the secret that its backups and restores use by default; otherwise empty.
    pub backup_repository: String,
    /// Why its old snapshots could not be deleted; otherwise empty.
    pub retention_error: String,
    /// Says so if its backups pause its tasks for too much of the time; otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backup_warning: String,
    /// What its data lacks, if that is from an automatic recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<VolumeLoss>,
    /// Names the backup whose data its tasks have started without; otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub passed_over: String,
    /// Set once a backup of it is verified, or is scheduled to be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verification: Option<VolumeVerification>,
}

/// The verifications of a volume's backups. Times are in RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeVerification {
    /// The one in progress.
    pub running: Option<VolumeOperation>,
    /// The operation of the last one that has had a result.
    #[serde(rename = "LastID")]
    pub last_id: String,
    /// Why that one has failed; otherwise empty.
    pub error: String,
    /// The last successful one.
    pub last_success: Option<VerifiedSnapshot>,
    /// The next scheduled one.
    pub next_at: Option<String>,
}

/// A snapshot that was read back completely. Times are in RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VerifiedSnapshot {
    /// restic's ID.
    pub snapshot: String,
    /// The instant of its data.
    pub taken_at: String,
    /// When it was verified.
    pub verified_at: String,
    /// The bytes that were read.
    pub bytes: u64,
}

/// The writes that an automatic recovery has given up. Times are in RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeLoss {
    /// When the volume was recovered.
    pub time: String,
    /// The lost node, on which the old copy was left.
    pub node: String,
    /// Every write from before this time was restored.
    pub lost_from: String,
    /// No write was acknowledged after this time.
    pub lost_until: String,
}

/// A copy of a volume on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeCopy {
    /// The node's name.
    pub node: String,
    /// Empty if the cluster does not track it.
    #[serde(rename = "ID")]
    pub id: String,
    /// Whether tasks use this one.
    pub current: bool,
    /// Bytes on the disk, if known.
    pub size: Option<u64>,
    /// Its directory on the node, if known.
    pub path: String,
    /// Since when no task uses it, in RFC 3339.
    pub unused_since: Option<String>,
    /// When it is deleted automatically, in RFC 3339.
    pub delete_at: Option<String>,
    /// For one that tasks do not use: the time of its data, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
    /// Whether other data has taken its place, so that it may have writes that are nowhere else.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
    /// Whether it is the remainder of an interrupted operation, whose source is missing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
}

/// A move, backup or restore in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeOperation {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// `move`, `backup` or `restore`.
    pub kind: String,
    /// All of its volumes.
    pub volumes: Vec<String>,
    /// What it is doing.
    pub status: String,
    /// How far that is.
    pub progress: String,
    /// The estimated time, in milliseconds, that the tasks are down for beyond a restart.
    pub downtime_milliseconds: Option<u64>,
}

/// The end of a move, backup or restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeOutcome {
    /// The operation's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// `move`, `backup` or `restore`.
    pub kind: String,
    /// In RFC 3339.
    pub ended_at: String,
    /// Whether it has succeeded.
    pub succeeded: bool,
    /// The result or the error.
    pub message: String,
}

/// A complete backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeBackup {
    /// restic's ID.
    pub snapshot: String,
    /// The name of the repository's secret.
    pub repository: String,
    /// It has every write from before this time, in RFC 3339.
    pub taken_at: String,
}

/// `POST /orch/volumes/{name}/{action}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeChanged {
    /// The ID of the operation that has begun, if any.
    pub operation: Option<String>,
}

/// `GET /orch/volume-snapshots`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeSnapshots {
    /// By volume, oldest first.
    pub snapshots: Vec<VolumeSnapshot>,
    /// The secrets of the repositories that could not be read.
    pub unread_repositories: Vec<String>,
    /// Why the user has to choose a snapshot, by volume.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub doubts: BTreeMap<String, String>,
    /// The repositories that could not be read.
    pub errors: Vec<String>,
}

/// The body of `POST /orch/volume-snapshots/prune`, unless that is a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct PruneVolumeSnapshots {
    /// The whole IDs of the snapshots that may be deleted, by their repository's secret.
    pub snapshots: BTreeMap<String, BTreeSet<String>>,
}

/// A snapshot of a volume in a restic repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeSnapshot {
    /// restic's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of the volume that was backed up.
    pub volume: String,
    /// The instant of its data, in RFC 3339.
    pub time: String,
    /// The bytes of its files, if known.
    pub size: Option<u64>,
    /// The ID of the cluster that has made it; otherwise empty.
    pub cluster: String,
    /// The ID of the sequence of writes that it belongs to; empty for a snapshot of 0.4.0.
    pub timeline: String,
    /// Whether the volume was empty at the beginning of that timeline.
    pub started_empty: bool,
    /// Whether its backup has finished.
    pub complete: bool,
    /// The name of the repository's secret.
    pub repository: String,
    /// Whether a restore takes this one. That holds for at most one snapshot of a volume.
    pub default: bool,
    /// For the default one: names another snapshot that may be the better choice; otherwise empty.
    pub note: String,
    /// The ID of its writer: the cluster's own, until that is restored.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub writer: String,
    /// `own`, `inherited`, `descendant`, `sibling` or `foreign`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub relation: String,
    /// `scheduled`, `first` or `command`; empty for a snapshot from before 0.6.0.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub purpose: String,
    /// The other volumes of its backup, with their snapshots' IDs. An ID is empty if that is gone.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub companions: BTreeMap<String, String>,
}

/// `GET /orch/volume-recovery`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeRecovery {
    /// The nodes that have yet to report to a restored cluster. No volume is listed until they do.
    pub awaited_nodes: Vec<String>,
    /// By name.
    pub volumes: Vec<LostVolume>,
    /// The repositories that could not be read.
    pub errors: Vec<String>,
    /// The IDs of the nodes that are down while another node with their name is up.
    pub replaced_nodes: Vec<String>,
    /// Why volumes on unfit nodes do not count as lost yet, by their names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub undecided: BTreeMap<String, String>,
    /// The volumes whose backups are not in use, and are not restored either.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<SkippedVolume>,
    /// Whether the cluster was ever restored, so that its state may lack volumes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
    /// The secrets of the repositories in which it has looked for volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<String>,
}

/// A volume in a repository that a recovery leaves to the user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SkippedVolume {
    /// Its name.
    pub name: String,
    /// Why, and how to restore it.
    pub reason: String,
    /// Whether tasks may be running without its data.
    pub needed: bool,
    /// Whether a user has removed the volume.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
}

/// A volume that tasks cannot use, with its best source: a copy, a snapshot, or neither.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LostVolume {
    /// Its name.
    pub name: String,
    /// The name of the node that had its current copy; otherwise empty.
    pub node: String,
    /// The IDs of its operation in progress and of its last one.
    pub known_operations: Vec<String>,
    /// The copy to adopt.
    pub copy: Option<SurvivingCopy>,
    /// The snapshot to restore.
    pub snapshot: Option<VolumeSnapshot>,
    /// Whether its repository may have a better source, and could not be read.
    pub repository_unread: bool,
    /// A volume without any source that must be on the same node; otherwise empty.
    pub blocked_by: String,
    /// Why the user has to choose its snapshot; otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub doubt: String,
    /// Whether only a repository knows it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unrecorded: bool,
    /// The other volumes to restore in the same step, with their snapshots' IDs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub companions: BTreeMap<String, String>,
}

/// A complete copy of a lost volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SurvivingCopy {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its node's name.
    pub node: String,
    /// Its node's ID.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The time of its data, in RFC 3339.
    pub as_of: Option<String>,
}
