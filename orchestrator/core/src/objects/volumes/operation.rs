//! A move, backup or restore of volumes that belong together.
//!
//! ```text
//! move            Preparing ─> Prepared ─> Stopping ─> Finishing ─> commit
//! restore         Preparing ─> Prepared ─> Stopping ─────────────> commit
//! backup (stop)   Preparing ─> Prepared ─> Stopping ─> Finishing ─> Uploading
//! other backups   Preparing
//! clone           Preparing ─────────────────────────────────────> commit
//! check, archive  Preparing
//! ```
//!
//! The worker ends `Preparing`, `Finishing` and `Uploading`, and the leader the other phases. Until
//! the commit, an abort leaves everything as it was.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use super::report::{CopyEvent, Fetched, OperationEvent, Phase, Progress, VolumeReport};
use crate::base::ids::{ClusterId, CopyId, FileId, NodeId, PlanId, TaskId};
use crate::objects::Meta;
use crate::objects::backups::{Anchor, BackupSet, Purpose, Stamp};
use crate::objects::cloning::Cloning;
use crate::objects::freeze::Freeze;
use crate::objects::lineage::Timeline;
use crate::objects::options::volumes::BackupMethod;
use crate::objects::replaced::Archive;
use crate::objects::writer::{Beginning, Writer};

/// An operation in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Also the ID of the copies that it makes.
    pub id: CopyId,
    /// Versions and times.
    pub meta: Meta,
    /// What it does.
    pub work: Work,
    /// The names of the volumes that it occupies. A check or an archive occupies none.
    pub volumes: BTreeSet<String>,
    /// The node with their current copies.
    pub source: Option<NodeId>,
    /// The node that carries it out: the target of a move or restore, the source of a backup.
    pub worker: NodeId,
    /// How far it is.
    pub phase: Phase,
    /// `None` until the worker has checked that it can begin.
    pub progress: Option<Progress>,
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
    /// Of a repository, or the upload of replaced data. It occupies no volume.
    Check,
    /// To a new volume on the same node.
    Clone,
}

impl OperationKind {
    /// Its name for users.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Check => "check",
            Self::Clone => "clone",
        }
    }

    /// Whether it only reads the volumes that tasks use, which stay where they are.
    pub const fn is_capture(self) -> bool {
        matches!(self, Self::Backup | Self::Clone)
    }
}

/// An operation that a user asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// A move of a volume with its group.
    Move {
        /// The volume.
        name: String,
        /// By default the best node.
        to: Option<NodeId>,
    },
    /// A backup.
    Backup {
        /// The volume.
        name: String,
        /// The name of the repository's secret; by default that of the service.
        repository: Option<String>,
    },
    /// A restore.
    Restore(RestoreRequest),
}

/// A user's request for a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// The volume that was backed up.
    pub name: String,
    /// The volume to create or replace, if that is another one.
    pub new_name: Option<String>,
    /// The name of the repository's secret; by default the service's, or that of the last backup.
    pub repository: Option<String>,
    /// By default the last complete backup.
    pub snapshot: Option<String>,
    /// By default the volume's node, or the best one if that is lost.
    pub node: Option<NodeId>,
    /// Other volumes to restore in the same step, with their snapshots in the same repository.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub companions: BTreeMap<String, String>,
}

impl RestoreRequest {
    /// The volume that gets the data.
    pub fn target(&self) -> &String {
        self.new_name.as_ref().unwrap_or(&self.name)
    }
}

/// A request that waits for another operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedRequest {
    /// The ID that its operation will have.
    pub id: CopyId,
    /// What the user has asked for.
    pub request: Request,
}

impl Request {
    /// The name of the volume that it reads or replaces.
    pub fn volume(&self) -> &String {
        match self {
            Self::Move { name, .. } | Self::Backup { name, .. } => name,
            Self::Restore(request) => request.target(),
        }
    }

    /// The kind of its operation.
    pub fn kind(&self) -> OperationKind {
        match self {
            Self::Move { .. } => OperationKind::Move,
            Self::Backup { .. } => OperationKind::Backup,
            Self::Restore(_) => OperationKind::Restore,
        }
    }
}

