//! `/orch/stacks/{name}`: the record of a Compose project, and its plans.

mod audit;
mod data_source;
pub mod deletions;
pub mod history;
mod preview;

use std::collections::BTreeMap;

use axum::extract::rejection::PathRejection;
use axum::extract::{self, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use orch_api_types::orch::{self, PlanAccepted, PlanRequest, PlanStatus};
use orch_core::base::ids::PlanId;
use orch_core::control::stack::{StackCommand, Submission, current_stack, data, find_plan};
use orch_core::control::{self, Command, ControlError};
use orch_core::objects::Labels;
use orch_core::objects::stack::PlannedService;
use orch_core::tasks::orchestrate::step_view;
use orch_project::Names;
use orch_project::history::Origin;
use orch_project::plan::StepState;
use orch_project::readiness::{Readiness, judge};
use orch_project::request::Operation;
use orch_project::teardown::Shared;
use serde_json::Value;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::services::registry;
use crate::error::ApiError;
use crate::handlers::networking::net::ejections::check_canary;
use crate::handlers::workloads::images::Posted;
use crate::handlers::workloads::services;
use crate::wire::extract::{JsonBody, Path};
use crate::wire::version::ClientVersion;

/// How many images of one request are looked up at a time.
const LOOKUPS: usize = 8;

/// The name of a stack, and the ID of one of its plans.
type PlanPath = Result<extract::Path<(String, String)>, PathRejection>;

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/stacks/{name}/record", get(inspect))
        .route("/orch/stacks/{name}/shared", get(shared))
        .route("/orch/stacks/{name}/history", get(history::list))
        .route("/orch/stacks/{name}/rollback", post(history::rollback))
        .route(
            "/orch/stacks/{name}/data-source",
            get(data_source::directories),
        )
        .route("/orch/stacks/{name}/preview", post(preview::preview))
        .route("/orch/stacks/{name}/plans", post(submit))
        .route("/orch/stacks/{name}/plans/{id}", get(progress))
        .route("/orch/stacks/{name}/plans/{id}/cancel", post(cancel))
}

async fn inspect(State(api): State<Api>, Path(name): Path) -> Result<Json<orch::Stack>, ApiError> {
    let state = api.manager()?.state();
    let stack = current_stack(&state, &name);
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

/// Responds with 409 if the request is stale.
async fn submit(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    JsonBody(body): JsonBody,
) -> Result<Json<PlanAccepted>, ApiError> {
    let invalid = |error| ApiError::bad_request(format!("invalid plan: {error}"));
    let posted: PlanRequest<Value> = serde_json::from_value(body).map_err(invalid)?;
    let manager = api.manager()?;
    // A newer plan may have removed the networks that the specs name.
    if current_stack(&manager.state(), &stack).version != posted.version {
        return Err(ControlError::OutOfSequence.into());
    }
    let planned = match &posted.request.operation {
        Operation::Deploy(deployment) => deployment.services.clone(),
        Operation::Start(_) | Operation::Stop(_) | Operation::Kill(_) | Operation::Remove(_) => {
            Names::new()
        }
    };
    let reading = posted
        .services
        .into_iter()
        .map(|spec| read_service(&api, &caller, spec, &posted.registry_auth, &planned));
    let read: Vec<_> = stream::iter(reading)
        .buffered(LOOKUPS)
        .try_collect()
        .await?;
    let (mut services, mut warnings) = (BTreeMap::new(), Vec::new());
    for (service, own) in read {
        services.insert(service.spec.name.clone(), service);
        warnings.extend(own);
    }
    let submission = Submission {
        outages: history::outages(&manager, &stack, &posted.request).await,
        stack,
        version: posted.version,
        request: posted.request,
        services,
        actor: caller.actor().clone(),
        origin: Origin {
            user: caller.identity().name.clone(),
            commit: posted.commit.map(parse_commit).transpose()?,
            rollback_to: None,
        },
    };
    warnings.extend(data_source::notices(&manager.state(), &submission));
    let id = audit::submit(&manager, &caller, submission).await?;
    Ok(Json(PlanAccepted { id, warnings }))
}

fn parse_commit(commit: String) -> Result<String, ApiError> {
    let hash = commit.strip_suffix("-dirty").unwrap_or(&commit);
    if (4..=64).contains(&hash.len()) && hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(commit);
    }
    Err(ApiError::bad_request(
        "invalid plan: Commit must be a Git hash, with or without \"-dirty\"",
    ))
}

/// Treats a spec as the routes for one service do. Also returns the warnings about it.
async fn read_service(
    api: &Api,
    caller: &Caller,
    spec: Value,
    logins: &Labels,
    planned: &Names,
) -> Result<(PlannedService, Vec<String>), ApiError> {
    if !spec.is_object() {
        return Err(ApiError::bad_request(
            "invalid plan: each service must be an object",
        ));
    }
    let manager = api.manager()?;
    let state = manager.state();
    let (mut spec, ignored) = services::decode(&state, ClientVersion(None), spec)?;
    let credentials = logins
        .get(&spec.name)
        .map(|login| registry::decode(login))
        .transpose()?
        .flatten();
    let known = state
        .service_by_name(&spec.name)
        .filter(|known| caller.scope().has(&known.spec.labels));
    let mut login = credentials.as_ref();
    if let Some(known) = known
        && caller.actor().may_reuse_login(&known.spec, &spec)
    {
        login = login.or(known.credentials.as_ref());
    }
    let posted = Posted {
        state: &state,
        service: known.map(AsRef::as_ref),
        credentials: login,
        wants_digest: false,
        planned,
    };
    let mut warnings = services::resolve(api, caller, &posted, &mut spec).await;
    warnings.extend(ignored);
    if let Some(known) = known
        && control::promotes_canary(&state, known, &spec)
    {
        check_canary(&manager, &state, known).await?;
    }
    Ok((PlannedService { spec, credentials }, warnings))
}

async fn progress(State(api): State<Api>, path: PlanPath) -> Result<Json<PlanStatus>, ApiError> {
    let state = api.manager()?.state();
    let (stack, id) = parse_path(path)?;
    let stored = find_plan(&state, &stack, &id)?;
    let mut waits = BTreeMap::new();
    for (index, step) in stored.plan.steps.iter().enumerate() {
        if step.state == StepState::Running
            && let Some(goal) = stored.plan.goal(index)
            && let Some(view) = step_view(&state, &stored, index)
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
