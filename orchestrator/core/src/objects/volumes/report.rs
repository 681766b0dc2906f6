//! What nodes report about volumes and their operations.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{CopyId, LeaseId};
use crate::objects::backups::FoundSnapshot;
use crate::objects::freeze::Freeze;

/// The steps of an operation, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The worker copies while the tasks run.
    Preparing,
    /// The tasks run until their replacements are ready, and jobs have ended.
    Prepared,
    /// The tasks are being stopped.
    Stopping,
    /// No task runs, and the worker copies the rest.
    Finishing,
    /// The tasks run again, and the worker uploads its copy.
    Uploading,
}

/// A worker's progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The current step, or the result of the last one, for users.
    pub message: String,
    /// The estimated duration of the final pass.
    pub downtime: Option<Duration>,
    /// What a restore has fetched, by volume.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fetched: BTreeMap<String, Fetched>,
}

/// The snapshot that a restore has taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    /// The snapshot.
    pub snapshot: FoundSnapshot,
    /// Whether it was the default one.
    pub is_default: bool,
}

/// A node's report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeReport {
    /// About a copy of a volume.
    Copy {
        /// The volume.
        name: String,
        /// The copy.
        id: CopyId,
        /// What the node has found.
        event: CopyEvent,
    },
    /// About a phase of an operation.
    Operation {
        /// The operation.
        id: CopyId,
        /// The phase in which the worker has acted. A late report is ignored.
        phase: Phase,
        /// What has happened.
        event: OperationEvent,
    },
    /// About the deletion of old snapshots.
    Retention {
        /// The volume.
        name: String,
        /// Why it has failed.
        error: Option<String>,
    },
    /// The node's data plane has a deadline from a lease.
    LeaseEnforced {
        /// The volume.
        name: String,
        /// The lease.
        id: LeaseId,
    },
    /// A user wants to delete a volume at this node. The node does so once its record is gone.
    RemovalRequested {
        /// The volume.
        name: String,
    },
}

/// What a node has found out about a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyEvent {
    /// Tasks can use it.
    Usable,
    /// Tasks cannot use it, for this reason.
    Faulty(String),
    /// It takes this many bytes.
    Size(u64),
    /// It exists, though the record lacks it.
    Found,
    /// It is gone. Followed by `Found`, the node has refused to delete it.
    Deleted,
    /// It is replaced data that a snapshot has too, and an operation needs its room.
    InTheWay,
    /// It is replaced data that has expired, but its node has no proof that a snapshot has it.
    Unsaved,
}

/// What has happened in a phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationEvent {
    /// It continues.
    Progress(Progress),
    /// It is complete, and what it has written is durable.
    Done(Progress),
    /// The backup is complete.
    Saved {
        /// The snapshots' IDs by volume.
        snapshots: BTreeMap<String, String>,
        /// For users.
        message: String,
        /// How long the containers were frozen.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pause: Option<Duration>,
        /// What the snapshots lack, although they have all files.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        flaw: Option<String>,
    },
    /// The backup has reached this step of its shared freeze.
    Reached(Freeze),
    /// The operation has failed, for this reason.
    Failed(String),
    /// The repository can be used. It may have a backup of another timeline.
    Surveyed(Option<FoundSnapshot>),
    /// A snapshot is intact.
    Verified {
        /// The snapshot.
        snapshot: FoundSnapshot,
        /// The bytes that were read.
        bytes: u64,
    },
}
