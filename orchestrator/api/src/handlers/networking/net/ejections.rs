//! Collects outlier ejections from the nodes, for `why`, promotions and the web UI.
//!
//! They change within seconds and differ from node to node, so they are not in the Raft log.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use orch_api_types::orch::{EjectedTask, Ejections};
use orch_api_types::text::short_list;
use orch_core::base::ids::NodeId;
use orch_core::control::{failing_canary_ports, task_name};
use orch_core::networking::network::Vni;
use orch_core::objects::{Service, Task};
use orch_core::store::State as Store;
use orchd_cluster::rpc::control::Control;
use orchd_node::netplane::NetPlane;
use serde::{Deserialize, Serialize};

use crate::context::Api;
use crate::error::ApiError;
use crate::peers::call;

/// The node's route, which only managers can call.
pub const PATH: &str = "/orch/ejections";
/// Limits a node's report: a port scan of a virtual IP can eject thousands of closed ports.
const MAX_EJECTIONS: usize = 500;
/// For all nodes together. `why` is needed most when some of them hang.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A task's TCP port that one node avoids.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Ejection {
    vni: Vni,
    address: IpAddr,
    port: u16,
    /// Until its trial connection, rounded up.
    pub seconds: u64,
}

/// This node's ejections, the longest first.
pub async fn local(plane: &NetPlane) -> Result<Vec<Ejection>, ApiError> {
    let mut all = plane.ejections().await?;
    all.sort_by_key(|ejection| Reverse(ejection.remaining));
    let reported = all.iter().take(MAX_EJECTIONS).map(|ejection| Ejection {
        vni: ejection.vni,
        address: ejection.address,
        port: ejection.port,
        seconds: ejection.remaining.as_secs_f64().ceil() as u64,
    });
    Ok(reported.collect())
}

/// Responds at [`PATH`].
pub async fn report(State(api): State<Api>) -> Result<Json<Vec<Ejection>>, ApiError> {
    local(&api.plane()?).await.map(Json)
}

/// The ejections of the nodes that have responded.
#[derive(Default)]
pub struct Reports {
    by_node: BTreeMap<NodeId, Vec<Ejection>>,
    missing_nodes: usize,
}

impl Reports {
    /// Those of `tasks` that are ejected.
    pub fn of_tasks(&self, state: &Store, tasks: &[&Task]) -> Ejections {
        let ejected = by_task(state, tasks.iter().copied(), &self.by_node);
        Ejections {
            tasks: ejected.into_iter().map(|(_, ejected)| ejected).collect(),
            missing_nodes: self.missing_nodes,
        }
    }

    /// Why the service's canary counts as failing, if it does.
    pub fn canary_failure(&self, state: &Store, service: &Service) -> Option<String> {
        let ejected = by_task(state, serving(state, service), &self.by_node);
        let (_, canary) = ejected.iter().find(|(task, _)| task.is_canary)?;
        let ports_of = |stable: &Task| {
            let found = ejected.iter().find(|(task, _)| task.id == stable.id);
            found
                .map(|(_, found)| found.ports.clone())
                .unwrap_or_default()
        };
        let stable = serving(state, service).filter(|task| !task.is_canary);
        let ports = failing_canary_ports(&canary.ports, &Vec::from_iter(stable.map(ports_of)));
        (!ports.is_empty()).then(|| {
            let (ports, nodes) = (short_list(&ports), short_list(&canary.nodes));
            format!("port {ports} is ejected by {nodes}")
        })
    }
}

fn serving<'a>(state: &'a Store, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(Some(&service.id));
    tasks.filter(|task| task.is_serving()).map(AsRef::as_ref)
}

/// Refuses to promote an ejected canary. Its clients see hardly any errors, because the stable
/// tasks serve them.
pub async fn check_canary(
    manager: &Control,
    state: &Store,
    service: &Service,
) -> Result<(), ApiError> {
    let canaries = Vec::from_iter(serving(state, service).filter(|task| task.is_canary));
    let reports = collect(manager, state, &canaries).await;
    let Some(failure) = reports.canary_failure(state, service) else {
        return Ok(());
    };
    let name = &service.spec.name;
    Err(ApiError::bad_request(format!(
        "the canary of service {name} is failing: {failure} after refused or unanswered \
         connections. Run \"orchctl service rollback {name}\", or \
         \"orchctl service promote --force {name}\" to continue anyway"
    )))
}

/// Asks all nodes for their ejections, unless none of these tasks can have any.
pub async fn collect(manager: &Control, state: &Store, tasks: &[&Task]) -> Reports {
    if !tasks.iter().any(|task| task.is_serving()) {
        return Reports::default();
    }
    let nodes: Vec<NodeId> = state
        .nodes()
        .filter(|node| node.may_serve())
        .map(|node| node.id.clone())
        .collect();
    let asked = nodes.len();
    let by_node = call::gather(manager, nodes, PATH, TIMEOUT).await;
    Reports {
        missing_nodes: asked - by_node.len(),
        by_node,
    }
}

/// Those of `tasks` that are serving and appear in the nodes' reports, by slot.
pub fn by_task<'a>(
    state: &Store,
    tasks: impl Iterator<Item = &'a Task>,
    reports: &BTreeMap<NodeId, Vec<Ejection>>,
) -> Vec<(&'a Task, EjectedTask)> {
    if reports.values().all(Vec::is_empty) {
        return Vec::new();
    }
    let mut owners = HashMap::new();
    for task in tasks.filter(|task| task.is_serving()) {
        for network in task
            .attachments
            .iter()
            .filter_map(|of| state.network(&of.network))
        {
            owners.extend(
                task.addresses_in(&network.id)
                    .map(|address| ((network.vni, address), task)),
            );
        }
    }
    let mut found = BTreeMap::new();
    for node in state.nodes() {
        for ejection in reports.get(&node.id).into_iter().flatten() {
            let Some(&task) = owners.get(&(ejection.vni, ejection.address)) else {
                continue;
            };
            let (_, ejected) = found.entry((task.slot(), &task.id)).or_insert_with(|| {
                let name = task_name(state, task) + if task.is_canary { " (canary)" } else { "" };
                (
                    task,
                    EjectedTask {
                        name,
                        ..EjectedTask::default()
                    },
                )
            });
            ejected.ports.insert(ejection.port);
            ejected.nodes.insert(node.name().to_owned());
            ejected.seconds = ejected.seconds.max(ejection.seconds);
        }
    }
    found.into_values().collect()
}
