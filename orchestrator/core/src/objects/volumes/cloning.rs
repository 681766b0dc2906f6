//! A new volume that gets the data of another one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_project::data::SnapshotAddress;
use serde::{Deserialize, Serialize};

use crate::base::ids::CopyId;
use crate::objects::Labels;

/// The order to fill a new volume. No task starts on the volume while its record has one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloneOrder {
    /// The ID of its operation.
    pub id: CopyId,
    /// The new volumes that this operation fills from one instant.
    pub batch: BTreeSet<String>,
    /// The volume to copy.
    pub source: String,
    /// Whether the source's default backup is restored instead.
    pub is_from_backup: bool,
    /// Set if it is the snapshot in a checkpoint, and not the default one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotAddress>,
    /// The labels of a project's mount. `None` for `volume clone`, whose copy has no owner.
    pub labels: Option<Labels>,
    /// Why it has failed. Only a user's command repeats it.
    pub error: Option<String>,
}

/// The parameters of the operation that copies live volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cloning {
    /// The name of each new volume, by that of its source.
    pub targets: BTreeMap<String, String>,
    /// How long the containers of the sources may be frozen.
    pub max_pause: Duration,
}
