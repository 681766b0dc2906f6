//! The past deployments of a project, and rollbacks to them.

use axum::Json;
use axum::extract::State;
use orch_api_types::orch::{Deployment, RollbackAccepted, RollbackRequest};
use orch_core::control::stack::{PreparedRollback, Rollback};
use orch_core::store::State as Store;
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

pub(super) async fn rollback(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    JsonBody(body): JsonBody,
) -> Result<Json<RollbackAccepted>, ApiError> {
    let invalid = |error| ApiError::bad_request(format!("invalid rollback: {error}"));
    let posted: RollbackRequest = serde_json::from_value(body).map_err(invalid)?;
    Ok(Json(
        roll_back(&api.manager()?, &caller, stack, posted).await?,
    ))
}

/// A rollback with the caller's rights.
pub fn rollback_of(caller: &Caller, stack: String, request: RollbackRequest) -> Rollback {
    Rollback {
        stack,
        number: request.number,
        services: request.services,
        variables: request.variables,
        actor: caller.actor().clone(),
        user: caller.identity().name.clone(),
    }
}

/// Begins it.
pub async fn roll_back(
    manager: &Control,
    caller: &Caller,
    stack: String,
    request: RollbackRequest,
) -> Result<RollbackAccepted, ApiError> {
    let PreparedRollback {
        submission,
        notices,
        changes,
        variables,
    } = rollback_of(caller, stack, request).prepare(&manager.state())?;
    files::check_rollback(manager, &submission).await?;
    Ok(RollbackAccepted {
        origin: submission.origin.clone(),
        services: submission.services.keys().cloned().collect(),
        changes,
        variables,
        notices,
        id: audit::submit(manager, caller, submission).await?.id,
    })
}
