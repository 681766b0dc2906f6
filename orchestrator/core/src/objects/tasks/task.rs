//! A task: one run of one container on one node. It never moves and never restarts; what follows
//! it in its slot is a new task.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use orch_common::Check;
use orch_project::plan::Grace;
use serde::{Deserialize, Serialize};

use crate::base::ids::{NetworkId, NodeId, ServiceId, TaskId};
use crate::base::time::Timestamp;
use crate::objects::answer::Answer;
pub use crate::objects::attachment::{
    INTERFACE_SYSCTLS, NetworkAttachment, NetworkAttachmentConfig,
};
pub use crate::objects::container::{
    AppArmor, ContainerSpec, DnsConfig, Healthcheck, Seccomp, SelinuxContext, Ulimit,
};
use crate::objects::net::Frontend;
use crate::objects::options::Parsed;
use crate::objects::options::constraint::Constraints;
use crate::objects::ports::EndpointMode;
pub use crate::objects::status::{ContainerStatus, TaskStatus};
use crate::objects::{
    GenericAmounts, GenericResources, Joined, Labels, Meta, Reason, Replacement, ServiceOptions,
};
use crate::tasks::task_state::{DesiredState, TaskState};

/// A task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// Its id.
    pub id: TaskId,
    /// Versions and times.
    pub meta: Meta,
    /// What it belongs to.
    pub owner: TaskOwner,
    /// What it runs. Only the placement can change. It is shared, so that a change of the task does
    /// not copy it.
    pub spec: Arc<TaskSpec>,
    /// The service's `spec_version` that it was made from.
    pub spec_version: u64,
    /// The node it runs on; set by the scheduler, or from the start for attachments and for tasks
    /// of services that run on every node.
    pub node: Option<NodeId>,
    /// The observed state, which only moves forward.
    pub status: TaskStatus,
    /// The state that the managers want; never lowered.
    pub desired: DesiredState,
    /// The earliest time at which a replacement starts (restart delay).
    pub not_before: Option<Timestamp>,
    /// When it was first seen running; `None` if it never was. Managers' clock.
    #[serde(default)]
    pub running_since: Option<Timestamp>,
    /// Whether it belongs to a job: after it has run to its end, it does not run again.
    #[serde(default)]
    pub runs_once: bool,
    /// Its addresses.
    pub attachments: Vec<NetworkAttachment>,
    /// The generic resources of its node that it uses.
    #[serde(default)]
    pub claimed: GenericResources,
    /// The cluster's log driver when the task was made, for a spec that names none.
    #[serde(default)]
    pub default_log_driver: Option<LogDriver>,
    /// What its clients still need from its service, which was removed while it ran.
    #[serde(default)]
    pub removed_service: Option<RemovedService>,
    /// What users should know about its start; empty if there is nothing.
    #[serde(default)]
    pub warning: String,
    /// What it replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Replacement>,
    /// Whether the task before it in its slot runs until this one is prepared, and exits before it
    /// starts. That is for an update, a failover or a move.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_over: bool,
    /// Whether the cluster has stopped waiting for it, because its node does not answer or has
    /// fenced it: its connections are reset, and its replacement may start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_given_up: bool,
    /// Whether it runs an update's new spec beside its slot's task, and is not promoted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_canary: bool,
    /// Whether it was placed on the node of a predecessor that exits first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_in_place: bool,
    /// Whether its slot fell asleep with it, and gets a successor whatever the restart policy says.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_slept: bool,
    /// The older task that still served in its slot at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slept_beside: Option<TaskId>,
    /// Whether its addresses stay taken after its end, until its slot wakes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_addresses: bool,
    /// The node that the scheduler would choose if that had memory for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaits_memory_on: Option<NodeId>,
    /// Whether it and its container stay while its service is stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kept: bool,
    /// What a command gives it to exit, instead of its spec's grace period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<Grace>,
    /// If it inherits the container of an earlier task: the first task that had that container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_origin: Option<TaskId>,
    /// How many tasks have claimed to be its service's primary since it did.
    #[serde(default, skip_serializing_if = "is_default")]
    pub later_primaries: u32,
    /// How it waits for other services of its project in a drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_wait: Option<Box<DrainWait>>,
    /// The tasks whose namespaces it joins, by the names of their services.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub joined: BTreeMap<String, Joined>,
}

