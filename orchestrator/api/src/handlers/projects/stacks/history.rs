//! The past deployments of a project, and rollbacks to them.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use orch_api_types::orch::{Deployment, RollbackAccepted, RollbackRequest};
use orch_core::control::stack::{PreparedRollback, Rollback};
use orch_core::monitoring::problems::Clients;
use orch_core::store::State as Store;
use orch_project::request::{Operation, Request, Verb};
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::Control;

use super::audit;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::handlers::projects::files;
use crate::wire::extract::{JsonBody, Path};

pub(super) async fn list(
    State(api): State<Api>,
    Path(stack): Path,
) -> Result<Json<Vec<Deployment>>, ApiError> {
    let state = api.manager()?.state();
    if state.stack_by_name(&stack).is_none() && state.stack_services(&stack).next().is_none() {
        return Err(ApiError::new(
            http::StatusCode::NOT_FOUND,
            format!("project {stack} not found"),
        ));
    }
    Ok(Json(deployments(&state, &stack)))
}

/// The history of a stack, the newest entry first.
pub fn deployments(state: &Store, stack: &str) -> Vec<Deployment> {
    let entries = state.history(stack).map(|entry| Deployment {
        number: entry.key.number,
        created_at: rfc3339(entry.meta.created_at),
        origin: entry.origin.clone(),
        changes: entry.changes.clone(),
        outcome: entry.outcome,
        error: entry.error.clone(),
        is_restorable: entry.specs.is_some(),
    });
    entries.collect()
}

/// For an `up`: the services that fail their clients now, each with its problem.
pub(super) async fn outages(
    manager: &Control,
    stack: &str,
    request: &Request,
) -> BTreeMap<String, String> {
    if !matches!(&request.operation, Operation::Deploy(deployment) if deployment.verb == Verb::Up) {
        return BTreeMap::new();
    }
    let usage = manager.usage().await;
    let clients = Clients::new(usage.state(), usage.reports(), now());
    let services = usage.state().stack_services(stack);
    services
        .filter_map(|service| Some((service.spec.name.clone(), clients.failure(service)?)))
        .collect()
}

pub(super) async fn rollback(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    JsonBody(body): JsonBody,
) -> Result<Json<RollbackAccepted>, ApiError> {
    let invalid = |error| ApiError::bad_request(format!("invalid rollback: {error}"));
    let posted: RollbackRequest = serde_json::from_value(body).map_err(invalid)?;
    Ok(Json(
        roll_back(&api.manager()?, &caller, stack, posted.number).await?,
    ))
}

/// Begins a rollback with the caller's rights.
pub async fn roll_back(
    manager: &Control,
    caller: &Caller,
    stack: String,
    number: Option<u64>,
) -> Result<RollbackAccepted, ApiError> {
    let request = Rollback {
        stack,
        number,
        actor: caller.actor().clone(),
        user: caller.identity().name.clone(),
    };
    let PreparedRollback {
        submission,
        notices,
    } = request.prepare(&manager.state())?;
    files::check_rollback(manager, &submission).await?;
    Ok(RollbackAccepted {
        origin: submission.origin.clone(),
        services: submission.services.keys().cloned().collect(),
        notices,
        id: audit::submit(manager, caller, submission).await?.id,
    })
}
