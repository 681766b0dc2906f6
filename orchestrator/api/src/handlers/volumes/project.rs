//! `/orch/stacks/{name}/backups` and `restore`: all of a project's volumes at once.

use std::collections::BTreeSet;

use axum::extract::rejection::PathRejection;
use axum::extract::{self, State};
use axum::routing::{delete, post};
use axum::{Json, Router};
use orch_api_types::orch::{
    PlanAccepted, RestoredVolume, SavedDeployment, StackBackup, StackBackupRequest, StackBackups,
    StackRestorePreview, StackRestoreRequest,
};
use orch_core::base::ids::PlanId;
use orch_core::base::time::Timestamp;
use orch_core::control::Command;
use orch_core::control::stack::data::{self, Moment, ProjectBackup, ProjectRestore};
use orch_core::control::stack::{StackCommand, current_stack};
use orch_core::objects::Stack;
use orch_core::objects::backups::DeploymentStamp;
use orch_core::objects::project_data::RestorePoint;
use orch_core::store::State as Store;
use orch_core::volumes::snapshots::{Checkpoint, Relation, VolumeSnapshot};
use orch_core::volumes::volume_lifecycle::defaults::{is_given_up, viewpoint};
use orch_project::branch::SourceCheckpoint;
use orch_project::data::{RestoreOrder, RestoreSource};
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::Control;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::inherited::forget;
use super::snapshots::{Readings, read_all, read_named};
use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::wire::extract::{JsonBody, Params, Path};

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/stacks/{name}/backups", post(back_up).get(list))
        .route("/orch/stacks/{name}/backups/{id}", delete(remove))
        .route("/orch/stacks/{name}/restore/preview", post(preview))
        .route("/orch/stacks/{name}/restore", post(restore))
}

fn parse<T: DeserializeOwned>(body: Value) -> Result<T, ApiError> {
    serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid request: {error}")))
}

async fn back_up(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    JsonBody(body): JsonBody,
) -> Result<Json<PlanAccepted>, ApiError> {
    let (manager, request) = (api.manager()?, parse::<StackBackupRequest>(body)?);
    let backup = ProjectBackup {
        stack,
        name: request.name,
        actor: caller.actor().clone(),
    };
    let warnings = backup.notices(&manager.state());
    let command = Command::Stack(StackCommand::Backup(Box::new(backup)));
    let id = caller.run(&manager, command).await?.unwrap_or_default();
    Ok(Json(PlanAccepted { id, warnings }))
}

/// Reads a project's repositories, or that of a `secret` unless this is empty.
async fn read(api: &Api, manager: &Control, stack: &str, secret: &str) -> Readings {
    if !secret.is_empty() {
        return read_all(api, manager, None, Some(secret)).await;
    }
    let named = data::project_repositories(&manager.state(), stack);
    read_named(api, manager, named).await
}

/// A repository that cannot be read may have the backup that the user means, or a part of it.
fn require_all(mut readings: Readings) -> Result<Readings, ApiError> {
    match readings.errors.pop_first() {
        Some((_, error)) => Err(ApiError::unavailable(error)),
        None => Ok(readings),
    }
}

/// Finds the checkpoint that a branch starts from.
pub async fn source_checkpoint(
    api: &Api,
    manager: &Control,
    stack: &str,
    name: &str,
) -> Result<SourceCheckpoint, ApiError> {
    let readings = require_all(read(api, manager, stack, "").await)?;
    data::source_checkpoint(&manager.state(), stack, &readings.repositories, name)
        .map_err(|why| ApiError::bad_request(format!("cannot copy the data of {stack}: {why}")))
}

fn saved_deployment(stamp: &DeploymentStamp) -> SavedDeployment {
    SavedDeployment {
        number: stamp.number,
        commit: stamp.commit.clone(),
    }
}

