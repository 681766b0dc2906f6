//! The volumes of this node, as managers and the engine's clients ask for them.

use std::io;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{Request, StatusCode};
use orch_core::objects::disk::DiskCopy;
use orch_core::objects::options::files::FilesMode;
use orchd_node::engine::EngineVolume;
use orchd_node::volumes::{Layout, disk_usage};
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

/// A copy on this node.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Found {
    pub name: String,
    /// Empty if it has none.
    pub id: String,
    pub path: String,
    pub size: Option<u64>,
    #[serde(default)]
    pub copy: Option<DiskCopy>,
}

pub fn node_routes() -> Router<Api> {
    Router::new()
        .route(PATH, get(list).delete(remove))
        .route(snapshots::NODE_PATH, post(snapshots::list_here))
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
        engine.remove_volume(name).await.map_err(io::Error::other)?;
        if let Some(volumes) = api.daemon.volumes() {
            volumes.flush_report().await;
        }
    }
    Ok(Json(is_local))
}

/// `DELETE /volumes/{name}`: the engine would delete a tracked volume's only data, or old copies.
pub async fn refuse_removal(
    State(api): State<Api>,
    Path(name): Path,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    if let Some(volumes) = api.daemon.volumes()
        && volumes.guarded().await?.contains(&name)
    {
        let message = format!(
            "volume {name} is tracked by the cluster: remove it with \"orchctl volume rm {name}\""
        );
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    proxy::forward(&api.upstream, request).await
}
