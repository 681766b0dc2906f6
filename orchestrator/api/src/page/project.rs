//! What the page of a project needs beyond the view: its history, rollbacks, sleep and wake.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{HeaderMap, StatusCode};
use orch_api_types::orch::{self, RollbackRequest, SleepPhase};
use orch_api_types::text::{printable, short_list};
use orch_core::control::stack::{PreparedRollback, current_stack};
use orch_core::control::{Command, ControlError};
use orch_core::store::State as Store;
use orch_project::hint;
use orch_project::history::Outcome;
use orch_project::variables::VariableChoice;
use orchd_cluster::manager::now;
use serde::{Deserialize, Serialize};

use super::actions::{check_origin, may_call};
use super::audience::Audience;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::handlers::projects::sleep;
use crate::handlers::projects::stacks::history;
use crate::wire::extract::{JsonBody, Params, Path};

const WHAT_STAYS: [&str; 2] = [
    "Keeps today's replicas, routes, middlewares, policies, backup settings and secret values.",
    "Removes no service, runs no job and changes no data.",
];
const SLEEP_EFFECT: &str =
    "Its tasks stop, unless a client is connected. The next connection wakes it.";

#[derive(Serialize)]
struct Details {
    sleep: Option<orch::Sleep>,
    /// The newest first.
    deployments: Vec<DeploymentRow>,
    /// What the login can do now, apart from rollbacks.
    actions: Vec<&'static str>,
    effects: BTreeMap<&'static str, [&'static str; 1]>,
    /// Changes when an action has taken effect.
    revision: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DeploymentRow {
    number: u64,
    time: String,
    author: String,
    commit: Option<String>,
    /// The deployment that this one has rolled back to.
    restores: Option<u64>,
    changes: Vec<String>,
    state: &'static str,
    tone: &'static str,
    why: String,
    may_restore: bool,
}

/// What a rollback would do. The browser sends the stack's version back as the confirmation.
#[derive(Serialize, Deserialize)]
struct Preview {
    revision: u64,
    #[serde(skip_deserializing)]
    effects: Vec<String>,
}

pub fn router(api: Api) -> Router {
    Router::new()
        .route("/details/stack/{name}", get(details))
        .route("/stacks/{name}/rollback", get(preview).post(roll_back))
        .route("/stacks/{name}/sleep", post(put_to_sleep))
        .route("/stacks/{name}/wake", post(wake))
        .with_state(api)
}

async fn details(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
) -> Result<Json<Details>, ApiError> {
    let state = api.manager()?.state();
    let sleep = sleep::show(&state, caller.scope(), &name);
    let action = sleep
        .as_ref()
        .and_then(|sleep| sleep_action(&state, &caller, sleep));
    let deployments = history::deployments(&state, &name)
        .into_iter()
        .map(|deployment| row(&state, &caller, &name, deployment));
    Ok(Json(Details {
        sleep,
        deployments: deployments.collect(),
        actions: Vec::from_iter(action),
        effects: BTreeMap::from([("sleep", [SLEEP_EFFECT])]),
        revision: state.version(),
    }))
}

fn sleep_action(state: &Store, caller: &Caller, sleep: &orch::Sleep) -> Option<&'static str> {
    let name = sleep.name.clone();
    let (action, command) = match sleep.phase {
        SleepPhase::Awake => ("sleep", Command::Sleep(name)),
        SleepPhase::Asleep | SleepPhase::Refused => ("wake", Command::Wake(name)),
        SleepPhase::Closing | SleepPhase::Queued | SleepPhase::Waking => return None,
    };
    let is_possible = sleep.obstacle.is_none()
        && may_call(caller, &format!("POST /stacks/{{name}}/{action}"))
        && caller.actor().authorize(state, now(), &command).is_ok();
    is_possible.then_some(action)
}

