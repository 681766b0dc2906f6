//! Inspects images without bollard's model, which requires `RootFS.Type`. With containerd's store,
//! engines before 29.1.2 send an empty `RootFS` for an image that shares a layer with a loaded one.

use std::time::SystemTime;

use bollard::body_full;
use bollard::errors::Error;
use bollard::models::HealthConfig;
use bollard::query_parameters::InspectContainerOptions;
use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::Deserialize;

use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError, transport};

/// What orchd reads of an image.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ImageInspection {
    pub id: String,
    pub created: Option<String>,
    pub repo_tags: Option<Vec<String>>,
    pub repo_digests: Option<Vec<String>>,
    #[serde(rename = "RootFS")]
    pub root_fs: RootFs,
    pub config: Option<ImageConfig>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ImageConfig {
    pub healthcheck: Option<HealthConfig>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct RootFs {
    pub layers: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
struct Refusal {
    message: String,
}

impl Engine {
    /// The body of a successful response, for requests that bollard cannot make.
    pub(super) async fn get(&self, path: &str) -> Result<Incoming, Error> {
        let request = Request::get(path).body(body_full(Bytes::new()))?;
        let response = transport::send(&self.socket, request).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let body = response.into_body().collect().await?.to_bytes();
        let Refusal { message } = serde_json::from_slice(&body).unwrap_or_default();
        Err(Error::DockerResponseServerError {
            status_code: status.as_u16(),
            message,
        })
    }

    /// When the image of a container was built, if the image says so.
    pub async fn image_date(&self, container: &str) -> Result<Option<SystemTime>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let inspected = docker
            .inspect_container(container, None::<InspectContainerOptions>)
            .await;
        let id = inspected.map_err(self.error())?.image.unwrap_or_default();
        let created = self
            .inspect_image(&id)
            .await?
            .and_then(|image| image.created);
        Ok(created.and_then(|text| text.parse::<jiff::Timestamp>().ok()?.try_into().ok()))
    }

    /// `None` if the engine does not have the image.
    pub(super) async fn inspect_image(
        &self,
        reference: &str,
    ) -> Result<Option<ImageInspection>, EngineError> {
        let inspecting = async {
            let body = self.get(&format!("/images/{reference}/json")).await?;
            Ok(serde_json::from_slice(&body.collect().await?.to_bytes())?)
        };
        let inspected = tokio::time::timeout(CALL_TIMEOUT, inspecting).await;
        found(
            inspected
                .unwrap_or(Err(Error::RequestTimeoutError))
                .map_err(self.error()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_without_its_layers_is_read() {
        let text = r#"{"Id": "sha256:a", "RepoTags": null, "RootFS": {}}"#;
        let image: ImageInspection = serde_json::from_str(text).unwrap();
        assert_eq!(
            (image.id.as_str(), image.root_fs.layers),
            ("sha256:a", None)
        );
    }
}
