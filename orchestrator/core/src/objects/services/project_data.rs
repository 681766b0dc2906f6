//! The backups and restores of a whole project.

use std::collections::BTreeMap;

use orch_project::Names;
use orch_project::history::Origin;
use serde::{Deserialize, Serialize};

use crate::base::ids::{CopyId, NodeId, PlanId};
use crate::objects::ServiceSpec;
use crate::objects::backups::{ProjectStamp, Stamp};
use crate::objects::replaced::Archived;

/// What a plan needs to save or to replace a project's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataInput {
    /// What its snapshots record.
    Backup(ProjectStamp),
    /// A restore, or the undoing of one.
    Restore(RestoreInput),
}

/// The parameters of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreInput {
    /// The volumes that it replaces.
    pub volumes: Names,
    /// Whether they get the copies in [`RestorePoint`], and not snapshots.
    pub is_undo: bool,
    /// The restore point that they return to. An undo of 0.6.0 has none, and takes the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<Box<RestorePoint>>,
    /// Those of them that get a snapshot of their replaced copy instead.
    #[serde(default, skip_serializing_if = "Names::is_empty")]
    pub archived: Names,
    /// The services that were running when it was accepted.
    pub running: Names,
    /// The jobs and one-shots, which only the next `up` may run.
    pub suspended: Names,
    /// Set if the services return to the specs in the plan's input.
    pub rollback: Option<Origin>,
}

impl RestoreInput {
    /// Whether it returns to a restore point.
    pub fn recalls(&self) -> bool {
        self.is_undo || self.point.is_some()
    }

    /// The volumes that get snapshots.
    pub fn fetched(&self) -> &Names {
        if self.recalls() {
            &self.archived
        } else {
            &self.volumes
        }
    }
}

/// A restore point: what a restore or an undo has replaced. Repeating an unfinished one keeps this.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// What the snapshots of its copies record. The set is its ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
    /// Whether nothing may start. That holds from the first stop until all copies are in place.
    pub is_holding: bool,
    /// The former copy of each volume, if it had one.
    pub copies: BTreeMap<String, Option<ReplacedCopy>>,
    /// The services that were running.
    pub running: Names,
    /// Set if it has rolled the services back.
    pub deployment: Option<ReplacedDeployment>,
    /// Whether an undo has replaced it. Further undos pass it by, and go further back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_undone: bool,
}

impl RestorePoint {
    /// Its ID, which the checkpoint of its snapshots has too.
    pub fn id(&self) -> Option<&PlanId> {
        Some(&self.stamp.as_ref()?.project.as_ref()?.set.as_ref()?.id)
    }

    /// The IDs of the copies that still have its data, with their volumes' names.
    pub fn intact_copies(&self) -> impl Iterator<Item = (&String, &CopyId)> {
        self.copies.iter().filter_map(|(name, copy)| {
            Some((name, &copy.as_ref().filter(|it| !it.is_outdated)?.id))
        })
    }

    /// The snapshots of its copies, with their volumes' names.
    pub fn snapshots(&self) -> impl Iterator<Item = (&String, &Archived)> {
        let copies = self.copies.iter();
        copies.filter_map(|(name, copy)| Some((name, copy.as_ref()?.archived.as_ref()?)))
    }
}

/// A copy that a restore has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedCopy {
    /// Its ID.
    pub id: CopyId,
    /// Its node.
    pub node: NodeId,
    /// Set once it is uploaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived: Option<Archived>,
    /// Whether a user has returned to the copy, so that only its snapshot has the point's data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
}

/// The services as a restore has found them. The history has no specs of a failed deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedDeployment {
    /// What the history says about a return to them.
    pub origin: Origin,
    /// By name, without jobs that run once.
    pub specs: BTreeMap<String, ServiceSpec>,
}