fn replaced_deployment(point: &RestorePoint) -> Option<SavedDeployment> {
    let origin = &point.deployment.as_ref()?.origin;
    Some(SavedDeployment {
        number: origin.rollback_to?,
        commit: origin.commit.clone(),
    })
}

fn checkpoint_row(state: &Store, checkpoint: &Checkpoint<'_>) -> StackBackup {
    let first = checkpoint.first();
    let is_removed = |snapshot: &&VolumeSnapshot| {
        viewpoint(state, &snapshot.volume).is_of_namesake(snapshot) || is_given_up(state, snapshot)
    };
    StackBackup {
        id: checkpoint.id.to_owned(),
        name: checkpoint.name.map(str::to_owned),
        time: rfc3339(checkpoint.time()),
        volumes: checkpoint.volumes().into_keys().cloned().collect(),
        complete: checkpoint.is_complete(),
        deployment: checkpoint.deployment().map(saved_deployment),
        own: viewpoint(state, &first.volume).relation(first) == Relation::Own,
        removed: checkpoint.snapshots.iter().all(is_removed),
        replaced: first.is_replaced(),
        ..StackBackup::default()
    }
}

/// With the time at which its data was replaced.
fn point_row(state: &Store, point: &RestorePoint) -> Option<(Timestamp, StackBackup)> {
    let stamp = point.stamp.as_ref()?.project.as_ref()?;
    let copies = Vec::from_iter(state.kept_copies(point));
    let time = copies.iter().map(|(_, copy)| copy.since).max()?;
    let nodes = BTreeSet::from_iter(copies.iter().map(|(_, it)| it.place.hostname.clone()));
    let all = point
        .copies
        .iter()
        .filter_map(|(name, copy)| Some((name, copy.as_ref()?)));
    let row = StackBackup {
        id: point.id()?.to_string(),
        time: rfc3339(time),
        volumes: all.clone().map(|(name, _)| name.clone()).collect(),
        complete: all
            .clone()
            .all(|(name, it)| it.archived.is_some() || copies.iter().any(|(own, _)| *own == name)),
        replaced: true,
        unsaved: copies.iter().any(|(_, old)| old.expires_at().is_none()),
        deployment: stamp.deployment.as_ref().map(saved_deployment),
        own: true,
        kept_on: Vec::from_iter(nodes),
        ..StackBackup::default()
    };
    Some((time, row))
}

async fn list(
    State(api): State<Api>,
    Path(stack): Path,
    params: Params,
) -> Result<Json<StackBackups>, ApiError> {
    let manager = api.manager()?;
    let readings = read(&api, &manager, &stack, params.text("repository")).await;
    let state = manager.state();
    let checkpoints = data::checkpoints(&state, &stack, &readings.repositories);
    let stack = current_stack(&state, &stack);
    let kept = stack
        .restore_points()
        .filter_map(|it| point_row(&state, it));
    let mut rows = Vec::from_iter(kept);
    let on_nodes = BTreeSet::from_iter(rows.iter().map(|(_, row)| row.id.clone()));
    for checkpoint in &checkpoints {
        if !on_nodes.contains(checkpoint.id) {
            rows.push((checkpoint.time(), checkpoint_row(&state, checkpoint)));
        }
    }
    if readings.errors.is_empty() && params.text("repository").is_empty() {
        for (id, entry) in data::vanished(&state, &stack.name, &checkpoints) {
            let row = StackBackup {
                id: id.to_string(),
                time: rfc3339(entry.meta.created_at),
                deployment: Some(SavedDeployment {
                    number: entry.key.number,
                    commit: entry.origin.commit.clone(),
                }),
                own: true,
                ..StackBackup::default()
            };
            rows.push((entry.meta.created_at, row));
        }
    }
    rows.sort_by_key(|(time, _)| *time);
    Ok(Json(StackBackups {
        backups: rows.into_iter().map(|(_, row)| row).collect(),
        errors: readings.errors.values().cloned().collect(),
    }))
}

