//! Inspects images without bollard's model, which requires `RootFS.Type`. With containerd's store,
//! engines before 29.1.2 send an empty `RootFS` for an image that shares a layer with a loaded one.

use bollard::body_full;
use bollard::errors::Error;
use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt as _;
use serde::Deserialize;

use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError, transport};

/// What orchd reads of an image.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ImageInspection {
    pub id: String,
    pub repo_tags: Option<Vec<String>>,
    pub repo_digests: Option<Vec<String>>,
    #[serde(rename = "RootFS")]
    pub root_fs: RootFs,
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
    /// `None` if the engine does not have the image.
    pub(super) async fn inspect_image(
        &self,
        reference: &str,
    ) -> Result<Option<ImageInspection>, EngineError> {
        let inspecting = async {
            let request = Request::get(format!("/images/{reference}/json"));
            let response =
                transport::send(&self.socket, request.body(body_full(Bytes::new()))?).await?;
            let status = response.status();
            let body = response.into_body().collect().await?.to_bytes();
            if status.is_success() {
                return Ok(serde_json::from_slice(&body)?);
            }
            let Refusal { message } = serde_json::from_slice(&body).unwrap_or_default();
            Err(Error::DockerResponseServerError {
                status_code: status.as_u16(),
                message,
            })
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
