//! What each node already runs and has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::request::{HostPort, Request};
use crate::base::ids::{NodeId, ServiceId};
use crate::base::time::Timestamp;
use crate::objects::task::ResourceAmounts;
use crate::objects::{GenericResources, Node, Service, Task};
use crate::store::State;
use crate::store::usage::{NodeMemory, Usage};

/// Number of tasks of a spec that must fail on a node within [`LATELY`] to make it the last choice
/// for more of them.
const FAILURES: u64 = 3;
/// How long a failed task counts.
const LATELY: Duration = Duration::from_secs(300);

/// A node and what is on it. Host ports, and numbers of single services, are only there as far as
/// they matter to the services for which it was made.
#[derive(Debug, Clone)]
pub(super) struct NodeInfo {
    pub node: Arc<Node>,
    /// Whether its orchd may misread what the cluster stores, because its level is too low.
    pub is_outdated: bool,
    /// Tasks that are wanted there.
    pub tasks: u64,
    by_service: BTreeMap<ServiceId, u64>,
    /// Reserved by tasks that have not ended, those that are being stopped included.
    pub reserved: ResourceAmounts,
    /// What is used there, or expected to be.
    pub memory: NodeMemory,
    /// The generic resources that are free.
    pub generic: GenericResources,
    /// Ports that wanted tasks publish on this host only, once for each task.
    ports: Vec<HostPort>,
    /// Tasks that failed there recently, by service and version of its spec.
    failed: BTreeMap<(ServiceId, u64), u64>,
    /// Whether a task recently failed there for lack of space. A disk that is not full may still be
    /// too full for an image.
    lacked_space: bool,
}

impl NodeInfo {
    fn new(node: &Arc<Node>, usage: &Usage) -> Self {
        let state = usage.state();
        let description = node.description.as_ref();
        let load = state.load(&node.id);
        Self {
            node: Arc::clone(node),
            is_outdated: node.is_below(state.level()),
            tasks: load.tasks,
            by_service: BTreeMap::new(),
            memory: usage.memory(node),
            reserved: ResourceAmounts {
                nano_cpus: load.nano_cpus.try_into().unwrap_or(u64::MAX),
                memory_bytes: load.memory_bytes.try_into().unwrap_or(u64::MAX),
                ..ResourceAmounts::default()
            },
            generic: description.map(|d| d.generic.clone()).unwrap_or_default(),
            ports: Vec::new(),
            failed: BTreeMap::new(),
            lacked_space: false,
        }
    }

