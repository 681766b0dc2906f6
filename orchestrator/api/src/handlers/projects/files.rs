//! The archives of a project's directories, and what a new version would meet in their volumes.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use http::{Method, StatusCode};
use orch_content::manifest::{Comparison, Manifest, path_of};
use orch_content::{Digest, pipe};
use orch_core::control::stack::Submission;
use orch_core::objects::options::files::FilesMode;
use orchd_cluster::rpc::control::Control;
use orchd_node::artifacts::BLOBS_PATH;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::call;
use crate::wire::extract::{Params, Path};

/// A node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/volume-comparison";
/// Enough for the most files that an archive may have.
const MAX_MANIFEST_BYTES: usize = 64 << 20;
const HOLDER_TIMEOUT: Duration = Duration::from_secs(10);
/// A node may have to read all the files.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(60);

/// `GET /orch/files/{digest}`: an archive.
pub async fn archive(
    State(api): State<Api>,
    caller: Caller,
    Path(digest): Path,
) -> Result<Body, ApiError> {
    let (manager, digest) = (api.manager()?, digest.parse()?);
    let state = manager.state();
    let artifact = state.artifact(&digest);
    if !artifact.is_some_and(|found| caller.actor().owns_artifact(&state, found)) {
        return Err(no_such_archive(&digest));
    }
    open(&manager, &digest).await
}

/// `GET /orch/files/{digest}/manifest`: the list of its files.
pub async fn manifest(
    api: State<Api>,
    caller: Caller,
    digest: Path,
) -> Result<Json<Manifest>, ApiError> {
    manifest_of(archive(api, caller, digest).await?)
        .await
        .map(Json)
}

/// `POST /orch/stacks/{name}/comparison?volume=NAME`: what the posted manifest would meet there.
/// With `since=SECONDS`, also what tasks have written since then.
pub async fn compare(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    params: Params,
    body: Body,
) -> Result<Json<Comparison>, ApiError> {
    let (manager, volume) = (api.manager()?, params.text("volume"));
    if volume.is_empty() {
        return Err(ApiError::bad_request(
            "name the volume to compare in the parameter \"volume\"",
        ));
    }
    caller
        .actor()
        .authorize_volume(&manager.state(), &stack, volume)?;
    params.moment("since")?;
    let (manifest, since) = (posted(body).await?, params.text("since"));
    Ok(Json(ask_nodes(&manager, volume, &manifest, since).await?))
}

/// Responds to `POST` at [`NODE_PATH`].
pub async fn compare_here(
    State(api): State<Api>,
    params: Params,
    body: Body,
) -> Result<Json<Comparison>, ApiError> {
    let (manifest, since) = (posted(body).await?, params.moment("since")?);
    let volume = api.engine().volume(params.text("volume")).await;
    let Some(volume) = volume.map_err(io::Error::other)? else {
        return Ok(Json(Comparison::default()));
    };
    let comparing = spawn_blocking(move || {
        let written = since.map(|time| volume.directory.written_since(time));
        io::Result::Ok(Comparison {
            written: written.transpose()?.unwrap_or_default(),
            ..volume.directory.compare(&manifest)?
        })
    });
    Ok(Json(comparing.await.map_err(io::Error::other)??))
}

/// Fails if a rollback would restore a file that a task has changed since.
pub async fn check_rollback(manager: &Control, submission: &Submission) -> Result<(), ApiError> {
    let (state, mut restored) = (manager.state(), BTreeSet::new());
    for (name, planned) in &submission.services {
        let today = state.service_by_name(name);
        for mount in &planned.spec.task.container.mounts {
            let is_today = today.is_some_and(|it| it.spec.task.container.mounts.contains(mount));
            if let Some((volume, files)) = mount.local_volume().zip(mount.files())
                && files.mode == FilesMode::Auto
                && !is_today
            {
                restored.insert((volume, files.archive));
            }
        }
    }
    for (volume, archive) in restored {
        let manifest = manifest_of(open(manager, &archive).await?).await?;
        let found = ask_nodes(manager, volume, &manifest, "").await?;
        if let Some(key) = found.conflicts.first() {
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                format!(
                    "cannot roll back: a task has changed {} in the volume {volume}, and that \
                     deployment has another version of it. Deploy the earlier commit instead, \
                     which prints the line that settles this",
                    path_of(key).display()
                ),
            ));
        }
    }
    Ok(())
}

fn no_such_archive(digest: &Digest) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("no such archive: {digest}"))
}

/// The bytes of an archive, from the first holder that responds.
async fn open(manager: &Control, digest: &Digest) -> Result<Body, ApiError> {
    let state = manager.state();
    let artifact = state.artifact(digest).filter(|it| it.platform.is_none());
    let artifact = artifact.ok_or_else(|| no_such_archive(digest))?;
    let path = format!("{BLOBS_PATH}/{digest}?offset=0");
    for node in artifact.holders.keys() {
        let asking = timeout(
            HOLDER_TIMEOUT,
            call::send(manager, node, Method::GET, &path),
        );
        if state.node(node).is_some_and(|node| node.may_serve())
            && let Ok(Ok(body)) = asking.await
        {
            return Ok(body);
        }
    }
    Err(ApiError::unavailable(format!(
        "no node with the archive {digest} responds"
    )))
}

async fn manifest_of(archive: Body) -> Result<Manifest, ApiError> {
    Ok(pipe::consume(archive.into_data_stream(), |bytes| Manifest::read(bytes)).await?)
}

async fn posted(body: Body) -> Result<Manifest, ApiError> {
    let invalid = |error: String| ApiError::bad_request(format!("invalid manifest: {error}"));
    let bytes = to_bytes(body, MAX_MANIFEST_BYTES).await;
    serde_json::from_slice(&bytes.map_err(|error| invalid(error.to_string()))?)
        .map_err(|error| invalid(error.to_string()))
}

/// Asks the nodes that are up, and whose copy of the volume the next task may get.
async fn ask_nodes(
    manager: &Control,
    volume: &str,
    manifest: &Manifest,
    since: &str,
) -> Result<Comparison, ApiError> {
    let state = manager.state();
    let owner = state.volume_by_name(volume).and_then(|it| it.owner());
    // A node reports a new volume only after some seconds.
    let users = state.tasks_mounting(volume);
    let users = BTreeSet::from_iter(users.filter_map(|task| task.node.as_ref()));
    let nodes = Vec::from_iter(state.nodes().filter(|node| match owner {
        Some(owner) => node.id == *owner,
        None => node.has_volume(volume) || users.contains(&node.id),
    }));
    let [name, since] = [volume, since].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
    let path = format!("{NODE_PATH}?volume={name}&since={since}");
    let mut all = Comparison::default();
    for node in nodes {
        if !node.may_serve() {
            continue;
        }
        let asking = call::post::<Comparison>(manager, &node.id, &path, manifest);
        let response = timeout(COMPARE_TIMEOUT, asking).await;
        let own = response.unwrap_or_else(|_| Err(ApiError::unavailable("it does not respond")));
        let own = own.map_err(|error| {
            ApiError::unavailable(format!(
                "node {} cannot compare the files in the volume {volume}: {error}. Check that it \
                 runs, and has this release of orchd",
                node.name()
            ))
        })?;
        all.conflicts.extend(own.conflicts);
        all.doubtful.extend(own.doubtful);
        all.unsent.extend(own.unsent);
        all.pending.extend(own.pending);
        all.unsent_data.extend(own.unsent_data);
        all.written.extend(own.written);
    }
    Ok(all)
}
