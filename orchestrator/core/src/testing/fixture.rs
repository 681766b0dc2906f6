//! A small cluster for unit tests: the store, a clock that stands still, and nodes that do what
//! the test says.

pub(crate) mod addresses;
pub(crate) mod encryption;
pub(crate) mod faults;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::base::alarm::Clockwork;
use crate::base::ids::{ClusterId, NetworkId, NodeId, ServiceId, TaskId};
use crate::base::time::Timestamp;
use crate::cluster::consensus::Group;
use crate::cluster::dispatch::TaskReport;
use crate::cluster::reconcile::{self, Reconciler};
use crate::control::{self, ControlError, InitCluster};
use crate::objects::cluster::{JoinTokens, RootCa};
use crate::objects::network::IpamConfig;
use crate::objects::node::{Availability, NodeDescription, NodeState, Role};
use crate::objects::service::{EndpointSpec, ServiceMode};
use crate::objects::task::{ContainerSpec, NetworkAttachmentConfig, TaskSpec, TaskStatus};
use crate::objects::{
    Cluster, ClusterSpec, Level, NetworkSpec, NodeSpec, Service, ServiceSpec, Task,
};
use crate::store::usage::{Reports, Usage};
use crate::store::{Change, Entropy, State, Tx};
use crate::tasks::task_state::{DesiredState, TaskState};

/// The cluster under test.
pub(crate) struct Bench {
    pub state: State,
    pub now: Timestamp,
    pub entropy: Entropy,
    pub wake_at: Option<Timestamp>,
    /// The samples of the nodes.
    pub reports: Reports,
    nodes: Vec<NodeId>,
    /// Follows the complete passes, to be compared with them.
    scoped: Reconciler,
}

impl Bench {
    /// A cluster with a number of ready nodes; the first is the manager.
    pub(crate) fn with_nodes(count: u8) -> Self {
        Self::with_pool(count, "10.0.0.0/8")
    }

    /// The same, with networks from this range.
    pub(crate) fn with_pool(count: u8, pool: &str) -> Self {
        Self::with_pools(count, &[pool])
    }