/// What cannot be derived about a task that waits for its turn to stop or to start in a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainWait {
    /// The drained node.
    pub node: NodeId,
    /// For a replacement: the dependencies that had yet to leave when its predecessor stopped.
    pub dependencies: BTreeSet<String>,
    /// The time from which its deadline counts; `None` while it has none.
    pub since: Option<Timestamp>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What the connections of a stopping task need after its service was removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedService {
    /// The ports that it published on every host.
    pub ingress_ports: BTreeSet<Frontend>,
    /// The ports that it published where its tasks were.
    pub host_ports: BTreeSet<Frontend>,
    /// How long its tasks continue for their connections.
    pub drain: Duration,
    /// How clients found it.
    pub mode: EndpointMode,
    /// Its labels of network policy, which hold until its last task has ended.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub policy: Parsed<ServiceOptions>,
}

impl Task {
    /// A task that should run, and has no node and no address yet.
    pub fn new(id: TaskId, owner: TaskOwner, spec: Arc<TaskSpec>, status: TaskStatus) -> Self {
        Self {
            id,
            meta: Meta::default(),
            owner,
            spec,
            spec_version: 0,
            node: None,
            status,
            desired: DesiredState::Running,
            not_before: None,
            running_since: None,
            runs_once: false,
            attachments: Vec::new(),
            claimed: GenericResources::default(),
            default_log_driver: None,
            removed_service: None,
            warning: String::new(),
            replaces: None,
            takes_over: false,
            is_given_up: false,
            is_canary: false,
            replaces_in_place: false,
            has_slept: false,
            slept_beside: None,
            keeps_addresses: false,
            awaits_memory_on: None,
            is_kept: false,
            grace: None,
            container_origin: None,
            later_primaries: 0,
            drain_wait: None,
            joined: BTreeMap::new(),
        }
    }

    /// Whether its slot needed it. A first task, and one that rebalancing has made, are not missed
    /// while they start.
    pub fn is_successor(&self) -> bool {
        !matches!(self.reason(), None | Some(Reason::Rebalance))
    }

    /// The service it belongs to; `None` for attachments.
    pub fn service(&self) -> Option<&ServiceId> {
        match &self.owner {
            TaskOwner::Service { id, .. } => Some(id),
            TaskOwner::Attachment { .. } => None,
        }
    }

    /// Its place in its service; `None` for attachments.
    pub fn slot(&self) -> Option<&SlotId> {
        match &self.owner {
            TaskOwner::Service { slot, .. } => Some(slot),
            TaskOwner::Attachment { .. } => None,
        }
    }

    /// The time for which it waits, if that is in the future. Does not count if the task was made
    /// by a manager whose clock was ahead.
    pub fn waits(&self, now: Timestamp) -> Option<Timestamp> {
        let made = self.meta.created_at <= now;
        self.not_before.filter(|at| made && *at > now)
    }

    /// Whether the managers want it to run, now or soon.
    pub fn is_wanted(&self) -> bool {
        self.desired <= DesiredState::Running
    }

    /// Whether it serves clients: it runs, and is not to be stopped.
    pub fn is_serving(&self) -> bool {
        let container = self.status.container.as_ref();
        self.is_wanted()
            && self.status.state == TaskState::Running
            && !container.is_some_and(|container| container.is_away)
    }

