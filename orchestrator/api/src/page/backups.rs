//! A volume's details in the web UI, with its snapshots, and the actions that back it up and
//! restore it. What the user is asked to confirm comes from a dry run of the command.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{HeaderMap, StatusCode};
use orch_api_types::orch;
use orch_core::cluster::consensus::Group;
use orch_core::control::{self, Command, VolumeCommand};
use orch_core::objects::Operation;
use orch_core::objects::operation::Work;
use orch_core::objects::options::volumes::Consistency;
use orch_core::objects::token::Role;
use orch_core::store::{Entropy, State as Store, Tx};
use orch_core::volumes::volume_lifecycle::{RestoreRequest, users_by_volume};
use orchd_cluster::manager::now;
use serde::{Deserialize, Serialize};

use super::actions::{check_origin, may_call};
use super::audience::Audience;
use super::volumes::is_visible;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::volume as convert;
use crate::error::ApiError;
use crate::handlers::volumes::{collect, parse_companions, snapshots};
use crate::redact::mask_error;
use crate::wire::extract::{JsonBody, Params, Path};

pub fn router(api: Api) -> Router {
    Router::new()
        .route("/details/volume/{name}", get(details))
        .route("/volume-sizes", get(sizes))
        .route("/volumes/{name}/snapshots", get(list_snapshots))
        .route("/volumes/{name}/backup", post(back_up))
        .route(
            "/volumes/{name}/restore",
            get(preview_restore).post(restore),
        )
        .with_state(api)
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Details {
    actions: Vec<&'static str>,
    /// What each of them would do.
    effects: BTreeMap<&'static str, Vec<String>>,
    /// Why a backup cannot begin, if the login could ask for one.
    obstacle: Option<String>,
    may_list: bool,
    may_restore: bool,
    revision: u64,
    /// The last operations, the newest first.
    history: Vec<orch::VolumeOutcome>,
}

/// What a restore replaces. The browser sends it back as the confirmation.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Replacement {
    /// The ID of the current copy of each volume.
    volumes: BTreeMap<String, Option<String>>,
    /// Whether the volumes get another node.
    moves: bool,
    services: BTreeSet<String>,
}

fn find(state: &Store, caller: &Caller, name: &str) -> Result<orch::Volume, ApiError> {
    let found = convert::all(state).remove(name);
    found
        .filter(|volume| is_visible(state, caller.scope(), volume))
        .ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, format!("volume {name} not found")))
}

/// The operation that a command would begin on the volume `name`.
fn dry_run(
    state: &Store,
    caller: &Caller,
    name: &str,
    command: Command,
) -> Result<Operation, ApiError> {
    caller.actor().authorize(state, now(), &command)?;
    let entropy = &mut Entropy::from_seed(0);
    let mut tx = Tx::new(state, now(), entropy);
    control::run(&mut tx, command, &Group::default())?;
    tx.volume_by_name(name)
        .and_then(|volume| tx.operation(volume.operation.as_ref()?))
        .map(|operation| Operation::clone(operation))
        .ok_or_else(|| ApiError::unavailable(format!("volume {name} is not ready: try again")))
}

async fn details(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
) -> Result<Json<Details>, ApiError> {
    let state = api.manager()?.state();
    let volume = find(&state, &caller, &name)?;
    let outcomes = volume
        .earlier_operations
        .into_iter()
        .chain(volume.last_operation);
    let history = outcomes.rev().map(|mut outcome| {
        if !outcome.succeeded {
            outcome.message = Audience::of(&caller).error(&outcome.message);
        }
        outcome
    });
    let mut details = Details {
        may_list: may_call(&caller, "GET /volumes/{name}/snapshots"),
        may_restore: may_call(&caller, "POST /volumes/{name}/restore"),
        revision: state.volume(&name).map_or(0, |record| record.meta.version),
        history: history.collect(),
        ..Details::default()
    };
    let is_ready = !volume.backup_repository.is_empty() && volume.operation.is_none();
    if is_ready && may_call(&caller, "POST /volumes/{name}/backup") {
        match dry_run(&state, &caller, &name, backup_command(&name)) {
            Ok(operation) => {
                details.actions.push("backup");
                details.effects.insert("backup", backup_effects(operation));
            }
            Err(error) => details.obstacle = Some(error.to_string()),
        }
    }
    Ok(Json(details))
}

fn backup_command(name: &str) -> Command {
    Command::Volume(VolumeCommand::Backup {
        name: name.to_owned(),
        repository: None,
    })
}

