//! This node's HTTP requests on bulk connections to the managers.

use std::io;
use std::net::SocketAddr;

use axum::body::{Body, to_bytes};
use http::header::HOST;
use http::{Response, StatusCode, request};
use hyper::body::Incoming;
use orch_core::cluster::dispatch::Assignment;
use orchd_link::ManagerClient;
use rand::seq::SliceRandom as _;

pub(crate) const MAX_JSON_BYTES: usize = 1 << 20;

/// In random order, which spreads the load.
pub(crate) fn managers(assignment: &Assignment) -> Vec<SocketAddr> {
    let mut managers: Vec<SocketAddr> = assignment.managers.values().copied().collect();
    managers.shuffle(&mut rand::rng());
    managers
}

/// Sends a request without a body on a new connection. A refusal becomes an error.
pub(crate) async fn send(
    client: &ManagerClient,
    manager: SocketAddr,
    request: request::Builder,
) -> io::Result<Response<Incoming>> {
    let stream = client.connect_bulk(manager).await?;
    let request = request.header(HOST, "orchd").body(Body::empty());
    let response = orch_http::exchange(stream, request.map_err(io::Error::other)?);
    let response = response.await.map_err(io::Error::other)?;
    let status = response.status();
    let kind = match status {
        StatusCode::OK | StatusCode::SWITCHING_PROTOCOLS => return Ok(response),
        StatusCode::NOT_FOUND => io::ErrorKind::NotFound,
        StatusCode::SERVICE_UNAVAILABLE => io::ErrorKind::ResourceBusy,
        _ => io::ErrorKind::Other,
    };
    let json = to_bytes(Body::new(response.into_body()), MAX_JSON_BYTES).await;
    let json: serde_json::Value =
        serde_json::from_slice(&json.unwrap_or_default()).unwrap_or_default();
    let message = json["message"].as_str().unwrap_or(status.as_str());
    Err(io::Error::new(kind, message))
}