/// What an operation does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// Copies the volumes to the worker.
    Move {
        /// Whether a drain or a constraint has caused it, so that it ends if that is taken back.
        is_automatic: bool,
    },
    /// Saves the volumes.
    Backup(Box<Backup>),
    /// Replaces the volumes by backups.
    Restore(Restore),
    /// Reads a volume's repository.
    Check(Box<Check>),
    /// Copies volumes to new ones. It occupies both.
    Clone(Cloning),
    /// Uploads a copy that a restore has replaced.
    Archive(Box<Archive>),
}

/// The parameters of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The volume and its repository.
    pub subject: SnapshotChoice,
    /// What it finds out.
    pub goal: Goal,
}

/// What a check finds out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// Whether the repository can be used, and has backups of earlier data.
    Survey(Expectation),
    /// Whether the default snapshot can be read completely.
    Verify,
}

/// What it means if a repository does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expectation {
    /// A fault: the cluster has used it before.
    Exists,
    /// It is created.
    Create,
    /// It has no backups, and a backup by command will create it.
    Optional,
}

/// The parameters of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// The secret that describes the repository.
    pub secret: FileId,
    /// The options of the services.
    pub method: BackupMethod,
    /// Commands to run first, by task.
    pub hooks: BTreeMap<TaskId, String>,
    /// The ID of the cluster's [`Writer`]. Retention applies only to its snapshots. A node with
    /// 0.6.0 requires it beside the stamp.
    #[serde(rename = "cluster")]
    pub writer: ClusterId,
    /// Whether the cluster has used the repository before, so that it must not be initialized.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub must_exist: bool,
    /// Without one, its snapshots get no sequence number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
    /// Set if it freezes its tasks together with other backups of its checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub freeze: Option<Freeze>,
    /// The data that its scheduled checkpoint cannot save, which becomes its volumes' problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
    /// For the volumes of a project: the rules for its complete checkpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_rules: Option<BTreeMap<String, u32>>,
}

/// The parameters of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// By the name of the volume to restore.
    pub snapshots: BTreeMap<String, SnapshotChoice>,
    /// Whether the leader has begun it, so that it ends if the volumes' node returns.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_automatic: bool,
    /// The plan that commits it, together with those of a project's other volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanId>,
}

/// A snapshot to restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotChoice {
    /// The secret that describes the repository.
    pub secret: FileId,
    /// The name of the volume that was backed up.
    pub volume: String,
    /// `None` for the one that [`crate::volumes::snapshots::Viewpoint`] chooses.
    pub id: Option<String>,
    /// The timeline of the volume that was backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Timeline>,
    /// The cluster that restores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<Writer>,
    /// That of the volume that was backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Anchor>,
    /// Whether it only comes along with another volume, and so from that one's backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_companion: bool,
    /// See [`crate::objects::backups::Backups::since`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Beginning>,
}

impl Operation {
    /// Its kind.
    pub fn kind(&self) -> OperationKind {
        match self.work {
            Work::Move { .. } => OperationKind::Move,
            Work::Backup(_) => OperationKind::Backup,
            Work::Restore(_) => OperationKind::Restore,
            Work::Check(_) | Work::Archive(_) => OperationKind::Check,
            Work::Clone(_) => OperationKind::Clone,
        }
    }

    /// Its parameters, if it is a backup.
    pub fn backup(&self) -> Option<&Backup> {
        match &self.work {
            Work::Backup(backup) => Some(backup),
            Work::Move { .. }
            | Work::Restore(_)
            | Work::Check(_)
            | Work::Clone(_)
            | Work::Archive(_) => None,
        }
    }

    /// Its parameters, if it uploads replaced data.
    pub fn archive(&self) -> Option<&Archive> {
        let Work::Archive(archive) = &self.work else {
            return None;
        };
        Some(archive)
    }

    /// Why it makes a backup, if it does and that is known.
    pub fn purpose(&self) -> Option<Purpose> {
        Some(self.backup()?.stamp.as_ref()?.purpose)
    }