async fn remove(
    State(api): State<Api>,
    caller: Caller,
    path: Result<extract::Path<(String, String)>, PathRejection>,
    params: Params,
) -> Result<(), ApiError> {
    let (stack, id) = path
        .map_err(|error| ApiError::bad_request(error.body_text()))?
        .0;
    caller.change().objects = vec![stack.clone(), id.clone()];
    let manager = api.manager()?;
    let readings = require_all(read(&api, &manager, &stack, params.text("repository")).await)?;
    let state = manager.state();
    let point = current_stack(&state, &stack).restore_point(&id).cloned();
    if point.is_some_and(|point| state.kept_copies(&point).next().is_some()) {
        return Err(ApiError::bad_request(format!(
            "{id:.12} is replaced data on the nodes: delete it with \"orchctl volume rm \
             --old-copies VOLUME\""
        )));
    }
    let checkpoints = data::checkpoints(&state, &stack, &readings.repositories);
    let release = async |id: &PlanId| {
        let (stack, id) = (stack.clone(), id.clone());
        let command = StackCommand::ForgetCheckpoint { stack, id };
        caller
            .run(&manager, Command::Stack(command))
            .await
            .map(drop)
    };
    let vanished = data::vanished(&state, &stack, &checkpoints);
    // One repository does not show that the others lack it.
    if params.text("repository").is_empty()
        && let Some((id, _)) = vanished.into_iter().find(|(own, _)| own.as_str() == id)
    {
        return release(id).await;
    }
    let Some(found) = checkpoints.iter().find(|found| found.id == id) else {
        let reason = format!("project {stack} has no backup with the ID {id}");
        return Err(ApiError::new(http::StatusCode::NOT_FOUND, reason));
    };
    data::check_removal(&state, &stack, found).map_err(|reason| {
        let id = found.short_id();
        ApiError::bad_request(format!("cannot remove backup {id}: {reason}"))
    })?;
    // This comes first, because a backup that is gone cannot be removed again.
    if let Some(set) = found.first().set() {
        release(&set.id).await?;
    }
    let mut rest = found.snapshots.clone();
    for contents in &readings.repositories {
        let doomed = rest.extract_if(.., |it| contents.has(it));
        let doomed = Vec::from_iter(doomed);
        forget(&api, &readings, contents, &doomed).await?;
    }
    Ok(())
}

fn moment(request: &StackRestoreRequest) -> Result<Option<Moment>, ApiError> {
    match (&request.backup, &request.at, request.undo) {
        (None, None, true) if !request.with_deployment => Ok(None),
        (None, None, false) => Ok(Some(Moment::Last)),
        (Some(name), None, false) => Ok(Some(Moment::Named(name.clone()))),
        (None, Some(time), false) => {
            let parsed = time.parse::<jiff::Timestamp>().ok();
            let nanos = parsed.and_then(|time| u64::try_from(time.as_nanosecond()).ok());
            let invalid = || ApiError::bad_request(format!("At: invalid time {time:?}"));
            Ok(Some(Moment::At(Timestamp::from_nanos(
                nanos.ok_or_else(invalid)?,
            ))))
        }
        _ => Err(ApiError::bad_request(
            "give only one of Backup, At and Undo, and Undo without WithDeployment",
        )),
    }
}

