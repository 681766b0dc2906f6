//! The backups and restores of a whole project. Times are in RFC 3339.

use orch_project::data::RestoreOrder;
use serde::{Deserialize, Serialize};

/// The body of `POST /orch/stacks/{name}/backups`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct StackBackupRequest {
    /// With a name, retention spares the backup.
    pub name: Option<String>,
}

/// `GET /orch/stacks/{name}/backups`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackBackups {
    /// The oldest first.
    pub backups: Vec<StackBackup>,
    /// The repositories that could not be read.
    pub errors: Vec<String>,
}

/// A checkpoint, or the data that a restore has replaced.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackBackup {
    /// For a checkpoint of `compose backup`, that of its plan.
    #[serde(rename = "ID")]
    pub id: String,
    pub name: Option<String>,
    pub time: String,
    /// Those that it has saved.
    pub volumes: Vec<String>,
    /// Whether these are all that it was meant to save.
    pub complete: bool,
    /// The deployment that ran then.
    pub deployment: Option<SavedDeployment>,
    /// Whether this cluster has made it, since its last restore.
    pub own: bool,
    /// Whether its volumes have been removed since.
    pub removed: bool,
    /// Whether it is data that a restore has replaced.
    pub replaced: bool,
    /// Whether some of that is in no repository.
    pub unsaved: bool,
    /// The nodes that still have it.
    pub kept_on: Vec<String>,
}

/// The deployment that a snapshot records.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SavedDeployment {
    pub number: u64,
    pub commit: Option<String>,
}

/// The body of `POST /orch/stacks/{name}/restore/preview`. Without `Backup`, `At` and `Undo`, it
/// asks for the last backup of each volume.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct StackRestoreRequest {
    /// A backup's name or ID.
    pub backup: Option<String>,
    /// Asks for the last backup of each volume at or before this time.
    pub at: Option<String>,
    /// Asks for what the last restore has replaced.
    pub undo: bool,
    /// Whether the services return to the deployment that ran then.
    pub with_deployment: bool,
}

/// Its response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackRestorePreview {
    pub volumes: Vec<RestoredVolume>,
    /// The deployment that the services return to, if they change.
    pub deployment: Option<u64>,
    /// A sentence for all that stays as it is, and for each doubt.
    pub notices: Vec<String>,
    /// The body of `POST /orch/stacks/{name}/restore`.
    pub order: RestoreOrder,
}

/// The data that a volume gets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestoredVolume {
    pub name: String,
    /// restic's ID; `None` for a copy that a restore has replaced.
    pub snapshot: Option<String>,
    /// The instant of that data.
    pub time: String,
    /// The deployment that ran then.
    pub deployment: Option<SavedDeployment>,
}
