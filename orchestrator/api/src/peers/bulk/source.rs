//! A node's responses to managers that relay its blobs and images.

use std::io::{self, SeekFrom};

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use orch_content::image::Platform;
use orch_content::{Blob, Digest};
use orch_core::objects::ImageRef;
use orchd_node::artifacts::{self, BLOBS_PATH};
use orchd_node::volumes::OPERATIONS_PATH;
use tokio::io::AsyncSeekExt as _;
use tokio_util::io::ReaderStream;

use crate::context::Api;
use crate::error::ApiError;
use crate::wire::extract::{Params, Path};

/// `POST PATH?image=REFERENCE`: copies an image from the engine into the store.
pub const EXPORT_PATH: &str = "/orch/exports";
const CHUNK: usize = 256 << 10;

pub fn routes() -> Router<Api> {
    Router::new()
        .route(&format!("{BLOBS_PATH}/{{digest}}"), get(blob))
        .route(EXPORT_PATH, post(export))
        .route(
            &format!("{OPERATIONS_PATH}/{{id}}"),
            post(super::stream::serve),
        )
}

async fn blob(
    State(api): State<Api>,
    Path(digest): Path,
    params: Params,
) -> Result<Body, ApiError> {
    Ok(read(
        &api,
        &digest.parse()?,
        offset(&params)?,
        params.flag("verify"),
    )
    .await?)
}

/// The parameter `offset`.
pub fn offset(params: &Params) -> Result<u64, ApiError> {
    let offset = params.text("offset").parse();
    offset.map_err(|_| ApiError::bad_request("offset must be a number of bytes"))
}

/// A blob of this node, from an offset on. A receiver that has got wrong content asks to `verify`
/// it first. A corrupt blob is removed then, and the node fetches it again like a lost one.
pub async fn read(api: &Api, digest: &Digest, offset: u64, verify: bool) -> io::Result<Body> {
    let (store, id) = (api.store(), *digest);
    if verify && tokio::task::spawn_blocking(move || store.remove_if_corrupt(&id)).await?? {
        tracing::warn!(%digest, "removed a corrupt blob");
    }
    let mut file = tokio::fs::File::open(api.store().path(digest)).await?;
    file.seek(SeekFrom::Start(offset)).await?;
    Ok(Body::from_stream(ReaderStream::with_capacity(file, CHUNK)))
}

async fn export(State(api): State<Api>, params: Params) -> Result<Json<Vec<Blob>>, ApiError> {
    let image = params.text("image");
    if ImageRef::parse(image).digest.is_none() && api.manager().is_err() {
        return Err(ApiError::forbidden(
            "a worker exports images only by digest",
        ));
    }
    export_image(&api, image, None).await.map(Json)
}

/// Copies an image from this node's engine into its store, and returns its blobs.
pub async fn export_image(
    api: &Api,
    image: &str,
    platform: Option<&Platform>,
) -> Result<Vec<Blob>, ApiError> {
    let engine = api.engine();
    let id = artifacts::local_reference(&engine, image)
        .await
        .map_err(io::Error::other)?;
    let id =
        id.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, format!("No such image: {image}")))?;
    Ok(engine.export_image(&id, platform, &api.store()).await?)
}