fn row(state: &Store, caller: &Caller, stack: &str, deployment: orch::Deployment) -> DeploymentRow {
    let changes = deployment.changes.iter().map(|(service, changes)| {
        let words = Vec::from_iter(changes.iter().map(|change| change.word()));
        format!("{service}: {}", words.join(", "))
    });
    // A rollback that would be refused keeps its button, which then shows the reason.
    let may_restore = deployment.is_restorable
        && may_call(caller, "POST /stacks/{name}/rollback")
        && !prepare(state, caller, stack, deployment.number)
            .is_ok_and(|rollback| rollback.submission.services.is_empty());
    // The API's history has no errors for viewers, so none of their logins shows them.
    let audience = Audience::as_in_the_api(caller);
    DeploymentRow {
        number: deployment.number,
        time: deployment.created_at,
        author: deployment.origin.user,
        commit: deployment.origin.commit,
        restores: deployment.origin.rollback_to,
        changes: changes.collect(),
        state: deployment.outcome.word(),
        tone: match deployment.outcome {
            Outcome::InProgress => "busy",
            Outcome::Succeeded => "good",
            Outcome::Failed | Outcome::RolledBack => "bad",
            Outcome::Canceled | Outcome::Superseded => "idle",
        },
        why: printable(&audience.error(&deployment.error.unwrap_or_default())),
        may_restore,
    }
}

/// The question names the variables that it keeps, so its answer is the user's choice.
fn request(number: u64) -> RollbackRequest {
    RollbackRequest {
        number: Some(number),
        variables: Some(VariableChoice::Keep),
        ..RollbackRequest::default()
    }
}

fn prepare(
    state: &Store,
    caller: &Caller,
    stack: &str,
    number: u64,
) -> Result<PreparedRollback, ControlError> {
    history::rollback_of(caller, stack.to_owned(), request(number)).prepare(state)
}

fn target(params: &Params) -> Result<u64, ApiError> {
    let invalid =
        |_| ApiError::bad_request("invalid rollback: \"to\" must be a deployment's number");
    params.text("to").parse().map_err(invalid)
}

async fn preview(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
) -> Result<Json<Preview>, ApiError> {
    let state = api.manager()?.state();
    let rollback = prepare(&state, &caller, &name, target(&params)?)?;
    rollback.submission.dry_run(&state, now())?;
    let services = Vec::from_iter(rollback.submission.services.keys().map(String::as_str));
    let mut effects = vec![if services.is_empty() {
        "No service differs from that deployment.".to_owned()
    } else {
        let services = short_list(&services);
        format!("Restores the images, files and container settings of {services}.")
    }];
    if !rollback.variables.is_empty() {
        let names = Vec::from_iter(rollback.variables.iter().map(String::as_str));
        let command = hint::compose(
            &name,
            &format!("rollback {} --variables restore", target(&params)?),
        );
        effects.push(format!(
            "Keeps today's values of {}. To restore them too, run \"{command}\" instead.",
            short_list(&names)
        ));
    }
    effects.extend(rollback.notices.iter().map(|notice| format!("{notice}.")));
    effects.extend(WHAT_STAYS.map(str::to_owned));
    Ok(Json(Preview {
        revision: rollback.submission.version,
        effects,
    }))
}

async fn roll_back(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
    headers: HeaderMap,
    JsonBody(body): JsonBody,
) -> Result<(), ApiError> {
    check_origin(&headers)?;
    let confirmed: Preview = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid confirmation: {error}")))?;
    let (manager, number) = (api.manager()?, target(&params)?);
    manager.catch_up().await;
    if current_stack(&manager.state(), &name).version != confirmed.revision {
        let message = format!("{name} has changed meanwhile. Cancel, and look again.");
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    history::roll_back(&manager, &caller, name, request(number)).await?;
    Ok(())
}

async fn put_to_sleep(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    headers: HeaderMap,
) -> Result<(), ApiError> {
    check_origin(&headers)?;
    caller.run(&api.manager()?, Command::Sleep(name)).await?;
    Ok(())
}

async fn wake(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    headers: HeaderMap,
) -> Result<(), ApiError> {
    check_origin(&headers)?;
    caller.run(&api.manager()?, Command::Wake(name)).await?;
    Ok(())
}
