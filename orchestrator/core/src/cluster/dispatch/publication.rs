//! The publication: what is the same for all nodes. It is made once for each version of the state,
//! together with the list of affected nodes.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, Vector};

use super::assembly::{Common, assemble, attachable, is_paused, managers};
use super::assignment::Assignment;
use super::buckets::{self, Bucket};
use super::drain::InForce;
use super::encode::{EncodeError, encode};
use super::probes::survey;
use crate::base::difference::Listed;
use crate::base::ids::NodeId;
use crate::cluster::trust;
use crate::networking::http::proxy::ProxyConfig;
use crate::networking::http::{self};
use crate::networking::network::packed::Packed;
use crate::networking::network::{CommonNetwork, NetworkDifference};
use crate::objects::{Artifact, Network, Service, Task};
use crate::store::State;
use crate::tasks::task_state::TaskState;

/// Bytes of differences to keep for nodes that are behind. One that lacks more gets everything.
const KEPT_BYTES: usize = 128 << 10;

/// What all nodes get, for one version of the state. Copies are cheap.
#[derive(Debug, Clone, Default)]
pub struct Publication {
    state: State,
    /// The version that last changed the common part of all data planes.
    network_version: u64,
    /// The version that last changed the other parts of all assignments.
    all_version: u64,
    /// The version that last changed the other parts of each node's assignment.
    own_versions: OrdMap<NodeId, u64>,
    common: Common,
    network: CommonNetwork,
    pub(super) log: Log,
    /// Computed when a session begins, and shared until the common part changes.
    buckets: Arc<OnceLock<Result<Vec<Bucket>, EncodeError>>>,
}

/// The nodes whose assignments have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Affected {
    /// Possibly all nodes.
    All,
    /// Only these nodes.
    Only(BTreeSet<NodeId>),
}

impl Affected {
    /// Whether a node's assignment may have changed.
    pub fn includes(&self, node: &NodeId) -> bool {
        match self {
            Self::All => true,
            Self::Only(nodes) => nodes.contains(node),
        }
    }
}

/// The effects of the changes between two states, apart from the common part of data planes.
#[derive(Default)]
struct Effects {
    /// Nodes whose assignments have changed.
    nodes: BTreeSet<NodeId>,
    /// Whether the assignments of all nodes may have changed.
    all: bool,
}

impl Publication {
    /// The state that is published.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Whether the data planes of all ready nodes have what the state says at `version`. Later
    /// changes do not count, because they never end in a busy cluster.
    pub fn is_in_force(&self, version: u64, said: &InForce) -> bool {
        self.state.version() >= version && said.version >= self.network_version.min(version)
    }

    /// The assignment of a node; `None` if there is no such node.
    pub fn assignment(&self, node: &NodeId) -> Option<Assignment> {
        assemble(&self.state, node, self.state.tasks_on(node), &self.common)
    }

    /// Computes now what new sessions need, so that they do not all block on the first one.
    pub fn prepare_for_sessions(&self) -> Result<(), EncodeError> {
        self.buckets().map(drop)
    }

    pub(super) fn buckets(&self) -> Result<&[Bucket], EncodeError> {
        let buckets = self
            .buckets
            .get_or_init(|| buckets::encode_all(&self.common.network));
        buckets.as_deref().map_err(Clone::clone)
    }

    /// Whether a node's assignment may differ from that at `version` in more than the common part
    /// of data planes.
    pub(super) fn has_changed_for(&self, node: &NodeId, version: u64) -> bool {
        let own = self.own_versions.get(node);
        self.all_version > version || own.is_none_or(|own| *own > version)
    }

    /// Continues with a later state; returns the affected nodes. After an error, another call
    /// continues from the same state.
    pub fn follow(&mut self, state: &State) -> Result<Affected, EncodeError> {
        let mut network = self.network.clone();
        let difference = network.follow(&self.state, state);
        if let Some(difference) = &difference {
            self.log.push(difference)?;
            self.common.network = Arc::clone(network.desired());
            self.buckets = Arc::default();
            self.network_version = state.version();
        }
        self.network = network;
        let before = std::mem::replace(&mut self.state, state.clone());
        let mut effects = Effects {
            all: before.cluster() != state.cluster() || has_other_artifacts(state, &before),
            ..Effects::default()
        };
        look_at_tasks(state, &before, &mut effects);
        look_at_services(state, &before, &mut effects);
        look_at_surveys(state, &before, &mut effects);
        (effects.nodes).extend(super::volumes::affected(state, &before));
        self.look_at_networks(&before, &mut effects);
        self.look_at_http(&before, &mut effects);
        self.look_at_nodes(&before, &mut effects);
        self.note_versions(&effects);
        Ok(match effects.all || difference.is_some() {
            true => Affected::All,
            false => Affected::Only(effects.nodes),
        })
    }

    fn look_at_networks(&mut self, before: &State, effects: &mut Effects) {
        let changed = self.state.changed_networks(before);
        let changed = changed.filter(|change| !change.is_alike(Network::same_for_nodes));
        let mut is_for_all = false;
        for network in changed.flat_map(|change| change.old.into_iter().chain(change.new)) {
            is_for_all |= network.spec.attachable || network.spec.ingress;
            effects.add_nodes_of(self.state.tasks_in(&network.id));
        }
        if is_for_all {
            self.common.attachable = Arc::new(attachable(&self.state));
            effects.all = true;
        }
    }

    /// The proxy usually runs on all nodes.
    fn look_at_http(&mut self, before: &State, effects: &mut Effects) {
        if http::has_changed(before, &self.state) {
            let config = ProxyConfig::of(&self.state);
            if config != *self.common.http {
                self.common.http = Arc::new(config);
                effects.all = true;
            }
        }
    }