async fn preview(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    JsonBody(body): JsonBody,
) -> Result<Json<StackRestorePreview>, ApiError> {
    let (manager, request) = (api.manager()?, parse::<StackRestoreRequest>(body)?);
    let (state, moment) = (manager.state(), moment(&request)?);
    let project = current_stack(&state, &stack);
    let point = request
        .backup
        .iter()
        .find(|id| project.restore_point(id).is_some());
    let (state, mut preview) = if let Some(moment) = moment
        && point.is_none()
    {
        let readings = require_all(read(&api, &manager, &stack, "").await)?;
        let state = manager.state();
        let preview = preview_backup(&state, &stack, &readings, &moment, request.with_deployment)?;
        (state, preview)
    } else {
        let order = RestoreOrder {
            version: project.version,
            source: point
                .cloned()
                .map_or(RestoreSource::Undo, RestoreSource::Kept),
        };
        let point = restore_of(&caller, stack.clone(), order.clone()).point(&project);
        let point = point.cloned().unwrap_or_default();
        if request.with_deployment && point.deployment.is_none() {
            return Err(ApiError::bad_request(
                "replaced data has a deployment only if a restore has changed that too: leave out \
                 --with-deployment",
            ));
        }
        let preview = preview_point(&state, &project, &point, order);
        (state, preview)
    };
    let restore = restore_of(&caller, stack, preview.order.clone());
    preview.notices.extend(restore.dry_run(&state, now())?);
    Ok(Json(preview))
}

fn preview_backup(
    state: &Store,
    stack: &str,
    readings: &Readings,
    moment: &Moment,
    with_deployment: bool,
) -> Result<StackRestorePreview, ApiError> {
    let choice = data::choose(
        state,
        stack,
        &readings.repositories,
        moment,
        with_deployment,
    )
    .map_err(|why| ApiError::bad_request(format!("cannot restore project {stack}: {why}")))?;
    let volumes = choice
        .snapshots
        .iter()
        .map(|(name, (_, snapshot))| RestoredVolume {
            name: name.clone(),
            snapshot: Some(snapshot.id.clone()),
            time: rfc3339(snapshot.time),
            deployment: snapshot.deployment().map(saved_deployment),
        });
    Ok(StackRestorePreview {
        volumes: volumes.collect(),
        deployment: choice.deployment,
        order: RestoreOrder {
            version: current_stack(state, stack).version,
            source: choice.source(),
        },
        notices: choice.notices,
    })
}

fn preview_point(
    state: &Store,
    stack: &Stack,
    point: &RestorePoint,
    order: RestoreOrder,
) -> StackRestorePreview {
    let deployment = replaced_deployment(point);
    // The dry run says why there are none.
    let snapshots = data::snapshots_of_point(state, stack, point).unwrap_or_default();
    let volumes = point.copies.iter().filter_map(|(name, copy)| {
        let (copy, target) = (copy.as_ref()?, stack.record.successor(name, &stack.name));
        let time = match &copy.archived {
            Some(archived) => archived.time,
            None => state.volume(name)?.kept_copy(&copy.id)?.since,
        };
        Some(RestoredVolume {
            name: target.clone(),
            snapshot: snapshots.get(target).map(|it| it.id.clone()),
            time: rfc3339(time),
            deployment: deployment.clone(),
        })
    });
    StackRestorePreview {
        volumes: volumes.collect(),
        deployment: deployment.map(|it| it.number),
        notices: Vec::new(),
        order,
    }
}

fn restore_of(caller: &Caller, stack: String, order: RestoreOrder) -> ProjectRestore {
    ProjectRestore {
        stack,
        order,
        actor: caller.actor().clone(),
        user: caller.identity().name.clone(),
    }
}

/// Responds with 409 if the project has changed since the preview.
async fn restore(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    JsonBody(body): JsonBody,
) -> Result<Json<PlanAccepted>, ApiError> {
    let order: RestoreOrder = parse(body)?;
    match &order.source {
        RestoreSource::Undo => caller.change().action = Some("stack.undo-restore"),
        RestoreSource::Kept(_) => {}
        RestoreSource::Backup { deployment, .. } => {
            caller.change().fields = Vec::from_iter(deployment.map(|_| "Deployment".to_owned()));
        }
    }
    let command = StackCommand::Restore(Box::new(restore_of(&caller, stack, order)));
    let id = caller.run(&api.manager()?, Command::Stack(command)).await?;
    Ok(Json(PlanAccepted {
        id: id.unwrap_or_default(),
        warnings: Vec::new(),
    }))
}