    /// All nodes, in id order, for placing tasks of these services. Does not walk through the tasks
    /// of other services, unless they compete for a host port.
    pub(super) fn all<'a>(
        usage: &'a Usage,
        now: Timestamp,
        services: impl IntoIterator<Item = &'a ServiceId>,
    ) -> Vec<Self> {
        let state = usage.state();
        let nodes = state.nodes().map(|node| (&node.id, Self::new(node, usage)));
        let mut infos: BTreeMap<&NodeId, Self> = nodes.collect();
        for task in state.notable_tasks().filter(|t| t.service().is_some()) {
            if let Some(info) = task.node.as_ref().and_then(|id| infos.get_mut(id)) {
                info.see_notable(task, now);
            }
        }
        for service in with_competitors(state, services) {
            let ports = service.host_ports();
            for task in state.tasks_of(Some(&service.id)) {
                if let Some(info) = task.node.as_ref().and_then(|id| infos.get_mut(id)) {
                    info.see(task, (&service.id, &ports), now);
                }
            }
        }
        infos.into_values().collect()
    }

    fn see_notable(&mut self, task: &Task, now: Timestamp) {
        if task.occupies_node() {
            self.generic.remove(&task.claimed);
        }
        self.lacked_space |= task.has_lacked_space() && is_recent(task, now);
    }

    /// Notes a task of a service that has these host ports.
    fn see(
        &mut self,
        task: &Task,
        (service, ports): (&ServiceId, &BTreeSet<HostPort>),
        now: Timestamp,
    ) {
        if task.occupies_node() && task.is_wanted() {
            self.count(service);
            self.ports.extend(ports);
        }
        if task.has_failed() && is_recent(task, now) {
            let spec = (service.clone(), task.spec_version);
            *self.failed.entry(spec).or_default() += 1;
        }
    }

    /// Billionths of a CPU, and bytes of memory, that no task has reserved.
    pub(super) fn free(&self) -> (u64, u64) {
        let description = self.node.description.as_ref();
        let (cpus, memory) = description.map_or((0, 0), |d| (d.nano_cpus, d.memory_bytes));
        (
            cpus.saturating_sub(self.reserved.nano_cpus),
            memory.saturating_sub(self.reserved.memory_bytes),
        )
    }

    /// Whether a wanted task publishes this port here.
    pub(super) fn has_port(&self, port: &HostPort) -> bool {
        self.ports.contains(port)
    }

    /// The node after the exit of `old`, a wanted task of the request's service. Generic resources
    /// stay taken: a container gets them when it is created.
    pub(super) fn without(&self, old: &Task, request: &Request) -> Self {
        let mut info = self.clone();
        let (reserved, freed) = (&mut info.reserved, &old.spec.resources.reservations);
        reserved.nano_cpus = reserved.nano_cpus.saturating_sub(freed.nano_cpus);
        reserved.memory_bytes = reserved.memory_bytes.saturating_sub(freed.memory_bytes);
        let others = self.tasks_of(&request.service).saturating_sub(1);
        info.by_service.insert(request.service.clone(), others);
        for port in &request.ports {
            if let Some(index) = info.ports.iter().position(|taken| taken == port) {
                info.ports.swap_remove(index);
            }
        }
        info
    }

    /// Wanted tasks of a service on this node.
    pub(super) fn tasks_of(&self, service: &ServiceId) -> u64 {
        self.by_service.get(service).copied().unwrap_or_default()
    }

    /// Whether tasks of the same spec failed here again and again, or any task for lack of space.
    pub(super) fn is_failing(&self, request: &Request) -> bool {
        let failed = self.failed.get(&request.spec);
        self.lacked_space || failed.is_some_and(|count| *count >= FAILURES)
    }

    /// The volumes of the task that exist on this node.
    pub(super) fn volumes<'a>(&self, request: &'a Request) -> impl Iterator<Item = &'a String> {
        let description = self.node.description.as_ref();
        let there = request.volumes.iter();
        there.filter(move |name| description.is_some_and(|d| d.has_volume(name)))
    }

    /// Adds a task. Returns the node's id, and the generic resources that the task gets.
    pub(super) fn add(&mut self, request: &Request) -> (NodeId, GenericResources) {
        self.tasks += 1;
        self.count(&request.service);
        self.reserve(&request.reservations);
        self.memory = self.memory.with(request.demand);
        self.ports.extend(request.ports.iter().copied());
        (self.node.id.clone(), self.generic.take(&request.generic))
    }

    fn count(&mut self, service: &ServiceId) {
        *self.by_service.entry(service.clone()).or_default() += 1;
    }

    fn reserve(&mut self, amounts: &ResourceAmounts) {
        let reserved = &mut self.reserved;
        reserved.nano_cpus = reserved.nano_cpus.saturating_add(amounts.nano_cpus);
        reserved.memory_bytes = reserved.memory_bytes.saturating_add(amounts.memory_bytes);
    }
}

/// The index of a node among nodes in id order.
pub(super) fn index_of(nodes: &[NodeInfo], id: &NodeId) -> Option<usize> {
    nodes.binary_search_by(|info| info.node.id.cmp(id)).ok()
}

pub(super) fn is_recent(task: &Task, now: Timestamp) -> bool {
    task.status.since + LATELY > now
}

/// These services, and the others that publish one of their host ports.
fn with_competitors<'a>(
    state: &'a State,
    services: impl IntoIterator<Item = &'a ServiceId>,
) -> Vec<&'a Arc<Service>> {
    let mut all: BTreeSet<&ServiceId> = services.into_iter().collect();
    let own = all.iter().filter_map(|id| state.service(id));
    let ports: BTreeSet<HostPort> = own.flat_map(|service| service.host_ports()).collect();
    for (protocol, port) in ports {
        all.extend(state.publishers(protocol, port).map(|other| &other.id));
    }
    all.into_iter().filter_map(|id| state.service(id)).collect()
}
