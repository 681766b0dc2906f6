//! A manager's requests to the routes that nodes serve for managers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use futures_util::{StreamExt as _, stream};
use http::header::{CONTENT_TYPE, HOST};
use http::{Method, Request, Response};
use orch_core::base::ids::NodeId;
use orch_core::objects::Node;
use orchd_cluster::rpc::control::Control;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::engine::upstream::exchange;
use crate::error::ApiError;

const MAX_JSON_BYTES: usize = 4 << 20;
/// Enough for the snapshots of a large repository.
const MAX_POST_RESPONSE_BYTES: usize = 128 << 20;
const PARALLEL_REQUESTS: usize = 64;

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
    deliver(manager, node, request.body(Body::empty()).map_err(broken)?).await
}

/// Sends JSON, and returns the JSON of a successful response.
pub async fn post<T: DeserializeOwned>(
    manager: &Control,
    node: &NodeId,
    path: &str,
    value: &impl Serialize,
) -> Result<T, ApiError> {
    let request = Request::post(path)
        .header(HOST, "orchd")
        .header(CONTENT_TYPE, "application/json");
    let request = request.body(Body::from(serde_json::to_vec(value).map_err(broken)?));
    let body = deliver(manager, node, request.map_err(broken)?).await?;
    let bytes = to_bytes(body, MAX_POST_RESPONSE_BYTES).await;
    serde_json::from_slice(&bytes.map_err(broken)?).map_err(broken)
}

/// Sends a request, and returns the body of a successful response.
pub async fn deliver(
    manager: &Control,
    node: &NodeId,
    request: Request<Body>,
) -> Result<Body, ApiError> {
    let response = exchange(manager.connect_to(node).await?, request).await;
    successful(response.map_err(broken)?.map(Body::new)).await
}

/// The body of a response, or the error in it.
pub async fn successful(response: Response<Body>) -> Result<Body, ApiError> {
    let (head, body) = response.into_parts();
    if head.status.is_success() {
        return Ok(body);
    }
    let error: Value = decode(body).await?;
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

/// Like [`json`], with a timeout.
pub async fn json_within<T: DeserializeOwned>(
    manager: &Control,
    node: &NodeId,
    method: Method,
    path: &str,
    timeout: Duration,
) -> Result<T, ApiError> {
    let response = tokio::time::timeout(timeout, json(manager, node, method, path)).await;
    response.unwrap_or_else(|_| Err(ApiError::unavailable("it does not respond")))
}

/// Like [`json`], for every node that has ever reported. Each has `timeout` to respond.
pub async fn all<T: DeserializeOwned>(
    manager: &Control,
    method: Method,
    path: &str,
    timeout: Duration,
) -> Vec<(Arc<Node>, Result<T, ApiError>)> {
    let state = manager.state();
    let nodes = state.nodes().filter(|node| node.description.is_some());
    let responses = stream::iter(Vec::from_iter(nodes.cloned())).map(|node| {
        let (manager, method, path) = (manager.clone(), method.clone(), path.to_owned());
        async move {
            let response = json_within(&manager, &node.id, method, &path, timeout).await;
            (node, response)
        }
    });
    responses.buffered(PARALLEL_REQUESTS).collect().await
}

/// The responses to `GET path` that arrive within `timeout`, which is for all nodes together.
pub async fn gather<T: DeserializeOwned>(
    manager: &Control,
    nodes: Vec<NodeId>,
    path: &'static str,
    timeout: Duration,
) -> BTreeMap<NodeId, T> {
    let requests = stream::iter(nodes).map(|node| {
        let manager = manager.clone();
        async move {
            let response = json(&manager, &node, Method::GET, path).await.ok()?;
            Some((node, response))
        }
    });
    let responses = requests.buffer_unordered(PARALLEL_REQUESTS);
    let responses = responses.take_until(tokio::time::sleep(timeout));
    responses.filter_map(std::future::ready).collect().await
}

async fn decode<T: DeserializeOwned>(body: Body) -> Result<T, ApiError> {
    serde_json::from_slice(&to_bytes(body, MAX_JSON_BYTES).await.map_err(broken)?).map_err(broken)
}

fn broken(error: impl std::fmt::Display) -> ApiError {
    ApiError::unavailable(format!("the request to another node failed: {error}"))
}
