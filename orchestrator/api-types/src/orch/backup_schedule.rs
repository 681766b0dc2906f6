//! The backups of the cluster to a restic repository.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The body of `POST /orch/swarm/backup-schedule`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct BackupScheduleSpec {
    /// The file with restic's environment, in base64.
    pub repository: String,
    /// Such as `0 3 * * *`.
    pub schedule: String,
    /// Such as `daily=7,weekly=4`; empty keeps all snapshots.
    pub keep: String,
}

/// `GET /orch/swarm/backup-schedule`. It never has the repository's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupSchedule {
    /// Empty if there is none.
    pub schedule: String,
    /// The number of snapshots to keep, by period.
    pub keep: BTreeMap<String, u32>,
    /// When the next backup begins.
    pub next_at: Option<String>,
    /// When the backup in progress began.
    pub running_since: Option<String>,
    /// The last successful backup.
    pub last: Option<SwarmSnapshot>,
    /// What is wrong; usually empty.
    pub problem: String,
    /// Why the last attempt has failed.
    pub error: String,
    /// Why old snapshots could not be removed.
    pub retention_error: String,
}

/// A snapshot with the cluster's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SwarmSnapshot {
    /// restic's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// When the state was read.
    pub taken_at: String,
    /// The images and files that it lacks.
    pub missing: Vec<String>,
}

/// An element of `GET /orch/swarm/backup-schedule/snapshots`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedSwarmSnapshot {
    /// restic's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// When the state was read.
    pub taken_at: String,
    /// The ID of its writer; empty if that is unknown.
    pub writer: String,
    /// The name of the manager that took it.
    pub manager: String,
    /// `schedule`, `command` or `new-volume`.
    pub purpose: String,
    /// Whether it has all images and files.
    pub complete: bool,
    /// Whose it is.
    pub owner: SwarmSnapshotOwner,
}

/// Whose a snapshot is, as seen from the swarm that lists it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SwarmSnapshotOwner {
    /// Its retention applies to it.
    Own,
    /// It is from an earlier schedule, or from before a restore.
    Inherited,
    /// It is from another copy of the swarm, which may be running.
    OtherCopy,
    /// It is from a swarm with another ID.
    #[default]
    #[serde(other)]
    OtherSwarm,
}

/// The body of `POST /orch/swarm/backup-schedule/prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct PruneSwarmSnapshots {
    /// Their whole IDs.
    pub snapshots: Vec<String>,
}

/// `POST /orch/swarm/restore-snapshot`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestoredSwarm {
    /// The node that is its manager now.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// What was restored.
    pub snapshot: SwarmSnapshot,
}

/// `GET /orch/swarm/rehearsal`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Rehearsal {
    /// Whether the swarm is a copy from `swarm restore --rehearsal`.
    pub active: bool,
    /// The services that nobody has started since.
    pub stopped_services: Vec<StoppedService>,
}

/// A service that a rehearsal has stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StoppedService {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
}

impl Rehearsal {
    /// What users are told about every rehearsal.
    pub const NOTICE: &str = "This swarm is a rehearsal: it has no backups, retention, \
         notifications, certificate orders, floating IPs or automatic recovery.";

    /// Whether the service with this name or ID is stopped.
    pub fn has_stopped(&self, service: &str) -> bool {
        let mut stopped = self.stopped_services.iter();
        stopped.any(|stopped| stopped.name == service || stopped.id == service)
    }
}
