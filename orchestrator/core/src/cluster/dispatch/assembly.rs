//! Collects the [`Assignment`] of a node from the state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use super::assignment::Assignment;
use super::probes::{awaited, primary_check, survey};
use crate::base::ids::{FileId, NetworkId, NodeId};
use crate::cluster::trust::{self, Trust};
use crate::networking::http::proxy::ProxyConfig;
use crate::networking::network::{self, DesiredNetwork};
use crate::objects::artifact::{AssignedArtifact, Digest};
use crate::objects::{ImageRef, Network, PullPolicy, Service, StoredFile, Task};
use crate::store::State;
use crate::tasks::artifacts;
use crate::tasks::task_state::TaskState;

/// The part of assignments that is the same for all nodes.
#[derive(Debug, Clone, Default)]
pub(super) struct Common {
    pub network: Arc<DesiredNetwork>,
    pub attachable: Arc<Vec<Arc<Network>>>,
    pub managers: Arc<BTreeMap<NodeId, SocketAddr>>,
    pub trust: Option<Trust>,
    pub http: Arc<ProxyConfig>,
}

impl Common {
    pub(super) fn of(state: &State) -> Self {
        Self {
            network: Arc::new(network::common(state)),
            attachable: Arc::new(attachable(state)),
            managers: Arc::new(managers(state)),
            trust: trust::for_nodes(state),
            http: Arc::new(ProxyConfig::of(state)),
        }
    }
}

/// The networks to which users may attach containers of their own.
pub(super) fn attachable(state: &State) -> Vec<Arc<Network>> {
    let networks = state.networks();
    networks.filter(|n| n.spec.attachable).cloned().collect()
}

/// The attachable networks and those that a node's tasks use. Most nodes share one list.
fn networks(state: &State, used: &BTreeSet<&NetworkId>, common: &Common) -> Arc<Vec<Arc<Network>>> {
    let used = used.iter().filter_map(|id| state.network(id));
    let mut others = used.filter(|n| !n.spec.attachable).peekable();
    if others.peek().is_none() {
        return Arc::clone(&common.attachable);
    }
    let mut networks = Vec::clone(&common.attachable);
    networks.extend(others.cloned());
    networks.sort_by(|a, b| a.id.cmp(&b.id));
    Arc::new(networks)
}

/// Where each manager serves node-to-node calls.
pub(super) fn managers(state: &State) -> BTreeMap<NodeId, SocketAddr> {
    let nodes = state.nodes();
    let places = nodes.filter_map(|n| Some((n.id.clone(), n.manager.as_ref()?.address)));
    places.collect()
}

/// The assignment of `node`; `None` when there is no such node or no cluster.
pub fn assignment(state: &State, node: &NodeId) -> Option<Assignment> {
    assemble(state, node, state.tasks_on(node), &Common::of(state))
}

