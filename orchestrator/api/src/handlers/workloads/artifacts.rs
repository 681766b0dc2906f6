//! Pushed images and files: `/orch/blobs`, `/orch/images`, `/orch/files` and `/orch/artifacts`.
//!
//! A client uploads the blobs that this manager lacks, and then records the artifact.

use std::io;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use orch_api_types::orch::{self, ArtifactCopy, Pushed};
use orch_content::{Digest, image, pipe};
use orch_core::control::{self, Command, Upload};
use orch_core::objects::Artifact;
use orch_core::objects::artifact::{CopyState, Platform};
use orch_core::store::State as Store;
use tokio::task::spawn_blocking;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::peers::bulk::source;
use crate::wire::extract::{JsonBody, Params, Path};

/// `POST /orch/blobs/missing`: those of the posted digests that this manager lacks.
pub async fn missing(
    State(api): State<Api>,
    JsonBody(body): JsonBody,
) -> Result<Json<Vec<Digest>>, ApiError> {
    api.manager()?;
    let digests = serde_json::from_value::<Vec<Digest>>(body["Digests"].clone());
    let mut digests =
        digests.map_err(|error| ApiError::bad_request(format!("invalid Digests: {error}")))?;
    let store = api.store();
    let checking = spawn_blocking(move || {
        digests.retain(|digest| store.retain(digest).is_none());
        digests
    });
    Ok(Json(checking.await.map_err(io::Error::other)?))
}

/// `PUT /orch/blobs/{digest}`.
pub async fn upload(
    State(api): State<Api>,
    Path(digest): Path,
    body: Body,
) -> Result<(), ApiError> {
    api.manager()?;
    let (digest, store): (Digest, _) = (digest.parse()?, api.store());
    let storing = pipe::consume(body.into_data_stream(), move |content| {
        let blob = store.add(content)?;
        if blob.digest != digest {
            store.release(&blob.digest);
            let message = format!(
                "received {} instead of {digest}: did a file change during the upload?",
                blob.digest
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Ok(())
    });
    Ok(storing.await?)
}

/// `POST /orch/images?name=NAME`, with `id=DIGEST` for an uploaded image, or `from=IMAGE` for one
/// of this manager's engine, optionally with `platform`. An image without a name stays for as long
/// as a service needs it.
pub async fn push(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
) -> Result<Json<Pushed>, ApiError> {
    let (member, manager) = api.managing_member()?;
    let name = Some(params.text("name")).filter(|name| !name.is_empty());
    let name = name.map(control::pushed_name).transpose()?;
    let id = match params.text("from") {
        "" => params.text("id").parse()?,
        image => {
            caller.check_engine("from", "an image of this manager's engine")?;
            let platform = Some(params.text("platform")).filter(|text| !text.is_empty());
            let platform: Option<image::Platform> = platform
                .map(str::parse)
                .transpose()
                .map_err(ApiError::bad_request)?;
            source::export_image(&api, image, platform.as_ref()).await?[0].digest
        }
    };
    let store = api.store();
    let reading = spawn_blocking(move || {
        io::Result::Ok((
            image::Config::read(&store, &id)?,
            image::blobs(&store, &id)?,
        ))
    });
    let (config, blobs) = reading.await.map_err(io::Error::other)??;
    let volumes = config.volumes();
    let platform = Platform {
        os: config.os,
        architecture: config.architecture,
    };
    let warnings = name
        .iter()
        .flat_map(|name| control::push_warnings(&manager.state(), name, &platform));
    let warnings = warnings.collect();
    let upload = Upload {
        node: member.node_id,
        blobs,
        platform: Some(platform),
        volumes,
        name,
        stack: owner(&params),
    };
    caller.run(&manager, Command::PutArtifact(upload)).await?;
    Ok(Json(Pushed { id, warnings }))
}

/// `POST /orch/files/{digest}`: records an uploaded tar archive, for mounts with `orch.files`.
pub async fn push_files(
    State(api): State<Api>,
    caller: Caller,
    Path(digest): Path,
    params: Params,
) -> Result<(), ApiError> {
    let (member, manager) = api.managing_member()?;
    let (digest, store): (Digest, _) = (digest.parse()?, api.store());
    let blob = spawn_blocking(move || store.retain(&digest))
        .await
        .map_err(io::Error::other)?;
    let blob = blob.ok_or_else(|| {
        ApiError::bad_request(format!("{digest} was not uploaded to this manager"))
    })?;
    let upload = Upload {
        node: member.node_id,
        blobs: vec![blob],
        platform: None,
        volumes: Vec::new(),
        name: None,
        stack: owner(&params),
    };
    caller.run(&manager, Command::PutArtifact(upload)).await?;
    Ok(())
}

/// The project that a push with `stack=NAME` belongs to.
fn owner(params: &Params) -> Option<String> {
    Some(params.text("stack").to_owned()).filter(|stack| !stack.is_empty())
}

/// `DELETE /orch/images?name=NAME`.
pub async fn remove(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
) -> Result<(), ApiError> {
    let remove = Command::RemoveImage(params.text("name").to_owned());
    caller.run(&api.manager()?, remove).await?;
    Ok(())
}

/// `GET /orch/artifacts`.
pub async fn list(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<Vec<orch::Artifact>>, ApiError> {
    let state = api.manager()?.state();
    Ok(Json(
        state
            .artifacts()
            .filter(|artifact| caller.actor().owns_artifact(&state, artifact))
            .map(|artifact| render(&state, artifact))
            .collect(),
    ))
}

fn render(state: &Store, artifact: &Artifact) -> orch::Artifact {
    let copies = artifact.holders.iter().filter_map(|(node, copy)| {
        let node = state.node(node)?;
        let (state, error) = match copy {
            _ if !node.may_serve() => (orch::CopyState::Down, ""),
            CopyState::Stored => (orch::CopyState::Stored, ""),
            CopyState::Pending => (orch::CopyState::Pending, ""),
            CopyState::Failed(error) => (orch::CopyState::Failed, error.as_str()),
        };
        Some(ArtifactCopy {
            node: node.name().to_owned(),
            state,
            error: error.to_owned(),
        })
    });
    let mut copies: Vec<ArtifactCopy> = copies.collect();
    copies.sort_by(|a, b| a.node.cmp(&b.node));
    let loaded = artifact
        .loaded
        .iter()
        .filter_map(|node| Some(state.node(node)?.name().to_owned()));
    let mut loaded: Vec<String> = loaded.collect();
    loaded.sort();
    let platform = artifact
        .platform
        .iter()
        .map(|of| format!("{}/{}", of.os, of.architecture));
    orch::Artifact {
        id: artifact.id,
        names: artifact.names.iter().cloned().collect(),
        platform: platform.collect(),
        volumes: artifact.volumes.clone(),
        size: artifact.blobs.iter().map(|blob| blob.size).sum(),
        created_at: rfc3339(artifact.meta.created_at),
        copies,
        loaded,
    }
}
