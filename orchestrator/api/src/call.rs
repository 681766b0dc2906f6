//! A manager's requests to the routes that nodes serve for managers.

use axum::body::{Body, to_bytes};
use http::header::HOST;
use http::{Method, Request};
use orch_core::ids::NodeId;
use orchd_cluster::rpc::control::Control;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::engine::upstream::exchange;
use crate::error::ApiError;

const MAX_JSON_BYTES: usize = 4 << 20;

/// Sends a request without a body, and returns the body of a successful response.
pub async fn send(
    manager: &Control,
    node: &NodeId,
    method: Method,
    path: &str,
) -> Result<Body, ApiError> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, "orchd");
    let request = request.body(Body::empty()).map_err(broken)?;
    let response = exchange(manager.connect_to(node).await?, request).await;
    let (head, body) = response.map_err(broken)?.into_parts();
    if head.status.is_success() {
        return Ok(Body::new(body));
    }
    let error: Value = decode(Body::new(body)).await?;
    Err(ApiError::new(
        head.status,
        error["message"].as_str().unwrap_or_default(),
    ))
}

/// Like [`send`], for a JSON response.
pub async fn json<T: DeserializeOwned>(
    manager: &Control,
    node: &NodeId,
    method: Method,
    path: &str,
) -> Result<T, ApiError> {
    decode(send(manager, node, method, path).await?).await
}

async fn decode<T: DeserializeOwned>(body: Body) -> Result<T, ApiError> {
    serde_json::from_slice(&to_bytes(body, MAX_JSON_BYTES).await.map_err(broken)?).map_err(broken)
}

fn broken(error: impl std::fmt::Display) -> ApiError {
    ApiError::unavailable(format!("the request to another node failed: {error}"))
}
