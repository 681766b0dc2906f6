//! The engine's images as archives: `docker save` and `docker load`.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bollard::query_parameters::{ImportImageOptions, ListImagesOptions, RemoveImageOptions};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http_body_util::BodyExt as _;
use orch_content::{Blob, Digest, Store, image, isolation, pipe};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::containerd::{self, Containerd};
use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError};

/// The classic store copies a whole image before it responds to either call.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(3600);
const PARALLEL_INSPECTIONS: usize = 8;
/// In both image stores, a list fails if an image is removed meanwhile (moby/moby#52688, #21215).
const LIST_ATTEMPTS: usize = 5;

/// An image of the engine.
#[derive(Debug, Clone)]
pub struct LocalImage {
    /// The engine's ID for it.
    pub id: String,
    /// Its names.
    pub tags: Vec<String>,
    /// The digests of its uncompressed layers, the lowest first, without that of [`isolation`].
    pub layers: Vec<Digest>,
}

impl Engine {
    /// Inspects an image, if the engine has it.
    pub async fn image(&self, reference: &str) -> Result<Option<LocalImage>, EngineError> {
        Ok(self.inspect_image(reference).await?.map(|image| {
            let layers = image.root_fs.layers.unwrap_or_default();
            LocalImage {
                id: image.id,
                tags: image.repo_tags.unwrap_or_default(),
                layers: layers
                    .iter()
                    .map_while(|layer| layer.parse().ok())
                    .skip_while(isolation::is_added)
                    .collect(),
            }
        }))
    }

    /// The IDs and names of all images.
    pub async fn image_tags(&self) -> Result<Vec<(String, Vec<String>)>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let mut attempts = 1;
        let listed = loop {
            let listing = docker.list_images(None::<ListImagesOptions>);
            match listing.await.map_err(self.error()) {
                Err(error) if !error.is_unreachable() && attempts < LIST_ATTEMPTS => attempts += 1,
                result => break result?,
            }
        };
        Ok(listed
            .into_iter()
            .map(|image| (image.id, image.repo_tags))
            .collect())
    }

    /// All images that can be inspected.
    pub async fn images(&self) -> Result<Vec<LocalImage>, EngineError> {
        let inspect = |(id, _): (String, _)| async move { self.image(&id).await.ok().flatten() };
        let images = stream::iter(self.image_tags().await?).map(inspect);
        let images: Vec<_> = images.buffered(PARALLEL_INSPECTIONS).collect().await;
        Ok(images.into_iter().flatten().collect())
    }

    /// Whether the engine keeps its images in containerd's store.
    pub async fn uses_containerd_store(&self) -> Result<bool, EngineError> {
        Ok(containerd::has_images(&self.system_info().await?))
    }

    /// Copies an image into `store`, and returns its blobs. Without a `platform`, the engine takes
    /// its own.
    pub async fn export_image(
        &self,
        reference: &str,
        platform: Option<&image::Platform>,
        store: &Store,
    ) -> io::Result<Vec<Blob>> {
        let error = match self.save_image(reference, platform, store).await {
            Ok(blobs) => return Ok(blobs),
            Err(error) => error,
        };
        if matches!(
            error.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::TimedOut
        ) {
            return Err(error);
        }
        // The engine cannot export a layer that containerd has only in another compression.
        if let Ok(info) = self.system_info().await
            && let Some(containerd) = Containerd::of(&info)
            && let Ok(Some(image)) = self.inspect_image(reference).await
            && let Ok(id) = image.id.parse()
        {
            let exporting = containerd.export(id, platform, store);
            let exported = tokio::time::timeout(ARCHIVE_TIMEOUT, exporting).await?;
            return exported.map_err(|cause| {
                io::Error::new(error.kind(), format!("{error} (containerd: {cause})"))
            });
        }
        Err(error)
    }

    async fn save_image(
        &self,
        reference: &str,
        platform: Option<&image::Platform>,
        store: &Store,
    ) -> io::Result<Vec<Blob>> {
        let mut path = format!("/images/{reference}/get");
        if let Some(json) = platform.map(image::Platform::to_json) {
            let encoded = utf8_percent_encode(&json, NON_ALPHANUMERIC);
            path = format!("{path}?platform={encoded}");
        }
        let response = tokio::time::timeout(ARCHIVE_TIMEOUT, self.get(&path)).await?;
        let body = response.map_err(self.error()).map_err(io::Error::other)?;
        let archive = body.into_data_stream();
        let store = store.clone();
        pipe::consume(archive, move |archive| {
            let id = image::ingest(&store, archive, |digest| store.retain(digest).is_some())?;
            image::blobs(&store, &id)
        })
        .await
    }

    /// Loads an archive.
    pub async fn load_image(
        &self,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), EngineError> {
        let docker = self.docker(ARCHIVE_TIMEOUT)?;
        let options = ImportImageOptions {
            quiet: true,
            ..ImportImageOptions::default()
        };
        let mut messages = pin!(docker.import_image_stream(options, archive, None));
        while let Some(message) = messages.try_next().await.map_err(self.error())? {
            // containerd's store reports this as progress, and keeps the unusable image.
            if let Some(text) = message
                .stream
                .filter(|text| text.starts_with("Error unpacking"))
            {
                return Err(EngineError::Refused(text.trim().to_owned()));
            }
        }
        Ok(())
    }

    /// Removes a name, and with the last one its image. Fails if a container needs it.
    pub async fn remove_image(&self, name: &str) -> Result<(), EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let options = RemoveImageOptions {
            noprune: true,
            ..RemoveImageOptions::default()
        };
        let removed = docker.remove_image(name, Some(options), None).await;
        found(removed.map_err(self.error())).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::Router;
    use axum::routing::get;
    use http::StatusCode;
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn list_of_images_is_repeated_after_a_removal_has_broken_it() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("engine.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let lists = Arc::new(AtomicUsize::new(0));
        let list = move || async move {
            match lists.fetch_add(1, Ordering::Relaxed) {
                1 => (StatusCode::OK, "[]"),
                _ => (StatusCode::NOT_FOUND, r#"{"message": "no content"}"#),
            }
        };
        let app = Router::new().route("/images/json", get(list));
        let _serving = tokio::spawn(async move { axum::serve(listener, app).await });
        let engine = Engine::new(&socket);
        assert_eq!(engine.image_tags().await.unwrap(), []);
        assert!(engine.image_tags().await.is_err(), "it gives up");
    }
}