    /// Whether it serves clients while no task of its service is ready: it runs, and its check
    /// only reports or a port does not answer yet.
    pub fn is_fallback(&self) -> bool {
        let is_unready = matches!(self.check(), Some(Check::Starting | Check::Unhealthy))
            || self.closed_port().is_some();
        self.is_wanted() && !self.status.state.is_terminal() && is_unready
    }

    /// The result of its health check, if that only reports.
    pub fn check(&self) -> Option<Check> {
        self.status.container.as_ref()?.check
    }

    /// See [`ContainerStatus::closed_port`].
    pub fn closed_port(&self) -> Option<u16> {
        self.status.container.as_ref()?.closed_port
    }

    /// See [`ContainerStatus::port_answer`].
    pub fn port_answer(&self) -> Answer {
        let container = self.status.container.as_ref();
        container.map_or_default(|container| container.port_answer)
    }

    /// Whether its process is at work: it serves clients, or would if no task were healthy.
    pub fn is_active(&self) -> bool {
        self.is_serving() || self.is_fallback()
    }

    /// Whether it served clients until it was asked to stop, and has not stopped yet.
    pub fn is_leaving(&self) -> bool {
        !self.is_wanted() && self.status.state == TaskState::Running
    }

    /// Its log driver; `None` is the engine's own.
    pub fn log_driver(&self) -> Option<&LogDriver> {
        self.spec
            .log_driver
            .as_ref()
            .or(self.default_log_driver.as_ref())
    }

    /// The run of the job that it belongs to, from 0.
    pub fn job_iteration(&self) -> Option<u64> {
        self.runs_once.then(|| self.spec_version.saturating_sub(1))
    }

    /// Whether it belongs to a job and has run to its end.
    pub fn is_done(&self) -> bool {
        self.runs_once && self.status.state == TaskState::Complete
    }

    /// Whether its addresses are in use, which they are until it has ended.
    pub fn holds_addresses(&self) -> bool {
        !self.status.state.is_terminal()
    }

    /// Its addresses in that network.
    pub fn addresses_in(&self, network: &NetworkId) -> impl Iterator<Item = IpAddr> {
        self.attachments
            .iter()
            .filter(move |a| a.network == *network)
            .flat_map(|a| self.addresses_of(a))
    }

    /// Its addresses in the network of an attachment, without those of a family that its container
    /// has switched off.
    pub fn addresses_of(&self, attachment: &NetworkAttachment) -> impl Iterator<Item = IpAddr> {
        let has_ipv6 = self.spec.has_ipv6(&attachment.network);
        let addresses = attachment.addresses.iter().map(IpNet::addr);
        addresses.filter(move |address| has_ipv6 || address.is_ipv4())
    }
}

/// Name of a task's container, `<service>.<slot>.<task id>`; `None` for an attachment, whose
/// container orchd did not create.
pub fn container_name(task: &Task) -> Option<String> {
    match &task.owner {
        TaskOwner::Service { name, slot, .. } => Some(format!("{name}.{slot}.{}", task.id)),
        TaskOwner::Attachment { .. } => None,
    }
}

/// The place of a task in its service. A later task in the same slot replaces it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SlotId {
    /// A replica's number: from 1, and from 0 in jobs, as in Swarm.
    Number(u64),
    /// The node, in a service that runs on every one.
    Node(NodeId),
}

impl SlotId {
    /// The replica's number; `None` in a service that runs on every node.
    pub fn number(&self) -> Option<u64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Node(_) => None,
        }
    }
}

impl fmt::Display for SlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Node(node) => write!(f, "{node}"),
        }
    }
}

/// What a task belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskOwner {
    /// One of a service's tasks.
    Service {
        /// The service.
        id: ServiceId,
        /// Its name when the task was made: part of the container's name.
        name: String,
        /// Its place in the service.
        slot: SlotId,
        /// Its labels when the task was made, for templates.
        #[serde(default)]
        labels: Parsed<ServiceOptions>,
    },
    /// A container that a user attached to a cluster network on a host's own engine
    /// (`docker run --network`). The engine runs it; the cluster only lends it an address.
    Attachment {
        /// The engine's endpoint id.
        endpoint: String,
        /// Whether it is a Docker Swarm's container, on a copy of that Swarm's network.
        #[serde(default)]
        of_swarm: bool,
    },
}

