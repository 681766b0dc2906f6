//! A Compose project, and the plans of its commands.

use std::collections::BTreeMap;

use orch_project::plan::Plan;
use orch_project::record::Record;
use serde::{Deserialize, Serialize};

use crate::base::ids::{NetworkId, PlanId, TokenId};
use crate::objects::project_data::{DataInput, RestorePoint};
use crate::objects::token::Rights;
use crate::objects::{Meta, NetworkSpec, RegistryCredentials, ServiceSpec};

/// A Compose project. It exists while it has services, data or images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stack {
    /// Its name.
    pub name: String,
    /// Versions and times.
    pub meta: Meta,
    /// Counts its plans and the changes of its services. A request names the one that it has read.
    pub version: u64,
    /// Its services, and all that it owns.
    pub record: Record,
    /// What undoes its last restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_restore: Option<Box<RestorePoint>>,
    /// Its other restore points, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_points: Vec<RestorePoint>,
}

impl Stack {
    /// Whether a restore keeps it stopped.
    pub fn is_held(&self) -> bool {
        self.last_restore
            .as_ref()
            .is_some_and(|last| last.is_holding)
    }

    /// All its restore points.
    pub fn restore_points(&self) -> impl Iterator<Item = &RestorePoint> {
        self.earlier_points
            .iter()
            .chain(self.last_restore.as_deref())
    }

    /// The one with this ID, whole or as users see it.
    pub fn restore_point(&self, text: &str) -> Option<&RestorePoint> {
        let has_id = |id: &PlanId| id.as_str() == text || format!("{:.12}", id.as_str()) == text;
        self.restore_points()
            .find(|point| point.id().is_some_and(has_id))
    }

    /// Call this when volumes have left the record. A restore point ends with its last volume, and
    /// an external one counts while the table of data has it.
    pub fn forget_restored_volumes(&mut self) {
        let (record, project) = (self.record.clone(), self.name.clone());
        self.retain_points(|point| {
            point.copies.retain(|name, copy| {
                let is_archived = copy.as_ref().is_some_and(|it| it.archived.is_some());
                let name = if is_archived {
                    record.successor(name, &project)
                } else {
                    name
                };
                record.volumes.contains_key(name)
                    || record.data.rows().any(|row| row.has_volume(name))
            });
            !point.copies.is_empty()
        });
    }

    /// Lets `stays` edit each restore point, and ends those for which it returns `false`. An undo
    /// then goes back to the last one that is left.
    pub fn retain_points(&mut self, mut stays: impl FnMut(&mut RestorePoint) -> bool) {
        self.earlier_points.retain_mut(&mut stays);
        if self.last_restore.take_if(|last| !stays(last)).is_some() {
            self.end_last_restore();
        }
    }

    /// Lets the next undo go one restore further back.
    pub fn end_last_restore(&mut self) {
        let points = &mut self.earlier_points;
        let next = points.iter().rposition(|point| !point.is_undone);
        self.last_restore = next.map(|index| Box::new(points.remove(index)));
    }
}

/// The progress of one command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackPlan {
    /// Its id.
    pub id: PlanId,
    /// Versions and times.
    pub meta: Meta,
    /// The name of its stack.
    pub stack: String,
    /// Its steps.
    pub plan: Plan,
}

/// What an unfinished plan needs. It is apart from the plan, so that a step does not write all
/// specs to the log again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanInput {
    /// The id of the plan.
    pub id: PlanId,
    /// Versions and times.
    pub meta: Meta,
    /// The caller's token, whose current rights each step needs.
    pub token: Option<TokenId>,
    /// The rights of a caller without a token.
    pub rights: Rights,
    /// The services to deploy, by name.
    pub services: BTreeMap<String, PlannedService>,
    /// For `restart` and `scale`: the deployed specs that those were made from.
    pub originals: BTreeMap<String, ServiceSpec>,
    /// The networks that it replaces, each with the spec of its successor.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub replacements: BTreeMap<NetworkId, NetworkSpec>,
    /// For `backup` and `restore`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<DataInput>>,
}

/// A service that a plan deploys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedService {
    /// Its new spec.
    pub spec: ServiceSpec,
    /// Its registry login; `None` keeps the one that it has.
    pub credentials: Option<RegistryCredentials>,
}
