//! `POST /orch/ports/check`: asks the nodes who listens on ports that are about to be published.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use futures_util::future::join_all;
use orch_api_types::orch::{PlannedPort, PortCheck, PortHolder, PortHolders};
use orch_core::networking::network::Protocol;
use orch_core::objects::node::TakenPort;
use orch_core::store::State as Store;
use orchd_node::listeners::{self, WantedPort};
use serde::Deserialize;
use tokio::time::timeout;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::call;
use crate::wire::extract::JsonBody;

/// A node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/node-ports";
const TIMEOUT: Duration = Duration::from_secs(5);

pub fn routes() -> Router<Api> {
    Router::new().route("/orch/ports/check", post(check))
}

async fn check(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<Json<PortHolders>, ApiError> {
    let request: PortCheck = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid ports: {error}")))?;
    let manager = api.manager()?;
    let state = manager.state();
    let wanted = BTreeSet::from_iter(
        request
            .ports
            .iter()
            .filter_map(|port| new_port(&state, port)),
    );
    let mut found = PortHolders::default();
    if wanted.is_empty() {
        return Ok(Json(found));
    }
    let (mut names, mut calls) = (Vec::new(), Vec::new());
    for node in state.nodes() {
        if node.may_serve() {
            names.push(node.name());
            let call = call::post::<Vec<TakenPort>>(&manager, &node.id, NODE_PATH, &wanted);
            calls.push(timeout(TIMEOUT, call));
        }
    }
    let responses = join_all(calls).await;
    for (node, response) in names.into_iter().zip(responses) {
        let Ok(Ok(taken)) = response else {
            found.missing_nodes.push(node.to_owned());
            continue;
        };
        found
            .holders
            .extend(taken.into_iter().map(|taken| PortHolder {
                node: node.to_owned(),
                port: taken.port,
                protocol: taken.protocol.to_string(),
                holder: if caller.may_use_engine() {
                    taken.holder
                } else {
                    "another program".to_owned()
                },
            }));
    }
    Ok(Json(found))
}

/// `None` for SCTP, which is not checked, and for a port whose clients the cluster has already.
fn new_port(state: &Store, planned: &PlannedPort) -> Option<WantedPort> {
    let protocol = match planned.protocol.as_str() {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        _ => return None,
    };
    let address = planned.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let is_new = state.publishers(protocol, planned.port).next().is_none();
    is_new.then_some((protocol, planned.port, address))
}

/// What is read of the engine's list.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Container {
    names: Vec<String>,
    ports: Option<Vec<ContainerPort>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ContainerPort {
    public_port: u16,
    r#type: String,
}

/// Names a container rather than the engine's process that listens for it.
pub async fn check_here(
    State(api): State<Api>,
    Json(wanted): Json<BTreeSet<WantedPort>>,
) -> Result<Json<BTreeSet<TakenPort>>, ApiError> {
    let taken = tokio::task::spawn_blocking(move || listeners::taken(&wanted)).await;
    let taken = taken.map_err(io::Error::other)??;
    if taken.is_empty() {
        return Ok(Json(taken));
    }
    let listed = api
        .upstream
        .get_within("/containers/json", TIMEOUT / 2)
        .await;
    let containers: Vec<Container> =
        serde_json::from_value(listed.unwrap_or_default()).unwrap_or_default();
    let named = taken.into_iter().map(|mut taken| {
        let protocol = taken.protocol.to_string();
        let holder = containers.iter().find(|container| {
            let mut ports = container.ports.iter().flatten();
            ports.any(|port| port.public_port == taken.port && port.r#type == protocol)
        });
        if let Some(name) = holder.and_then(|container| container.names.first()) {
            taken.holder = format!("container {}", name.trim_start_matches('/'));
        }
        taken
    });
    Ok(Json(named.collect()))
}