fn backup_effects(operation: Operation) -> Vec<String> {
    let Work::Backup(backup) = operation.work else {
        return Vec::new();
    };
    let (method, names) = (backup.method, Vec::from_iter(operation.volumes).join(", "));
    let limit = method.max_pause;
    let tasks = match method.consistency {
        Consistency::Pause => format!("Its tasks pause for at most {limit:?}."),
        Consistency::Stop => format!("Its tasks stop for at most {limit:?}, and then restart."),
        Consistency::Hook | Consistency::None => "Its tasks keep running.".to_owned(),
    };
    vec![format!("Saves {names} to {}.", method.repository), tasks]
}

/// The sizes as `orchctl volume ls` measures them. That is work for every node, so viewers get
/// none, and see the last reported ones.
async fn sizes(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<BTreeMap<String, String>>, ApiError> {
    if !caller.identity().role().includes(Role::Deployer) {
        return Ok(Json(BTreeMap::new()));
    }
    let manager = api.manager()?;
    let (mut volumes, _) = collect(&manager, "", true).await;
    let state = manager.state();
    volumes.retain(|_, volume| is_visible(&state, caller.scope(), volume));
    let sizes = volumes.into_iter().filter_map(|(name, volume)| {
        let current = volume.copies.iter().filter(|copy| copy.current);
        let bytes = current
            .map(|copy| copy.size)
            .reduce(|sum, size| Some(sum? + size?))??;
        Some((name, orch_units::decimal_size(bytes)))
    });
    Ok(Json(sizes.collect()))
}

async fn list_snapshots(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
) -> Result<Json<orch::VolumeSnapshots>, ApiError> {
    let volume = find(&api.manager()?.state(), &caller, &name)?;
    if volume.backup_repository.is_empty() {
        return Ok(Json(orch::VolumeSnapshots::default()));
    }
    let mut found = snapshots::find(&api, Some(&name), None).await?;
    for error in &mut found.errors {
        *error = mask_error(error);
    }
    Ok(Json(found))
}

async fn back_up(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    headers: HeaderMap,
) -> Result<(), ApiError> {
    check_origin(&headers)?;
    caller.run(&api.manager()?, backup_command(&name)).await?;
    Ok(())
}

/// The command for `?snapshot=ID&repository=SECRET&with=...`, and what it would replace now.
async fn plan_restore(
    api: &Api,
    caller: &Caller,
    name: &str,
    params: &Params,
) -> Result<(Command, Replacement), ApiError> {
    let required = |key| match params.text(key) {
        "" => Err(ApiError::bad_request(format!(
            "cannot restore {name}: name a {key}"
        ))),
        text => Ok(text.to_owned()),
    };
    let command = Command::Volume(VolumeCommand::Restore(RestoreRequest {
        name: name.to_owned(),
        snapshot: Some(required("snapshot")?),
        repository: Some(required("repository")?),
        companions: parse_companions(params.text("with"))?,
        ..RestoreRequest::default()
    }));
    let manager = api.manager()?;
    manager.catch_up().await;
    let state = manager.state();
    find(&state, caller, name)?;
    let operation = dry_run(&state, caller, name, command.clone())?;
    let names = operation.volumes.iter();
    let users = users_by_volume(&state, names.clone().map(String::as_str));
    let services = names.clone().filter_map(|name| users.get(name)).flatten();
    let copy = |name: &String| Some(state.volume(name)?.current.as_ref()?.id.to_string());
    let replacement = Replacement {
        volumes: names.map(|name| (name.clone(), copy(name))).collect(),
        moves: operation.source.as_ref() != Some(&operation.worker),
        services: services.map(|&service| service.to_owned()).collect(),
    };
    Ok((command, replacement))
}

async fn preview_restore(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
) -> Result<Json<Replacement>, ApiError> {
    Ok(Json(plan_restore(&api, &caller, &name, &params).await?.1))
}

async fn restore(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
    headers: HeaderMap,
    JsonBody(body): JsonBody,
) -> Result<(), ApiError> {
    check_origin(&headers)?;
    let confirmed: Replacement = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid confirmation: {error}")))?;
    let (command, replacement) = plan_restore(&api, &caller, &name, &params).await?;
    if replacement != confirmed {
        let message = format!("{name} has changed meanwhile. Cancel, and look again.");
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    caller.run(&api.manager()?, command).await?;
    Ok(())
}
