//! `/orch/stacks/{name}`: the record of a Compose project, and its plans.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::Names;
use orch_project::history::{Change, Origin, Outcome};
use orch_project::plan::{Kind, Plan};
use orch_project::record::Record;
use orch_project::request::Request;
use orch_project::variables::VariableChoice;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Labels, ServiceSpec};

/// A project. One that the cluster does not know has an empty record.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Stack {
    pub name: String,
    /// What a [`PlanRequest`] must name.
    pub version: u64,
    pub record: Record,
    /// The IDs of its unfinished plans.
    pub plans: Vec<String>,
    /// The services that those have yet to change. Some may not exist yet.
    pub pending_services: Names,
    /// Whether nodes are deleting volumes of it. No service can get these meanwhile.
    pub is_deleting: bool,
    /// Why a restore keeps it from starting, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
    /// Why `stack prune` spares it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_because: Option<String>,
}

/// The body of `POST /orch/stacks/{name}/plans` and `/preview`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlanRequest<Spec = ServiceSpec> {
    /// See [`Stack::version`].
    pub version: u64,
    pub request: Request,
    /// The specs of the services that the request deploys.
    #[serde(default = "Vec::new")]
    pub services: Vec<Spec>,
    #[serde(flatten)]
    pub resources: PlanResources,
    /// The services whose image gets the digest of its tag.
    #[serde(default)]
    pub resolve_images: Names,
    /// Their registry logins by name, encoded as in `X-Registry-Auth`.
    #[serde(default)]
    pub registry_auth: Labels,
    /// See [`Origin::commit`].
    #[serde(default)]
    pub commit: Option<String>,
}

/// The networks, secrets and configs of a deployment. Its specs need only name them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlanResources {
    /// As for `POST /networks/create`.
    pub networks: Vec<Value>,
    pub external_networks: Vec<ExternalNetwork>,
    /// As for `POST /secrets/create`.
    pub secrets: Vec<Value>,
    /// As for `POST /configs/create`.
    pub configs: Vec<Value>,
}

/// A network that must exist.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExternalNetwork {
    pub name: String,
    pub needs_encryption: bool,
}

/// The response to `POST /orch/stacks/{name}/plans`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlanAccepted {
    #[serde(rename = "ID")]
    pub id: String,
    pub warnings: Vec<String>,
}

/// The progress of a plan.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlanStatus {
    pub plan: Plan,
    /// What the running steps wait for, by their indexes.
    pub waits: BTreeMap<usize, String>,
}

/// The response to `POST /orch/stacks/{name}/preview`: what a request would do.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Preview {
    /// With the effects of the steps that deploy something.
    pub plan: Plan,
    /// For each deployed service, the fields that differ, such as `TaskTemplate.ContainerSpec.Env`.
    pub fields: BTreeMap<String, Vec<String>>,
    /// Those of its networks that are internal afterwards.
    pub internal_networks: Names,
    pub warnings: Vec<String>,
    /// If there are any, the request would change nothing.
    pub refusals: Vec<Refusal>,
    /// The running jobs that it would end. It gets 409 until they have ended by themselves.
    pub awaited_jobs: Names,
}

/// Why one object of a request cannot be deployed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Refusal {
    pub kind: Kind,
    pub name: String,
    pub message: String,
}

/// An entry of `GET /orch/stacks/{name}/history`, which lists the newest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Deployment {
    pub number: u64,
    pub created_at: String,
    pub origin: Origin,
    /// What it has changed, by service.
    pub changes: BTreeMap<String, BTreeSet<Change>>,
    pub outcome: Outcome,
    /// Why it has failed. Viewers do not get this, because it may quote a command.
    pub error: Option<String>,
    /// Whether a rollback can return to it.
    pub is_restorable: bool,
}

/// The body of `POST /orch/stacks/{name}/rollback`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct RollbackRequest {
    /// The deployment; by default the last one that succeeded before the newest.
    pub number: Option<u64>,
    /// The services to take back; none for all.
    pub services: Names,
    /// Needed if variables differ that the Compose files do not have.
    pub variables: Option<VariableChoice>,
}

/// Its response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RollbackAccepted {
    /// The ID of its plan.
    #[serde(rename = "ID")]
    pub id: String,
    pub origin: Origin,
    /// The services that it changes.
    pub services: Names,
    /// What it changes about each of them.
    pub changes: BTreeMap<String, BTreeSet<Change>>,
    /// The variables that the request's choice has decided about.
    pub variables: Names,
    /// A sentence for each service that it leaves alone.
    pub notices: Vec<String>,
}
