//! `GET /metrics` at `--metrics-addr`. Values are read when they are asked for, so nothing runs
//! between two scrapes.

mod addresses;
mod backup;
mod cluster;
mod host;
mod https;
mod problems;
mod sheet;
mod usage;
mod volumes;

use axum::Router;
use axum::extract::State;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};
use orchd_cluster::raft::COMMIT_SECONDS;
use orchd_node::engine::latency::REQUEST_SECONDS;
use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::registry::Registry;

use crate::access::host_header;
use crate::access::token::{self, Token};
use crate::context::Api;
use crate::error::ApiError;
use crate::server::turns::Turns;
use sheet::Sheet;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
pub const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The routes at the address of the metrics.
pub fn router(api: Api, token: Option<Token>) -> Router {
    let elsewhere = async || ApiError::new(StatusCode::NOT_FOUND, "the metrics are at /metrics");
    let router = Router::new()
        .route("/metrics", get(scrape))
        .fallback(elsewhere);
    let router = router.with_state(api.clone());
    match token {
        Some(token) => router.layer(from_fn_with_state(token, token::require)),
        // Without a token, any web site could read them through a browser on this host.
        None => router.layer(from_fn_with_state(api, host_header::check)),
    }
}

/// The metrics of this node.
pub async fn scrape(
    State(api): State<Api>,
    turns: Turns,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let mut sheet = Sheet::default();
    host::describe(&api, &mut sheet).await;
    let usage = match api.manager() {
        Ok(manager) if manager.manager().leads() => Some(manager.usage().await),
        Ok(_) | Err(_) => None,
    };
    let _turn = turns.encoder().await;
    if let Some(usage) = usage {
        usage::describe(&usage, &mut sheet);
        problems::describe(&usage, &mut sheet);
    }
    let mut registry = Registry::default();
    let help = "Time until the engine starts to respond to a request from orchd";
    registry.register(
        "orchd_engine_request_duration_seconds",
        help,
        REQUEST_SECONDS.clone(),
    );
    api.requests.register(&mut registry);
    if let Ok(manager) = api.manager() {
        cluster::describe(manager.manager(), &mut sheet);
        let help = "Time from proposing a change until it is durable and applied";
        registry.register(
            "orchd_raft_commit_duration_seconds",
            help,
            COMMIT_SECONDS.clone(),
        );
    }
    registry.register_collector(Box::new(sheet));
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let mut body = String::new();
    let (kind, encoded) = match accepted.is_some_and(|text| text.contains("openmetrics-text")) {
        true => (OPEN_METRICS, text::encode(&mut body, &registry)),
        false => (PROMETHEUS, prometheus_text::encode(&mut body, &registry)),
    };
    let failed = |_| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "cannot encode the metrics",
        )
    };
    encoded.map_err(failed)?;
    Ok(([(CONTENT_TYPE, kind)], body).into_response())
}
