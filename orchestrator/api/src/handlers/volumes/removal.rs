//! Removes a volume from all nodes, once each of them has confirmed that it can.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use orch_api_types::orch::{NodeVolume, StackVolumes};
use orch_core::control::{Command, VolumeCommand, check_volume_removal};
use orch_core::objects::{Node, Volume};
use orchd_cluster::rpc::control::{Control, Freshness};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::here::{REMOVABILITY_PATH, Removability, STOP_TIMEOUT, node_path, not_found};
use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::call;
use crate::wire::extract::{Params, Path};

const CHECK_TIMEOUT: Duration = STOP_TIMEOUT.saturating_add(Duration::from_secs(10));
const REMOVE_TIMEOUT: Duration = Duration::from_secs(600);

type Responses = Vec<(Arc<Node>, Result<BTreeMap<String, Removability>, ApiError>)>;

/// The nodes that have a volume of one name.
#[derive(Default)]
struct Plan {
    /// The one with the current copy.
    owner: Option<Arc<Node>>,
    /// The others on which it is removed.
    others: Vec<Arc<Node>>,
    /// Those whose volume only has the name of the tracked one.
    unrelated: Vec<Arc<Node>>,
}

/// `DELETE /orch/volumes/{name}`: deletes it on all nodes. With `old=true`, only its old copies.
pub(super) async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
) -> Result<Json<StackVolumes>, ApiError> {
    let (manager, mut removed) = (api.manager()?, StackVolumes::default());
    if params.truth("old")? {
        let command = Command::Volume(VolumeCommand::RemoveOldCopies(name));
        caller.run(&manager, command).await?;
        return Ok(Json(removed));
    }
    check_volume_removal(&manager.state(), &name)?;
    let responses = ask_nodes(&manager, &name).await;
    let is_current = manager.catch_up().await == Freshness::Current;
    let state = manager.state();
    check_volume_removal(&state, &name)?;
    let record = state.volume(&name).map(AsRef::as_ref);
    let plan = plan(&name, record, responses)?;
    let command = Command::Volume(VolumeCommand::Remove(name.clone()));
    // The record outlasts the data, unless the leader must first confirm it or end an operation.
    let keeps_record = is_current && record.is_some_and(|record| record.operation.is_none());
    if !keeps_record {
        caller.run(&manager, command.clone()).await?;
    }
    let on = |node: &Arc<Node>| NodeVolume {
        name: name.clone(),
        node: node.name().to_owned(),
        ..NodeVolume::default()
    };
    let path = node_path(&name);
    for nodes in [plan.owner.as_slice(), &plan.others] {
        let mut deletions = Vec::new();
        for node in nodes {
            deletions.push(call::json_within(
                &manager,
                &node.id,
                Method::DELETE,
                &path,
                REMOVE_TIMEOUT,
            ));
        }
        for (node, response) in nodes.iter().zip(join_all(deletions).await) {
            match response {
                Ok(false) => {}
                Ok(true) => removed.volumes.push(on(node)),
                Err(error) => removed
                    .errors
                    .push(format!("node {}: {error}", node.name())),
            }
        }
        if !removed.errors.is_empty() {
            return Ok(Json(removed));
        }
    }
    if keeps_record {
        caller.run(&manager, command).await?;
    }
    if record.is_none() && removed.volumes.is_empty() {
        return Err(not_found(&name));
    }
    removed.kept.extend(plan.unrelated.iter().map(on));
    Ok(Json(removed))
}

/// Why each of the volumes `A,B` cannot be removed, as far as the nodes respond.
pub async fn obstacles_to_removal(manager: &Control, names: &str) -> BTreeMap<String, String> {
    let mut obstacles = BTreeMap::new();
    for (node, response) in ask_nodes(manager, names).await {
        for (name, found) in response.unwrap_or_default() {
            if let Some(obstacle) = found.obstacle {
                let reason = format!("node {}: volume {name}: {obstacle}", node.name());
                obstacles.insert(name, reason);
            }
        }
    }
    obstacles
}

async fn ask_nodes(manager: &Control, names: &str) -> Responses {
    let names = utf8_percent_encode(names, NON_ALPHANUMERIC);
    let path = format!("{REMOVABILITY_PATH}?names={names}");
    call::all(manager, Method::GET, &path, CHECK_TIMEOUT).await
}

/// Fails if a node with a copy cannot remove it, or does not respond.
fn plan(name: &str, record: Option<&Volume>, responses: Responses) -> Result<Plan, ApiError> {
    let (mut plan, mut refusals) = (Plan::default(), Vec::new());
    let owner = record.and_then(Volume::owner);
    for (node, response) in responses {
        let is_listed = record.is_some_and(|record| record.nodes().any(|id| *id == node.id));
        let reported = |obstacle| Removability {
            obstacle,
            is_unmarked: node.has_volume(name) && node.disk_volume(name).is_none(),
        };
        let found = match response {
            Ok(mut all) => all.remove(name),
            Err(error) if is_listed || node.has_volume(name) => Some(reported(Some(format!(
                "{error}: bring that node back, or remove it with \"orchctl node rm\""
            )))),
            Err(_) => None,
        };
        let Some(found) = found else {
            continue;
        };
        if owner.is_some() && !is_listed && found.is_unmarked {
            plan.unrelated.push(node);
        } else if let Some(obstacle) = found.obstacle {
            refusals.push(format!("on {}, {obstacle}", node.name()));
        } else if owner == Some(&node.id) {
            plan.owner = Some(node);
        } else {
            plan.others.push(node);
        }
    }
    if refusals.is_empty() {
        return Ok(plan);
    }
    let message = format!("volume {name} was not removed: {}", refusals.join("; "));
    Err(ApiError::new(StatusCode::CONFLICT, message))
}
