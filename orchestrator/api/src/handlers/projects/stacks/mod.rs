//! `/orch/stacks/{name}`: the record of a Compose project, and its plans.

mod audit;
mod data_source;
pub mod deletions;
pub mod history;
mod preview;
mod reading;

use std::collections::BTreeMap;

use axum::extract::rejection::PathRejection;
use axum::extract::{self, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use orch_api_types::orch::{self, PlanAccepted, PlanStatus};
use orch_core::base::ids::PlanId;
use orch_core::control::stack::{StackCommand, current_stack, data, find_plan};
use orch_core::control::{self, Command, ControlError};
use orch_core::tasks::orchestrate::step_view;
use orch_project::images::NextImages;
use orch_project::plan::StepState;
use orch_project::readiness::{Readiness, judge};
use orch_project::teardown::Shared;
use orchd_cluster::manager::now;
use reading::{PlanBody, Purpose};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::wire::extract::{JsonBody, Path};

/// The name of a stack, and the ID of one of its plans.
type PlanPath = Result<extract::Path<(String, String)>, PathRejection>;

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/stacks/{name}/record", get(inspect))
        .route("/orch/stacks/{name}/shared", get(shared))
        .route("/orch/stacks/{name}/next-images", post(note_images))
        .route("/orch/stacks/{name}/history", get(history::list))
        .route("/orch/stacks/{name}/rollback", post(history::rollback))
        .route(
            "/orch/stacks/{name}/data-source",
            get(data_source::directories),
        )
        .route(
            "/orch/stacks/{name}/data-source/checkpoint",
            get(data_source::checkpoint),
        )
        .route("/orch/stacks/{name}/preview", post(preview::preview))
        .route("/orch/stacks/{name}/plans", post(submit))
        .route("/orch/stacks/{name}/plans/{id}", get(progress))
        .route("/orch/stacks/{name}/plans/{id}/cancel", post(cancel))
}

async fn inspect(State(api): State<Api>, Path(name): Path) -> Result<Json<orch::Stack>, ApiError> {
    let state = api.manager()?.state();
    let stack = data::stack_with_recovered_volumes(&state, &name);
    let plans = || {
        state
            .unfinished_plans()
            .filter(|stored| stored.stack == name)
    };
    Ok(Json(orch::Stack {
        pending_services: plans()
            .flat_map(|stored| stored.plan.pending_services())
            .collect(),
        plans: plans().map(|stored| stored.id.to_string()).collect(),
        is_deleting: state.volumes_being_deleted(&name).count() > 0,
        hold: data::hold_reason(&state, &name),
        kept_because: data::reason_to_keep(&state, &name),
        name: stack.name,
        version: stack.version,
        record: stack.record,
    }))
}

async fn shared(State(api): State<Api>, Path(name): Path) -> Result<Json<Shared>, ApiError> {
    let state = api.manager()?.state();
    let stack = current_stack(&state, &name);
    Ok(Json(control::stack::shared(&state, &stack)))
}

async fn note_images(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    JsonBody(body): JsonBody,
) -> Result<(), ApiError> {
    let invalid = |error| ApiError::bad_request(format!("invalid images: {error}"));
    let images: NextImages = serde_json::from_value(body).map_err(invalid)?;
    let note = StackCommand::NoteImages { stack, images };
    caller.run(&api.manager()?, Command::Stack(note)).await?;
    Ok(())
}

/// Responds with 409 if the request is stale, or must wait for a job.
async fn submit(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    PlanBody(posted): PlanBody,
) -> Result<Json<PlanAccepted>, ApiError> {
    let manager = api.manager()?;
    // A newer plan may have removed the networks that the specs name.
    if current_stack(&manager.state(), &stack).version != posted.version {
        return Err(ControlError::OutOfSequence.into());
    }
    let read = reading::read(&api, &caller, stack, posted, Purpose::Submit).await?;
    let mut accepted = audit::submit(&manager, &caller, read.submission).await?;
    accepted.warnings.extend(read.warnings);
    Ok(Json(accepted))
}

async fn progress(State(api): State<Api>, path: PlanPath) -> Result<Json<PlanStatus>, ApiError> {
    let state = api.manager()?.state();
    let (stack, id) = parse_path(path)?;
    let stored = find_plan(&state, &stack, &id)?;
    let mut waits = BTreeMap::new();
    for (index, step) in stored.plan.steps.iter().enumerate() {
        if step.state == StepState::Running
            && let Some(goal) = stored.plan.goal(index)
            && let Some(view) = step_view(&state, &stored, index, now())
            && let Readiness::Waiting(wait) = judge(&view, &stored.plan.baseline(index), goal)
        {
            waits.insert(index, wait.message);
        } else if let Some(wait) = data::describe_wait(&state, &stored, index) {
            waits.insert(index, wait);
        }
    }
    Ok(Json(PlanStatus {
        plan: stored.plan,
        waits,
    }))
}

async fn cancel(State(api): State<Api>, caller: Caller, path: PlanPath) -> Result<(), ApiError> {
    let (stack, id) = parse_path(path)?;
    let cancel = StackCommand::Cancel { stack, id };
    caller.run(&api.manager()?, Command::Stack(cancel)).await?;
    Ok(())
}

fn parse_path(path: PlanPath) -> Result<(String, PlanId), ApiError> {
    let (stack, id) = path
        .map_err(|error| ApiError::bad_request(error.body_text()))?
        .0;
    let id = PlanId::parse(&id).map_err(|error| ApiError::bad_request(error.to_string()))?;
    Ok((stack, id))
}
