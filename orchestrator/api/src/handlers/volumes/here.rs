//! The volumes of this node, as managers and the engine's clients ask for them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{Request, StatusCode};
use orch_core::objects::disk::{DiskCopy, DiskVolume};
use orch_core::objects::options::files::FilesMode;
use orchd_node::engine::EngineVolume;
use orchd_node::volumes::{Layout, Volumes, disk_usage};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::snapshots;
use crate::context::Api;
use crate::engine::proxy;
use crate::error::ApiError;
use crate::wire::extract::{Params, Path};

/// `GET` and `DELETE` with `name=NAME`. Only managers can call it.
pub(super) const PATH: &str = crate::peers::bulk::evidence::NODE_VOLUMES_PATH;
/// Time for adding up the files of all copies. Sizes that take longer stay unknown.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);

/// `GET` with `names=A,B`: a [`Removability`] for each of these that the node has.
pub(super) const REMOVABILITY_PATH: &str = "/orch/volume-removability";
/// How long that waits for tasks that are being stopped.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// What a manager must know before it removes a node's volume.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Removability {
    /// Why the removal would fail.
    pub obstacle: Option<String>,
    /// Whether no cluster has tracked it, and it is more than a project's unchanged files.
    pub is_unmarked: bool,
}

/// A copy on this node.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Found {
    pub name: String,
    /// Empty if it has none.
    pub id: String,
    pub path: String,
    pub size: Option<u64>,
    pub copy: Option<DiskCopy>,
}

pub fn node_routes() -> Router<Api> {
    Router::new()
        .route(PATH, get(list).delete(remove))
        .route(REMOVABILITY_PATH, get(removability))
        .route(snapshots::NODE_PATH, post(snapshots::list_here))
        .route(
            super::inherited::NODE_PATH,
            post(super::inherited::forget_here),
        )
}

async fn list(State(api): State<Api>, params: Params) -> Result<Json<Vec<Found>>, ApiError> {
    let mut volumes = api.engine().volumes().await.map_err(io::Error::other)?;
    volumes.retain(|volume| match params.text("name") {
        "" => !volume.is_anonymous() && volume.files_mode() != Some(FilesMode::ReadOnly),
        name => volume.name == name,
    });
    let deadline = (!params.flag("unmeasured")).then(|| Instant::now() + MEASURE_TIMEOUT);
    let measuring = move || volumes.iter().flat_map(|of| copies(of, deadline)).collect();
    Ok(Json(
        tokio::task::spawn_blocking(measuring)
            .await
            .map_err(io::Error::other)?,
    ))
}

/// Sizes are measured until the `deadline`, and not at all without one.
fn copies(volume: &EngineVolume, deadline: Option<Instant>) -> Vec<Found> {
    let Some(layout) = Layout::of(volume) else {
        return Vec::new();
    };
    let disk = layout.inventory().ok().flatten().unwrap_or_default();
    let deadline = deadline.filter(|_| !volume.has_options);
    let found = layout.directories().into_iter().map(|(id, path)| Found {
        name: volume.name.clone(),
        copy: id.as_ref().and_then(|id| disk.copy(id)).cloned(),
        id: id.map(String::from).unwrap_or_default(),
        size: deadline.and_then(|deadline| disk_usage(&path, Some(deadline))),
        path: path.display().to_string(),
    });
    found.collect()
}

/// Returns whether there was such a volume. The engine deletes the copies beside its data too.
async fn remove(State(api): State<Api>, params: Params) -> Result<Json<bool>, ApiError> {
    let (engine, name) = (api.engine(), params.text("name"));
    let found = engine.volume(name).await.map_err(io::Error::other)?;
    let is_local = found.is_some_and(|volume| volume.is_local);
    if is_local {
        let results = remove_here(&api, [name.to_owned()].into()).await?;
        for result in results.into_values() {
            result.map_err(io::Error::other)?;
        }
    }
    Ok(Json(is_local))
}

/// Removes volumes of this node, and returns each one's result.
pub async fn remove_here(
    api: &Api,
    names: BTreeSet<String>,
) -> Result<BTreeMap<String, anyhow::Result<()>>, ApiError> {
    let results = own_volumes(api).await?.remove(names).await;
    results.map_err(|error| ApiError::unavailable(format!("{error:#}")))
}

/// A node answers its managers a moment before its agent runs.
async fn own_volumes(api: &Api) -> Result<Volumes, ApiError> {
    const START_TIMEOUT: Duration = Duration::from_secs(30);
    const POLL: Duration = Duration::from_millis(100);
    let began = Instant::now();
    while api.daemon.volumes().is_none() && began.elapsed() < START_TIMEOUT {
        tokio::time::sleep(POLL).await;
    }
    let volumes = api.daemon.volumes();
    volumes.ok_or_else(|| ApiError::unavailable("its orchd is still starting"))
}

async fn removability(
    State(api): State<Api>,
    params: Params,
) -> Result<Json<BTreeMap<String, Removability>>, ApiError> {
    let names = BTreeSet::from_iter(params.text("names").split(','));
    let mut listed = api.engine().volumes().await.map_err(io::Error::other)?;
    listed.retain(|volume| volume.is_local && names.contains(volume.name.as_str()));
    let (deadline, mut all) = (Instant::now() + STOP_TIMEOUT, BTreeMap::new());
    for volume in listed {
        let obstacle = own_volumes(&api)
            .await?
            .obstacle_to_removal(&volume.name, deadline.into())
            .await;
        let is_unmarked = matches!(inventory(&volume).await, Ok(None));
        let found = Removability {
            obstacle: obstacle.map_err(io::Error::other)?,
            is_unmarked: is_unmarked && !volume.is_unchanged().await,
        };
        all.insert(volume.name, found);
    }
    Ok(Json(all))
}

/// The copies in a volume. `None` if no cluster has tracked it.
pub async fn inventory(volume: &EngineVolume) -> io::Result<Option<DiskVolume>> {
    let Some(layout) = Layout::of(volume) else {
        return Ok(None);
    };
    tokio::task::spawn_blocking(move || layout.inventory()).await?
}

pub(super) fn node_path(name: &str) -> String {
    format!(
        "{PATH}?name={}",
        utf8_percent_encode(name, NON_ALPHANUMERIC)
    )
}

pub(super) fn not_found(name: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("volume {name} not found"))
}

/// `DELETE /volumes/{name}`. A tracked volume goes only when the leader has agreed.
pub async fn remove_for_docker(
    State(api): State<Api>,
    Path(name): Path,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let Some(volumes) = api.daemon.volumes() else {
        return proxy::forward(&api.upstream, request).await;
    };
    if !volumes.guarded().await?.contains(&name) {
        return proxy::forward(&api.upstream, request).await;
    }
    let failed = |error| ApiError::unavailable(format!("cannot remove volume {name}: {error:#}"));
    if let Some(reason) = volumes.request_removal(&name).await.map_err(failed)? {
        let message = format!("remove {name}: volume is in use - {reason}");
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    for result in remove_here(&api, [name.clone()].into())
        .await?
        .into_values()
    {
        result.map_err(failed)?;
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}