    fn look_at_nodes(&mut self, before: &State, effects: &mut Effects) {
        let (mut is_any, mut moved) = (false, false);
        for change in self.state.changed_nodes(before) {
            let node = change.any().map(|node| node.id.clone());
            effects.nodes.extend(node);
            is_any = true;
            moved |= !change.is_alike(|a, b| a.manager == b.manager);
        }
        if moved {
            self.common.managers = Arc::new(managers(&self.state));
            effects.all = true;
        }
        if is_any || effects.all {
            self.common.trust = trust::for_nodes(&self.state);
        }
    }

    fn note_versions(&mut self, effects: &Effects) {
        let version = self.state.version();
        if effects.all {
            self.all_version = version;
        }
        for node in &effects.nodes {
            match self.state.node(node) {
                Some(_) => self.own_versions.insert(node.clone(), version),
                None => self.own_versions.remove(node),
            };
        }
    }
}

impl Effects {
    fn add_nodes_of<'a>(&mut self, tasks: impl Iterator<Item = &'a Arc<Task>>) {
        let nodes = tasks.filter_map(|task| task.node.clone());
        self.nodes.extend(nodes);
    }
}

/// Whether an artifact has come or gone, or has other names or holders. That is rare enough to
/// look at all nodes.
fn has_other_artifacts(state: &State, before: &State) -> bool {
    let alike =
        |a: &Artifact, b: &Artifact| a.names == b.names && a.holders.keys().eq(b.holders.keys());
    state
        .changed_artifacts(before)
        .any(|change| !change.is_alike(alike))
}

/// A task concerns its own node. In a paused update, it also decides the pull policy of its
/// replacement.
fn look_at_tasks(state: &State, before: &State, effects: &mut Effects) {
    let mut paused = BTreeSet::new();
    for change in state.changed_tasks(before) {
        let service = change.any().and_then(|task| state.service(task.service()?));
        paused.extend(service.filter(|of| is_paused(of)).map(|of| &of.id));
        effects.add_nodes_of(change.old.into_iter().chain(change.new));
    }
    let tasks = paused.into_iter().flat_map(|id| state.tasks_of(Some(id)));
    effects.add_nodes_of(tasks.filter(|task| task.status.state < TaskState::Ready));
}

/// What a starting task must answer depends on the survey of its predecessor.
fn look_at_surveys(state: &State, before: &State, effects: &mut Effects) {
    let changed = state.changed_tasks(before);
    let tasks = changed.flat_map(|change| change.old.into_iter().chain(change.new));
    let nodes = state
        .changed_nodes(before)
        .filter_map(|change| change.any());
    let on_nodes = nodes.flat_map(|node| state.tasks_on(&node.id));
    let is_surveyed = |task: &&Arc<Task>| {
        task.status.answers.is_some() || [before, state].iter().any(|it| survey(it, task).is_some())
    };
    let plans = state.changed_stack_plans(before).filter_map(|it| it.any());
    let services = plans.flat_map(|stored| state.stack_services(&stored.stack));
    let visited = services.filter(|service| service.spec.has_visitors());
    let of_plans = visited.flat_map(|service| state.tasks_of(Some(&service.id)));
    let planned = Vec::from_iter(of_plans.filter(|it| survey(before, it) != survey(state, it)));
    effects.add_nodes_of(planned.iter().copied());
    let surveyed = tasks.chain(on_nodes).chain(planned).filter(is_surveyed);
    for service in BTreeSet::from_iter(surveyed.filter_map(|task| task.service())) {
        let tasks = state.tasks_of(Some(service));
        effects.add_nodes_of(tasks.filter(|task| task.status.state < TaskState::Running));
    }
}

/// Nodes that have tasks of a service also get its ports, credentials and pull policies.
fn look_at_services(state: &State, before: &State, effects: &mut Effects) {
    let alike = |a: &Service, b: &Service| {
        a.spec == b.spec
            && a.endpoint == b.endpoint
            && a.credentials == b.credentials
            && a.update_status == b.update_status
            && (&a.trial, &a.balance) == (&b.trial, &b.balance)
    };
    let changed = state.changed_services(before);
    let changed = changed.filter(|change| !change.is_alike(alike));
    let changed = changed.filter_map(|change| change.any());
    effects.add_nodes_of(changed.flat_map(|service| state.tasks_of(Some(&service.id))));
}

/// The last differences of the common part of all data planes. Each is encoded once for all nodes.
#[derive(Debug, Clone, Default)]
pub(super) struct Log {
    /// Number of the last difference.
    last: u64,
    differences: Vector<Arc<[u8]>>,
    /// The size of `differences` in bytes.
    bytes: usize,
}

impl Log {
    /// Number of the last difference; 0 when there is none.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// The differences after the one with this number; `None` if not all of them are kept.
    pub(super) fn since(&self, number: u64) -> Option<impl Iterator<Item = &Arc<[u8]>>> {
        let behind = usize::try_from(self.last.checked_sub(number)?).ok()?;
        let known = self.differences.len().checked_sub(behind)?;
        Some((known..self.differences.len()).filter_map(|index| self.differences.get(index)))
    }

    /// Adds a difference. It is kept whatever its size, because no node has it yet.
    fn push(&mut self, difference: &NetworkDifference) -> Result<(), EncodeError> {
        let encoded = encode(&Packed::new(difference.clone()))?;
        while self.bytes > KEPT_BYTES
            && let Some(oldest) = self.differences.pop_front()
        {
            self.bytes -= oldest.len();
        }
        self.last += 1;
        self.bytes += encoded.len();
        self.differences.push_back(encoded);
        Ok(())
    }
}
