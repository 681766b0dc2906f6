//! `/orch/volume-snapshots/prune`: deletes snapshots that other writers have left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use orch_api_types::orch;
use orch_core::objects::Repository;
use orch_core::volumes::snapshots::VolumeSnapshot;
use orch_core::volumes::volume_lifecycle::defaults::{Contents, find_writer};
use orch_core::volumes::volume_lifecycle::inherited::{Selection, removable};
use orch_core::volumes::volume_lifecycle::read_repository;
use orchd_node::restic::{Restic, UnusedData};
use serde::{Deserialize, Serialize};

use super::snapshots::{Readings, read_all};
use crate::context::Api;
use crate::convert::snapshots::row;
use crate::error::ApiError;
use crate::peers::call;
use crate::wire::extract::{JsonBody, Params};

/// `POST` with a [`Deletion`]. Only managers can call it.
pub(super) const NODE_PATH: &str = "/orch/node-snapshots/forget";
/// How long the deletion waits for running backups.
const LOCK_TIMEOUT: Duration = Duration::from_secs(120);

/// Snapshots, and the variables of their repository.
#[derive(Serialize, Deserialize)]
pub(super) struct Deletion {
    variables: BTreeMap<String, String>,
    ids: Vec<String>,
}

/// `POST /orch/volume-snapshots/prune?name=&repository=&writer=&dry-run=`. Returns the snapshots
/// that it has deleted, or would delete. It deletes only those that the body lists.
pub(super) async fn prune(
    State(api): State<Api>,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<Json<orch::VolumeSnapshots>, ApiError> {
    let given = |key| Some(params.text(key)).filter(|text| !text.is_empty());
    let (manager, is_dry_run) = (api.manager()?, params.truth("dry-run")?);
    let mut request = match is_dry_run {
        true => orch::PruneVolumeSnapshots::default(),
        false => serde_json::from_value(body)
            .map_err(|error| ApiError::bad_request(format!("invalid JSON: {error}")))?,
    };
    let mut readings = read_all(&api, &manager, given("name"), given("repository")).await;
    if let Some((_, error)) = readings.errors.pop_first() {
        return Err(ApiError::unavailable(error));
    }
    let mut locations = BTreeSet::new();
    readings
        .repositories
        .retain(|contents| locations.insert(contents.location));
    let writer = given("writer").map(|prefix| find_writer(&readings.repositories, prefix));
    let writer = writer.transpose().map_err(ApiError::bad_request)?;
    let (state, mut plans) = (manager.state(), Vec::new());
    let refuse = |why| ApiError::bad_request(format!("cannot delete these snapshots: {why}"));
    for contents in &readings.repositories {
        let ids = request
            .snapshots
            .remove(&contents.secret)
            .unwrap_or_default();
        let selection = Selection {
            volume: given("name"),
            writer: writer.clone(),
            confirmed: (!is_dry_run).then_some(&ids),
        };
        let doomed = removable(&state, &contents.catalog, &selection).map_err(refuse)?;
        plans.push((contents, doomed));
    }
    let mut deleted = orch::VolumeSnapshots::default();
    for (contents, doomed) in plans {
        if !is_dry_run && let Err(error) = forget(&api, &readings, contents, &doomed).await {
            deleted.errors.push(error.to_string());
            continue;
        }
        let rows = doomed
            .iter()
            .map(|snapshot| row(&state, contents, snapshot));
        deleted.snapshots.extend(rows);
    }
    Ok(Json(deleted))
}

/// Deletes snapshots, on the node that has read their repository.
pub(super) async fn forget(
    api: &Api,
    readings: &Readings,
    contents: &Contents,
    doomed: &[&VolumeSnapshot],
) -> Result<(), ApiError> {
    if doomed.is_empty() {
        return Ok(());
    }
    let (manager, secret) = (api.manager()?, &contents.secret);
    let repository = read_repository(&manager.state(), secret).map_err(ApiError::bad_request)?;
    let deletion = Deletion {
        variables: repository.variables().clone(),
        ids: contents.catalog.with_receipts(doomed),
    };
    let result = match readings.readers.get(secret) {
        Some(node) => call::post(&manager, node, NODE_PATH, &deletion).await,
        None => forget_here(State(api.clone()), Json(deletion))
            .await
            .map(drop),
    };
    result.map_err(|error| {
        ApiError::unavailable(format!(
            "cannot delete all snapshots in the repository of secret {secret}: {error}"
        ))
    })
}

/// Responds at [`NODE_PATH`].
pub(super) async fn forget_here(
    State(api): State<Api>,
    Json(deletion): Json<Deletion>,
) -> Result<Json<()>, ApiError> {
    let repository =
        Repository::from_variables(deletion.variables).map_err(ApiError::bad_request)?;
    let options = Arc::new(api.daemon.options().clone());
    let failed = |error: anyhow::Error| ApiError::unavailable(format!("{error:#}"));
    let restic = Restic::new(&options, repository).await.map_err(failed)?;
    let forgetting = restic.forget(&deletion.ids, UnusedData::Prune, LOCK_TIMEOUT);
    forgetting.await.map(Json).map_err(failed)
}