    /// The same, with networks from these ranges.
    pub(crate) fn with_pools(count: u8, pools: &[&str]) -> Self {
        let mut bench = Self {
            state: State::default(),
            now: Timestamp::default() + Duration::from_secs(1_000),
            entropy: Entropy::from_seed(7),
            wake_at: None,
            reports: Reports::new(),
            scoped: Reconciler::default(),
            nodes: (1..=count)
                .map(|n| NodeId::from_random(u128::from(n)))
                .collect(),
        };
        let mut init = init(bench.node(0), pools);
        // The nodes' addresses count as public.
        let label = orch_common::labels::cluster::ENCRYPT_NETWORKS.to_owned();
        init.spec.labels.insert(label, "false".to_owned());
        bench.write(|tx| control::init_cluster(tx, init)).unwrap();
        for index in 0..count {
            let node = bench.node(index.into());
            let admit = |tx: &mut Tx<'_>| {
                control::admit_node(tx, &node, Role::Worker, Availability::Active)?;
                control::open_session(tx, &node, description(index), underlay(index))
            };
            bench.write(admit).unwrap();
        }
        bench
    }

    /// A cluster of the previous level, whose nodes have these levels.
    pub(crate) fn with_levels(levels: &[u32]) -> Self {
        let mut bench = Self::with_nodes(levels.len().try_into().unwrap());
        for (index, level) in (0..).zip(levels) {
            bench.connect(index, Level(*level)).unwrap();
        }
        let mut cluster = Cluster::clone(bench.state.cluster().unwrap());
        cluster.level = Level::PREVIOUS;
        bench.apply(&[Change::Put(cluster.into())]);
        bench.step();
        bench
    }

    /// The node with this index opens a session, with an orchd of this level.
    pub(crate) fn connect(&mut self, index: u8, level: Level) -> Result<(), ControlError> {
        let id = self.node(index.into());
        let description = NodeDescription {
            orchd: format!("0.{level}.0"),
            level,
            ..description(index)
        };
        self.write(|tx| control::open_session(tx, &id, description, underlay(index)))?;
        self.step();
        Ok(())
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage::new(&self.state, self.reports.clone())
    }

    pub(crate) fn node(&self, index: usize) -> NodeId {
        self.nodes[index].clone()
    }

    /// Runs an operation and applies what it decided, without reconciling.
    pub(crate) fn write<T>(
        &mut self,
        decide: impl FnOnce(&mut Tx<'_>) -> Result<T, ControlError>,
    ) -> Result<T, ControlError> {
        let usage = self.usage();
        let mut tx = Tx::new(&self.state, self.now, &mut self.entropy).with_usage(&usage);
        let result = decide(&mut tx)?;
        let changes = tx.into_changes();
        self.apply(&changes);
        Ok(result)
    }

    fn apply(&mut self, changes: &[Change]) {
        if !changes.is_empty() {
            let version = self.state.version() + 1;
            self.state.apply(version, changes.to_vec()).unwrap();
        }
    }

    /// Runs one pass of reconciliation and applies it. With tracked volumes, floating IPs or
    /// projects, also checks that a scoped pass decides the same.
    pub(crate) fn step(&mut self) -> Vec<Change> {
        if self.state.volumes().next().is_none()
            && self.state.floating_ips().next().is_none()
            && self.state.stacks().next().is_none()
        {
            return self.complete_step();
        }
        self.scoped.usage = self.usage();
        let scoped = self
            .scoped
            .step(&self.state, self.now, &mut self.entropy.clone());
        let complete = self.complete_step();
        let lacking = |these: &[Change], those: &[Change]| {
            Vec::from_iter(
                these
                    .iter()
                    .filter(|change| !those.contains(change))
                    .cloned(),
            )
        };
        let differences = [lacking(&complete, &scoped), lacking(&scoped, &complete)];
        assert_eq!(
            differences,
            [[], []],
            "only in the complete pass, only in the scoped one"
        );
        if !complete.is_empty() {
            self.scoped
                .step(&self.state, self.now, &mut self.entropy.clone());
        }
        complete
    }

    fn complete_step(&mut self) -> Vec<Change> {
        let known = (&self.state, &self.usage());
        let outcome = reconcile::step_with(known, self.now, Clockwork::Runs, &mut self.entropy);
        self.apply(&outcome.changes);
        self.wake_at = outcome.wake_at;
        outcome.changes
    }

    /// Lets time pass, then reconciles once.
    pub(crate) fn advance(&mut self, span: Duration) {
        self.now = self.now + span;
        self.step();
    }

    pub(crate) fn create(&mut self, spec: ServiceSpec) -> ServiceId {
        let id = self.write(|tx| control::create_service(tx, spec)).unwrap();
        self.step();
        id
    }

    /// Changes a service's spec, then reconciles once.
    pub(crate) fn update(
        &mut self,
        id: &ServiceId,
        change: impl FnOnce(&mut ServiceSpec),
    ) -> Result<(), ControlError> {
        let service = self.service(id);
        let mut spec = service.spec.clone();
        change(&mut spec);
        self.write(|tx| control::update_service(tx, id, service.meta.version, spec))?;
        self.step();
        Ok(())
    }

    pub(crate) fn scale(&mut self, id: &ServiceId, replicas: u64) {
        self.update(id, |spec| spec.mode = ServiceMode::Replicated { replicas })
            .unwrap();
    }

    pub(crate) fn network(&mut self, name: &str, subnet: Option<&str>) -> NetworkId {
        let spec = network_spec(name, subnet);
        self.write(|tx| control::create_network(tx, spec)).unwrap()
    }

    /// Reports a task's state as its node, then reconciles once.
    pub(crate) fn report(&mut self, task: &Task, state: TaskState) {
        let node = task.node.clone().unwrap();
        let status = TaskStatus {
            state,
            ..task.status.clone()
        };
        let report = TaskReport {
            id: task.id.clone(),
            status,
        };
        self.write(|tx| {
            control::report_tasks(tx, &node, &[report]);
            Ok(())
        })
        .unwrap();
        self.step();
    }

    /// All nodes that are not down bring their tasks to the desired state, until nothing changes.
    pub(crate) fn simulate_nodes(&mut self) {
        loop {
            let next = self.state.tasks().find_map(|task| {
                let target = match task.desired {
                    DesiredState::Ready => TaskState::Ready,
                    DesiredState::Running => TaskState::Running,
                    DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
                };
                let state = task.status.state;
                let node = task.node.as_ref().and_then(|id| self.state.node(id));
                let due = node.is_some_and(|n| n.may_serve() && n.unfit.is_none())
                    && state >= TaskState::Assigned
                    && !state.is_terminal()
                    && state < target;
                due.then(|| (Task::clone(task), target))
            });
            match next {
                Some((task, target)) => self.report(&task, target),
                None => return,
            }
        }
    }

    pub(crate) fn set_node(&mut self, index: usize, state: NodeState) {
        let id = self.node(index);
        let mut node = crate::objects::Node::clone(self.state.node(&id).unwrap());
        node.status.state = state;
        self.write(|tx| {
            tx.put(node);
            Ok(())
        })
        .unwrap();
        self.step();
    }

    pub(crate) fn update_node(&mut self, index: usize, change: impl FnOnce(&mut NodeSpec)) {
        let node = self.node(index);
        let stored = self.state.node(&node).unwrap();
        let (version, mut spec) = (stored.meta.version, stored.spec.clone());
        change(&mut spec);
        self.write(|tx| control::update_node(tx, &node, version, spec, &Group::default()))
            .unwrap();
        self.step();
    }

    pub(crate) fn service(&self, id: &ServiceId) -> Service {
        Service::clone(self.state.service(id).unwrap())
    }

    /// The tasks of a service that are wanted, by slot.
    pub(crate) fn wanted(&self, id: &ServiceId) -> Vec<Arc<Task>> {
        let mut tasks = self.tasks(id);
        tasks.retain(|t| t.is_wanted());
        tasks
    }

    /// All tasks of a service, by slot.
    pub(crate) fn tasks(&self, id: &ServiceId) -> Vec<Arc<Task>> {
        let mut tasks: Vec<_> = self
            .state
            .tasks()
            .filter(|t| t.service() == Some(id))
            .cloned()
            .collect();
        tasks.sort_by(|a, b| (a.slot(), a.meta.created_at).cmp(&(b.slot(), b.meta.created_at)));
        tasks
    }

    pub(crate) fn task(&self, id: &TaskId) -> Task {
        Task::clone(self.state.task(id).unwrap())
    }

    /// The numbers of the slots of the wanted tasks.
    pub(crate) fn slots(&self, id: &ServiceId) -> Vec<u64> {
        let wanted = self.wanted(id);
        wanted.iter().filter_map(|t| t.slot()?.number()).collect()
    }
}

