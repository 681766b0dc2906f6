//! `/orch/swarm/backup-schedule`: the cluster's backups to a restic repository.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use orch_api_types::orch;
use orch_core::cluster::cluster_backup;
use orch_core::control::{BackupCommand, Command};
use orch_core::objects::Content;
use orch_core::objects::backup_schedule::{BackupSettings, SavedCluster};
use orch_core::objects::options::volumes::parse_retention;
use orch_core::store::State as Store;
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::Control;
use tokio::time::timeout;

use crate::access::caller::Caller;
use crate::cluster_backup::catalog::Catalog;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::wire::extract::JsonBody;

/// How long a client waits for a backup while the cluster has no leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between two checks that it has one.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub fn routes() -> Router<Api> {
    Router::new()
        .route(
            "/orch/swarm/backup-schedule",
            get(inspect).post(set).delete(remove),
        )
        .route("/orch/swarm/backup-schedule/run", post(run))
        .route("/orch/swarm/backup-schedule/snapshots", get(snapshots))
        .route("/orch/swarm/backup-schedule/prune", post(prune))
}

async fn snapshots(
    State(api): State<Api>,
) -> Result<Json<Vec<orch::ListedSwarmSnapshot>>, ApiError> {
    Ok(Json(Catalog::read(&api).await?.render()))
}

async fn prune(State(api): State<Api>, JsonBody(body): JsonBody) -> Result<(), ApiError> {
    let request: orch::PruneSwarmSnapshots = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid JSON: {error}")))?;
    Catalog::read(&api).await?.remove(&request.snapshots).await
}

async fn inspect(State(api): State<Api>) -> Result<Json<orch::BackupSchedule>, ApiError> {
    Ok(Json(render(&api.manager()?.state())))
}

async fn set(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<Json<orch::BackupSchedule>, ApiError> {
    let manager = api.manager()?;
    let spec: orch::BackupScheduleSpec = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid backup schedule: {error}")))?;
    let keep = match spec.keep.as_str() {
        "" => BTreeMap::new(),
        rules => parse_retention(rules).map_err(|expected| {
            ApiError::bad_request(format!("invalid retention {rules:?}: expected {expected}"))
        })?,
    };
    let settings = BackupSettings {
        repository: decode_repository(&spec.repository)?,
        schedule: spec.schedule,
        keep,
    };
    back_up(&manager, &caller, BackupCommand::Set(settings)).await
}

async fn run(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<orch::BackupSchedule>, ApiError> {
    back_up(&api.manager()?, &caller, BackupCommand::Run).await
}

async fn remove(State(api): State<Api>, caller: Caller) -> Result<(), ApiError> {
    let command = Command::Backup(BackupCommand::Remove);
    caller.run(&api.manager()?, command).await.map(drop)
}

/// Runs a command that begins a backup, and waits until the leader has ended it.
async fn back_up(
    manager: &Control,
    caller: &Caller,
    command: BackupCommand,
) -> Result<Json<orch::BackupSchedule>, ApiError> {
    let id = caller.run(manager, Command::Backup(command)).await?;
    let (id, mut states) = (id.unwrap_or_default(), manager.manager().watch());
    loop {
        let state = timeout(LEADER_TIMEOUT, manager.manager().current()).await;
        let state = state.map_err(|_| {
            ApiError::unavailable("the swarm has lost its leader: the next one takes the backup")
        })??;
        let record = cluster_backup::record(&state);
        let outcome = record.and_then(|record| record.outcome.as_ref());
        if let Some(outcome) = outcome.filter(|outcome| outcome.id.as_str() == id) {
            return match &outcome.error {
                Some(error) => Err(ApiError::new(StatusCode::BAD_GATEWAY, error)),
                None => Ok(Json(render(&state))),
            };
        }
        if cluster_backup::job(&state).is_none_or(|job| job.id.as_str() != id) {
            let message = "another command has canceled this backup";
            return Err(ApiError::new(StatusCode::CONFLICT, message));
        }
        let has_changed = |next: &Store| cluster_backup::record(next) != record;
        drop(timeout(CHECK_INTERVAL, states.wait_for(has_changed)).await);
    }
}

/// The file with restic's environment, from base64.
pub fn decode_repository(text: &str) -> Result<Content, ApiError> {
    let file = STANDARD.decode(text).map(Content);
    file.map_err(|_| ApiError::bad_request("Repository is not base64"))
}

fn render(state: &Store) -> orch::BackupSchedule {
    let Some(record) = cluster_backup::record(state) else {
        return orch::BackupSchedule::default();
    };
    let (settings, last) = (record.settings.as_ref(), record.last.as_ref());
    let retention_error = last.and_then(|saved| saved.retention_error.clone());
    orch::BackupSchedule {
        schedule: settings.map(|set| set.schedule.clone()).unwrap_or_default(),
        keep: settings.map(|set| set.keep.clone()).unwrap_or_default(),
        next_at: record.next_at.map(rfc3339),
        running_since: (record.attempt.as_ref()).map(|attempt| rfc3339(attempt.began_at)),
        last: last.map(render_snapshot),
        problem: cluster_backup::problem(state, now())
            .unwrap_or_default()
            .to_owned(),
        error: record.error.clone().unwrap_or_default(),
        retention_error: retention_error.unwrap_or_default(),
    }
}

pub fn render_snapshot(saved: &SavedCluster) -> orch::SwarmSnapshot {
    orch::SwarmSnapshot {
        id: saved.snapshot.clone(),
        taken_at: rfc3339(saved.taken_at),
        missing: saved.missing.iter().cloned().collect(),
    }
}
