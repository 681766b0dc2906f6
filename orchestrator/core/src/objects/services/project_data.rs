//! The backups and restores of a whole project.

use std::collections::BTreeMap;

use orch_project::Names;
use orch_project::history::Origin;
use serde::{Deserialize, Serialize};

use crate::base::ids::{CopyId, NodeId};
use crate::objects::ServiceSpec;
use crate::objects::backups::ProjectStamp;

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
    /// Set if they get the copies of this restore point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<RestorePoint>,
    /// The services that were running when it was accepted.
    pub running: Names,
    /// The jobs and one-shots, which only the next `up` may run.
    pub suspended: Names,
    /// Set if the services return to the specs in the plan's input.
    pub rollback: Option<Origin>,
}

/// A restore point: what a restore or an undo has replaced. Repeating an unfinished one keeps this.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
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
    /// That of its first copy. `None` if it has replaced no data.
    pub fn id(&self) -> Option<&CopyId> {
        Some(&self.copies.values().flatten().next()?.id)
    }
}

/// A copy that a restore has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedCopy {
    /// Its ID.
    pub id: CopyId,
    /// Its node.
    pub node: NodeId,
}

/// The services as a restore has found them. The history has no specs of a failed deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedDeployment {
    /// What the history says about a return to them.
    pub origin: Origin,
    /// By name, without jobs that run once.
    pub specs: BTreeMap<String, ServiceSpec>,
}