pub(crate) fn init(node: NodeId, pools: &[&str]) -> InitCluster {
    InitCluster {
        id: ClusterId::from_random(1),
        spec: ClusterSpec::default(),
        address_pools: pools.iter().map(|p| p.parse().unwrap()).collect(),
        subnet_size: 24,
        data_path_port: 4789,
        root_ca: RootCa {
            certificate_pem: String::new(),
            key_pem: None,
        },
        join_tokens: JoinTokens {
            worker: String::new(),
            manager: String::new(),
        },
        unlock_key: None,
        node,
        availability: Availability::Active,
        raft_id: 1,
        manager_address: SocketAddr::new(underlay(0), 2377),
        address: underlay(0),
        description: description(0),
    }
}

/// The underlay address of the node with this index.
pub(crate) fn underlay(index: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, index + 1))
}

fn description(index: u8) -> NodeDescription {
    NodeDescription {
        hostname: format!("n{}", index + 1),
        architecture: "x86_64".to_owned(),
        os: "linux".to_owned(),
        nano_cpus: 2_000_000_000,
        memory_bytes: 4 << 30,
        ..NodeDescription::default()
    }
}

/// A service with a number of tasks on the ingress network.
pub(crate) fn service_spec(name: &str, replicas: u64) -> ServiceSpec {
    ServiceSpec {
        name: name.to_owned(),
        labels: Default::default(),
        task: TaskSpec {
            container: ContainerSpec {
                image: "image:1".to_owned(),
                ..ContainerSpec::default()
            },
            ..TaskSpec::default()
        },
        mode: ServiceMode::Replicated { replicas },
        networks: Vec::new(),
        update: None,
        rollback: None,
        endpoint: EndpointSpec::default(),
    }
}

pub(crate) fn with_labels(mut spec: ServiceSpec, labels: &[(&str, &str)]) -> ServiceSpec {
    for (key, value) in labels {
        spec.labels.insert((*key).to_owned(), (*value).to_owned());
    }
    spec
}

pub(crate) fn on_network(mut spec: ServiceSpec, network: &NetworkId) -> ServiceSpec {
    spec.task.networks.push(NetworkAttachmentConfig {
        target: network.clone(),
        aliases: Vec::new(),
        driver_options: BTreeMap::new(),
    });
    spec
}

/// A network of both families, with these ranges.
pub(crate) fn dual_stack_spec(name: &str, subnets: &[&str]) -> NetworkSpec {
    let mut spec = network_spec(name, None);
    spec.ipv6 = true;
    for subnet in subnets {
        spec.ipam.extend(network_spec(name, Some(subnet)).ipam);
    }
    spec
}

pub(crate) fn network_spec(name: &str, subnet: Option<&str>) -> NetworkSpec {
    let config = |subnet: &str| IpamConfig {
        subnet: subnet.parse().unwrap(),
        gateway: None,
        range: None,
        auxiliary: BTreeMap::new(),
    };
    NetworkSpec {
        name: name.to_owned(),
        labels: BTreeMap::new(),
        attachable: true,
        internal: false,
        ingress: false,
        ipv6: false,
        ipam: subnet.map(config).into_iter().collect(),
        mtu: None,
        encrypted: None,
        declared: None,
    }
}
