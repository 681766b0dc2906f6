//! `POST /orch/ports/check`: asks the nodes who listens on ports that are about to be published,
//! and which rules those ports would bypass.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use futures_util::future::join_all;
use orch_api_types::orch::{PlannedPort, PortCheck, PortHolder, PortHolders};
use orch_core::control::{PortGuard, is_published};
use orch_core::networking::network::Protocol;
use orch_core::objects::node::TakenPort;
use orch_core::objects::{HostRules, Node, ServiceSpec};
use orch_core::store::State as Store;
use orchd_cluster::rpc::control::Control;
use orchd_node::listeners::{self, WantedPort};
use serde::Deserialize;
use tokio::time::timeout;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::services::service;
use crate::error::ApiError;
use crate::peers::call;
use crate::wire::extract::JsonBody;

/// A node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/node-ports";
/// Likewise.
pub const RULES_PATH: &str = "/orch/node-rules";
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
    // The deployment says what is wrong with the others.
    let specs = request.services.iter().map(service::decode);
    let mut specs = Vec::from_iter(specs.filter_map(Result::ok));
    specs.retain(|spec| changes_ports(&state, spec));
    for spec in &specs {
        caller.actor().authorize_draft(&state, spec)?;
    }
    let mut found = PortHolders::default();
    if wanted.is_empty() && specs.is_empty() {
        return Ok(Json(found));
    }
    let (mut nodes, mut calls) = (Vec::new(), Vec::new());
    for node in state.nodes().filter(|node| node.may_serve()) {
        nodes.push(node.id.clone());
        calls.push(taken_on(&manager, node, &wanted));
    }
    // A report may be older than the rule that a user has just added.
    let rules = call::gather(&manager, nodes.clone(), RULES_PATH, TIMEOUT);
    let (responses, rules) = tokio::join!(join_all(calls), rules);
    let guard = PortGuard::new(&state, rules);
    for spec in &specs {
        guard
            .check(spec)
            .map_err(|error| match spec.name.as_str() {
                "" => ApiError::from(error),
                name => ApiError::bad_request(format!("service {name}: {error}")),
            })?;
    }
    for (id, response) in nodes.iter().zip(responses) {
        let node = state.node(id).map_or(id.as_str(), |node| node.name());
        let Some(taken) = response else {
            found.missing_nodes.push(node.to_owned());
            continue;
        };
        found
            .holders
            .extend(taken.into_iter().map(|taken| PortHolder {
                node: node.to_owned(),
                port: taken.port,
                protocol: taken.protocol.to_string(),
                is_vital: taken.protocol == Protocol::Tcp && guard.is_vital(taken.port),
                holder: if caller.may_use_engine() {
                    taken.holder
                } else {
                    "another program".to_owned()
                },
            }));
    }
    Ok(Json(found))
}

/// `None` if the node does not respond.
async fn taken_on(
    manager: &Control,
    node: &Node,
    wanted: &BTreeSet<WantedPort>,
) -> Option<Vec<TakenPort>> {
    let mut there = BTreeSet::new();
    for &(protocol, port, address) in wanted {
        there.insert((protocol, port, node.behind_nat(address)));
    }
    let call = call::post(manager, &node.id, NODE_PATH, &there);
    timeout(TIMEOUT, call).await.ok()?.ok()
}

/// Most deployments change no port, and need not wait for the nodes.
fn changes_ports(state: &Store, spec: &ServiceSpec) -> bool {
    state.service_by_name(&spec.name).is_none_or(|old| {
        old.spec.endpoint.ports != spec.endpoint.ports
            || old.spec.options().endpoint.ports != spec.options().endpoint.ports
    })
}

/// `None` for SCTP, which is not checked, and for a port whose clients the cluster has already.
fn new_port(state: &Store, planned: &PlannedPort) -> Option<WantedPort> {
    let protocol = match planned.protocol.as_str() {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        _ => return None,
    };
    let address = planned.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let is_new = !is_published(state, protocol, planned.port, planned.address);
    is_new.then_some((protocol, planned.port, address))
}

/// Responds at [`RULES_PATH`].
pub async fn rules_here() -> Result<Json<HostRules>, ApiError> {
    let rules = tokio::task::spawn_blocking(listeners::host_rules).await;
    Ok(Json(rules.map_err(io::Error::other)??))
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