    /// Whether it is a backup that no user has asked for, and that gives way to their commands.
    pub fn is_unrequested_backup(&self) -> bool {
        matches!(self.purpose(), Some(Purpose::First | Purpose::Scheduled))
    }

    /// The checkpoint that it is a part of.
    pub fn checkpoint(&self) -> Option<&BackupSet> {
        self.backup()?
            .stamp
            .as_ref()?
            .project
            .as_ref()?
            .set
            .as_ref()
    }

    /// See [`Backup::freeze`].
    pub fn freeze(&self) -> Option<Freeze> {
        self.backup()?.freeze
    }

    /// What it finds out, if it is a check.
    pub fn goal(&self) -> Option<Goal> {
        match &self.work {
            Work::Check(check) => Some(check.goal),
            Work::Move { .. }
            | Work::Backup(_)
            | Work::Restore(_)
            | Work::Clone(_)
            | Work::Archive(_) => None,
        }
    }

    /// What it reads from repositories.
    pub fn choices(&self) -> Vec<&SnapshotChoice> {
        match &self.work {
            Work::Move { .. } | Work::Backup(_) | Work::Clone(_) | Work::Archive(_) => Vec::new(),
            Work::Restore(restore) => restore.snapshots.values().collect(),
            Work::Check(check) => vec![&check.subject],
        }
    }

    /// The volumes that it occupies, and those whose snapshots it reads or writes.
    pub fn subjects(&self) -> BTreeSet<&String> {
        let read = self.choices().into_iter().map(|choice| &choice.volume);
        let archived = self.archive().map(|archive| &archive.volume);
        self.volumes.iter().chain(read).chain(archived).collect()
    }

    /// The volumes whose files its passes read.
    pub fn copied_volumes(&self) -> BTreeSet<String> {
        if let Work::Clone(cloning) = &self.work {
            return cloning.targets.keys().cloned().collect();
        }
        self.volumes.clone()
    }

    /// Whether it is a clone that reads this volume.
    pub fn is_clone_of(&self, name: &str) -> bool {
        matches!(&self.work, Work::Clone(cloning) if cloning.targets.contains_key(name))
    }

    /// Whether it is an automatic recovery.
    pub fn is_recovery(&self) -> bool {
        matches!(&self.work, Work::Restore(restore) if restore.is_automatic)
    }

    /// See [`Restore::plan`].
    pub fn plan(&self) -> Option<&PlanId> {
        match &self.work {
            Work::Restore(restore) => restore.plan.as_ref(),
            Work::Move { .. }
            | Work::Backup(_)
            | Work::Check(_)
            | Work::Clone(_)
            | Work::Archive(_) => None,
        }
    }

    /// Whether no task may run on its volumes.
    pub fn excludes_tasks(&self) -> bool {
        matches!(self.phase, Phase::Stopping | Phase::Finishing)
    }

    /// The node on which replacements may be prepared: the target of a move, once it has begun.
    pub fn staging_node(&self) -> Option<&NodeId> {
        let has_begun = self.kind() == OperationKind::Move && self.progress.is_some();
        has_begun.then_some(&self.worker)
    }

    /// The secrets that its worker needs.
    pub fn secrets(&self) -> Vec<&FileId> {
        match &self.work {
            Work::Move { .. } | Work::Clone(_) => Vec::new(),
            Work::Backup(backup) => vec![&backup.secret],
            Work::Restore(restore) => restore.snapshots.values().map(|of| &of.secret).collect(),
            Work::Check(check) => vec![&check.subject.secret],
            Work::Archive(archive) => vec![&archive.secret],
        }
    }

    /// The nodes without which it cannot finish. A restore does not need the copy that it replaces.
    pub fn needed_nodes(&self) -> impl Iterator<Item = &NodeId> {
        let is_restore = self.kind() == OperationKind::Restore;
        let nodes = self.nodes();
        nodes.filter(move |id| !is_restore || **id == self.worker)
    }

    /// Its source and its worker.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.source.iter().chain([&self.worker])
    }
}