/// The assignment of `node`, whose tasks are `here`.
pub(super) fn assemble<'a>(
    state: &State,
    node: &NodeId,
    here: impl Iterator<Item = &'a Arc<Task>>,
    common: &Common,
) -> Option<Assignment> {
    let cluster = state.cluster()?;
    let this = state.node(node)?;
    let tasks: Vec<Arc<Task>> = here
        .filter(|t| t.service().is_some() && t.status.state >= TaskState::Assigned)
        .cloned()
        .collect();
    let live = || tasks.iter().filter(|t| !t.status.state.is_terminal());
    let attachments = live().flat_map(|t| &t.attachments);
    let used: BTreeSet<&NetworkId> = attachments.map(|a| &a.network).collect();
    let (volumes, operations) = super::volumes::assigned(state, node);
    let host_ports = live()
        .filter_map(|t| Some((t.id.clone(), state.service(t.service()?)?.host_ports())))
        .filter(|(_, ports)| !ports.is_empty())
        .collect();
    let unprepared = live().filter(|t| t.status.state < TaskState::Ready);
    let pull_policies = unprepared
        .clone()
        .filter_map(|task| Some((task.id.clone(), pull_policy(state, task)?)));
    let credentials = unprepared.filter_map(|task| {
        let service = state.service(task.service()?)?;
        Some((task.id.clone(), service.credentials.clone()?))
    });
    let (awaited_ports, demands) = live()
        .filter_map(|task| Some((&task.id, awaited(state, task)?)))
        .map(|(id, it)| ((id.clone(), it.ports), (id.clone(), it.demands)))
        .unzip();
    Some(Assignment {
        version: state.version(),
        artifacts: assigned_artifacts(state, node, &tasks),
        volumes,
        operations,
        level: Some(state.level()),
        credentials: credentials.collect(),
        pull_policies: pull_policies.collect(),
        primary_checks: live()
            .filter_map(|task| primary_check(state, task))
            .collect(),
        awaited_ports,
        demands,
        surveys: live()
            .filter_map(|task| Some((task.id.clone(), survey(state, task)?)))
            .collect(),
        files: files(state, node, live()),
        networks: networks(state, &used, common),
        network: Arc::clone(&common.network),
        published: network::published_here(state, tasks.iter()),
        host_ports,
        http: match live().any(|task| task.spec.container.options().http_proxy) {
            true => Arc::clone(&common.http),
            false => Arc::default(),
        },
        heartbeat_period: cluster.spec.heartbeat_period,
        accepts_plain_text: cluster.spec.accepts_plain_text(),
        role: this.serves_as(),
        member: this.manager.as_ref().map(|manager| manager.raft_id),
        trust: common.trust.clone(),
        managers: Arc::clone(&common.managers),
        unreadable: BTreeMap::new(),
        tasks,
    })
}

/// The secrets and configs of a node's tasks and operations.
fn files<'a>(
    state: &'a State,
    node: &'a NodeId,
    live: impl Iterator<Item = &'a Arc<Task>>,
) -> Vec<Arc<StoredFile>> {
    let mounts = live.flat_map(|task| &task.spec.container.files);
    let mut ids: BTreeSet<&FileId> = mounts.map(|mount| &mount.file).collect();
    let working = state.operations_on(node).filter(|of| of.worker == *node);
    ids.extend(working.flat_map(|operation| operation.secrets()));
    let files = ids.into_iter().filter_map(|id| state.file(id));
    files.cloned().collect()
}

fn assigned_artifacts(
    state: &State,
    node: &NodeId,
    tasks: &[Arc<Task>],
) -> BTreeMap<Digest, AssignedArtifact> {
    let needed = tasks
        .iter()
        .flat_map(|task| artifacts::needed_by(state, task));
    let assigned = state.artifacts_held_by(node).chain(needed).map(|artifact| {
        let assigned = AssignedArtifact {
            blobs: artifact.blobs.clone(),
            names: artifact.names.clone(),
            is_held: artifact.holders.contains_key(node),
        };
        (artifact.id, assigned)
    });
    assigned.collect()
}

/// `None` for restarts and failovers, and for images that cannot change.
fn pull_policy(state: &State, task: &Task) -> Option<PullPolicy> {
    if !ImageRef::parse(&task.spec.container.image).is_mutable() {
        return None;
    }
    let service = state.service(task.service()?)?;
    let is_of_update = if service.canary().is_some() {
        task.is_canary
    } else if is_paused(service) {
        // An old image is better than a slot that stays down.
        let mut tasks = state.tasks_of(Some(&service.id));
        tasks.any(|other| other.slot() == task.slot() && other.is_serving())
    } else {
        service.is_updating() || task.runs_once
    };
    match task.is_successor() {
        false => Some(PullPolicy::Refresh),
        true => is_of_update.then_some(PullPolicy::Update),
    }
}

/// Whether a service's update or rollback waits for the user.
pub(super) fn is_paused(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    service.is_updating() && status.is_some_and(|status| !status.is_in_progress())
}
