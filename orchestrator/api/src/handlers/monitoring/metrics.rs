//! The metrics of every node through one manager's API, so that nodes need no port, certificate or
//! token for them.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderMap, Method};
use orch_core::control::find_node;
use serde::Serialize;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::metrics::{PROMETHEUS, scrape};
use crate::peers::call;
use crate::server::turns::Turns;
use crate::wire::extract::Path;

/// A node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/node-metrics";
/// Just below Prometheus' default.
const TIMEOUT: Duration = Duration::from_secs(9);

/// An element of Prometheus' HTTP service discovery.
#[derive(Serialize)]
pub struct TargetGroup {
    targets: [String; 1],
    labels: BTreeMap<&'static str, String>,
}

/// `GET /orch/metrics/targets`: a target for each node, at the address that the client has used.
pub async fn targets(
    State(api): State<Api>,
    headers: HeaderMap,
) -> Result<Json<Vec<TargetGroup>>, ApiError> {
    let host = headers.get(HOST).and_then(|value| value.to_str().ok());
    let host = host.ok_or_else(|| ApiError::bad_request("the request needs a Host header"))?;
    let state = api.manager()?.state();
    let groups = state.nodes().map(|node| {
        let (id, name) = (&node.id, node.name());
        let has_namesake = state
            .nodes()
            .any(|other| other.name() == name && other.id != *id);
        let instance = if has_namesake {
            format!("{name}/{id}")
        } else {
            name.to_owned()
        };
        let path = format!("/orch/nodes/{id}/metrics");
        TargetGroup {
            targets: [host.to_owned()],
            labels: [("__metrics_path__", path), ("instance", instance)].into(),
        }
    });
    Ok(Json(groups.collect()))
}

/// `GET /orch/nodes/{id}/metrics`. Only this manager's own need no leader.
pub async fn of_node(
    State(api): State<Api>,
    caller: Caller,
    turns: Turns,
    Path(name): Path,
) -> Result<Response, ApiError> {
    let (member, manager) = api.managing_member()?;
    let node = find_node(&manager.state(), &name)?;
    if !caller.sees_all() {
        return Err(ApiError::forbidden(
            "metrics cover all stacks: they need a viewer's token without --stack",
        ));
    }
    if node.id == member.node_id {
        return scrape(State(api), turns, HeaderMap::new()).await;
    }
    let unavailable =
        |why| ApiError::unavailable(format!("no metrics of node {}: {why}", node.name()));
    let body = tokio::time::timeout(
        TIMEOUT,
        call::send(&manager, &node.id, Method::GET, NODE_PATH),
    )
    .await;
    let body = body.map_err(|_| unavailable("it does not respond"))??;
    Ok(([(CONTENT_TYPE, PROMETHEUS)], body).into_response())
}
