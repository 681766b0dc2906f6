//! A Compose project, and the plans of its commands.

use std::collections::BTreeMap;

use orch_project::plan::Plan;
use orch_project::record::Record;
use serde::{Deserialize, Serialize};

use crate::base::ids::{NetworkId, PlanId, TokenId};
use crate::objects::project_data::{DataInput, LastRestore};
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
    pub last_restore: Option<Box<LastRestore>>,
}

impl Stack {
    /// Whether a restore keeps it stopped.
    pub fn is_held(&self) -> bool {
        self.last_restore
            .as_ref()
            .is_some_and(|last| last.is_holding)
    }

    /// Call this when volumes have left the record. The last restore ends with its last volume.
    pub fn forget_restored_volumes(&mut self) {
        self.last_restore.take_if(|last| {
            last.copies
                .retain(|name, _| self.record.volumes.contains_key(name));
            last.copies.is_empty()
        });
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