/// What a task runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    /// The container.
    pub container: ContainerSpec,
    /// Limits and reservations.
    pub resources: Resources,
    /// What happens when it ends; `None` is Docker's default.
    pub restart: Option<RestartPolicy>,
    /// Where it may run.
    pub placement: Placement,
    /// Networks it is attached to; none means the ingress network.
    pub networks: Vec<NetworkAttachmentConfig>,
    /// Log driver; `None` is the cluster's, or the engine's own.
    pub log_driver: Option<LogDriver>,
    /// Raised by every `--force`.
    pub force_update: u64,
}

impl TaskSpec {
    /// Whether the container uses IPv6 in a network that has it. Kernel parameters of the container
    /// or of its interface can switch that off.
    pub fn has_ipv6(&self, network: &NetworkId) -> bool {
        let is_off = |scope: &str| {
            let name = format!("net.ipv6.conf.{scope}.disable_ipv6");
            self.container
                .sysctls
                .get(&name)
                .is_some_and(|value| value == "1")
        };
        let configs = self.networks.iter().filter(|n| n.target == *network);
        let mut of_interface = configs.flat_map(NetworkAttachmentConfig::sysctls);
        !is_off("all")
            && !is_off("default")
            && !of_interface.any(|set| set == "net.ipv6.conf.IFNAME.disable_ipv6=1")
    }

    /// Whether it shares its host's own network.
    pub fn is_on_host(&self) -> bool {
        self.networks.iter().any(|n| n.target == NetworkId::HOST)
    }
}

/// Limits and reservations of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// What it may not exceed.
    pub limits: ResourceAmounts,
    /// What a node must have free for it.
    pub reservations: ResourceAmounts,
    /// Generic resources that a node must have free.
    #[serde(default)]
    pub generic: GenericAmounts,
    /// Bytes that it may swap beyond its limit of memory; -1 is no limit. `None` for the engine's
    /// default.
    #[serde(default)]
    pub swap_bytes: Option<i64>,
    /// How readily its memory is swapped, from 0 to 100; -1 is the kernel's own, as `None` is.
    #[serde(default)]
    pub memory_swappiness: Option<i64>,
}

/// Amounts of resources; 0 is "not given".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceAmounts {
    /// Billionths of a CPU.
    pub nano_cpus: u64,
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// Processes; limits only.
    pub pids: u64,
}

/// What happens when a task ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartPolicy {
    /// In which cases a new task replaces it.
    pub condition: RestartCondition,
    /// Pause before the new task starts; `None` is 5 s.
    pub delay: Option<Duration>,
    /// Maximum number of restarts; 0 for no limit.
    pub max_attempts: u64,
    /// Only restarts within this time count; `None` counts all.
    pub window: Option<Duration>,
}

impl RestartPolicy {
    /// Docker's default pause before a restart.
    pub const DEFAULT_DELAY: Duration = Duration::from_secs(5);
}

/// In which cases a new task replaces an ended one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartCondition {
    /// Never.
    None,
    /// When it failed.
    OnFailure,
    /// Always.
    Any,
}

/// Where a task may run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Expressions such as `node.labels.zone==a`; all must hold.
    pub constraints: Parsed<Constraints>,
    /// Spread over the values of these labels first.
    pub preferences: Vec<String>,
    /// Tasks of one service per node at most; 0 is no limit.
    pub max_replicas: u64,
    /// Platforms of the image as (os, architecture); empty is any.
    pub platforms: Vec<(String, String)>,
}

/// A log driver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDriver {
    /// Its name.
    pub name: String,
    /// Its options.
    pub options: BTreeMap<String, String>,
}
