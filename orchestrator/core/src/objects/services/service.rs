//! A service: how many tasks of what kind, and how clients find them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::base::ids::{NetworkId, ServiceId, TaskId};
use crate::base::time::Timestamp;
use crate::objects::net::Protocol;
use crate::objects::options::Parsed;
use crate::objects::options::endpoint::rest_of_addresses;
pub use crate::objects::ports::{EndpointMode, EndpointSpec, PortConfig, PublishMode};
use crate::objects::task::{NetworkAttachmentConfig, TaskSpec};
use crate::objects::token::Rights;
use crate::objects::{Balance, JobRun, Meta, RegistryCredentials, Runs, ServiceOptions, Trial};

/// A service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Its id.
    pub id: ServiceId,
    /// Versions and times.
    pub meta: Meta,
    /// What the user asks for now.
    pub spec: ServiceSpec,
    /// Counts changes of the spec; tasks have the value from which they were made.
    pub spec_version: u64,
    /// What the user asked for before, for a rollback.
    pub previous_spec: Option<Box<ServiceSpec>>,
    /// How clients find it: allocated addresses and ports.
    pub endpoint: Endpoint,
    /// The progress of the current update.
    pub update_status: Option<UpdateStatus>,
    /// The progress of a job; `None` for other services.
    #[serde(default)]
    pub job: Option<JobRun>,
    /// The credentials to pull its image; `None` if each node uses its own, if any.
    #[serde(default)]
    pub credentials: Option<RegistryCredentials>,
    /// Its scheduled runs, while orchd runs it on a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<Runs>,
    /// Its rebalancing, if that was ever asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<Box<Balance>>,
    /// Set until a Compose service's new spec has proved itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<Trial>,
    /// For a sidecar that a deployer has deployed: its rights, which no owner may exceed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployer: Option<Box<Rights>>,
    /// Whether a Compose command has stopped it. It then gets no tasks, whatever its spec says.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stopped: bool,
    /// If only `compose restart` has changed its task spec lately: the `force_update` before that.
    /// All tasks since then share their containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted_from: Option<u64>,
}

impl Service {
    /// Whether it is meant to have no tasks: it is stopped, or scaled to zero.
    pub fn is_off(&self) -> bool {
        self.is_stopped || self.spec.replicas() == Some(0)
    }

    /// Whether users ask the same of two versions of a service.
    pub fn asks_the_same(&self, other: &Self) -> bool {
        self.spec == other.spec && self.is_stopped == other.is_stopped
    }

    /// Whether its tasks run to their end once: it is a job, or runs on a schedule like one.
    pub fn runs_once(&self) -> bool {
        self.spec.mode.is_job() || self.runs.is_some()
    }

    /// For how long the address of an ended task leads to other tasks; `None` if it does not.
    pub fn rest_of_addresses(&self) -> Option<Duration> {
        self.spec.rest_of_addresses(self.endpoint.spec.mode)
    }

    /// Which run of a job this is, from 0.
    pub fn job_iteration(&self) -> u64 {
        self.spec_version.saturating_sub(1)
    }

    /// Whether an update or a rollback has begun and not ended, even if it is paused.
    pub fn is_updating(&self) -> bool {
        use UpdateState as S;
        let state = self.update_status.as_ref().map(|status| status.state);
        !matches!(state, None | Some(S::Completed | S::RollbackCompleted))
    }

    /// Whether an update or a rollback has paused after a failure.
    pub fn has_failed_update(&self) -> bool {
        let state = self.update_status.as_ref().map(|status| status.state);
        matches!(
            state,
            Some(UpdateState::Paused | UpdateState::RollbackPaused)
        ) && self.canary().is_none()
    }

    /// The canary phase of its update, until that is promoted or rolled back.
    pub fn canary(&self) -> Option<CanaryPhase> {
        self.update_status.as_ref()?.canary
    }

    /// The ports that each of its tasks uses on its own host only.
    pub fn host_ports(&self) -> BTreeSet<(Protocol, u16)> {
        let ports = self.endpoint.ports.iter();
        ports
            .filter(|p| p.mode == PublishMode::Host)
            .filter_map(|p| Some((p.protocol, p.published?)))
            .collect()
    }
}

/// What the user asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// Unique name, a DNS label.
    pub name: String,
    /// User labels of the service.
    pub labels: Parsed<ServiceOptions>,
    /// What each task runs.
    pub task: TaskSpec,
    /// How many tasks, and where.
    pub mode: ServiceMode,
    /// Networks given at the top level of the spec, as API versions before 1.44 do.
    #[serde(default)]
    pub networks: Vec<NetworkAttachmentConfig>,
    /// How an update replaces tasks; `None` is Docker's default.
    pub update: Option<UpdateConfig>,
    /// How a rollback replaces tasks; `None` is Docker's default.
    pub rollback: Option<UpdateConfig>,
    /// How clients find it.
    pub endpoint: EndpointSpec,
}

impl ServiceSpec {
    /// The networks its tasks are attached to; none means the ingress network. Networks of the task
    /// spec take precedence over those at the top level.
    pub fn networks(&self) -> &[NetworkAttachmentConfig] {
        if self.task.networks.is_empty() {
            &self.networks
        } else {
            &self.task.networks
        }
    }

    /// Whether its tasks share their hosts' own network, and have no address of the cluster.
    pub fn is_on_host(&self) -> bool {
        self.task.is_on_host()
    }

    /// Whether its tasks get an address in a network of the cluster.
    #[must_use]
    pub fn needs_network(&self) -> bool {
        let options = self.task.container.options();
        !self.is_on_host() && !options.no_network && options.namespaces.network.is_none()
    }

    /// Whether it publishes ports on the host's network, where they only affect placement.
    pub fn publishes_on_host(&self) -> bool {
        self.is_on_host() && !self.endpoint.ports.is_empty()
    }

    /// Whether it asks to roll back a failed rollback, which pauses instead.
    pub fn rolls_back_rollback(&self) -> bool {
        self.rollback
            .as_ref()
            .is_some_and(|config| config.failure_action == FailureAction::Rollback)
    }

    /// The options in its labels.
    pub fn options(&self) -> &ServiceOptions {
        self.labels.options()
    }

    /// For how long the address of an ended task leads to other tasks in this mode, if it does.
    pub fn rest_of_addresses(&self, mode: EndpointMode) -> Option<Duration> {
        rest_of_addresses(&self.labels, &self.options().endpoint, mode)
    }

    /// The name of the group with which it sleeps, if it does.
    pub fn sleep_group(&self) -> Option<&str> {
        self.options().sleep.as_ref()?;
        Some(crate::objects::token::stack_of(&self.labels).unwrap_or(&self.name))
    }

    /// The number of tasks that must always run; `None` for modes without such a number.
    pub fn replicas(&self) -> Option<u64> {
        match self.mode {
            ServiceMode::Replicated { replicas } => Some(replicas),
            ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => {
                None
            }
        }
    }
}

/// How many tasks, and where.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceMode {
    /// A number of tasks, wherever they fit.
    Replicated {
        /// How many.
        replicas: u64,
    },
    /// One task on every node that fits.
    Global,
    /// A number of tasks that each run to their end once.
    ReplicatedJob {
        /// How many run at a time.
        max_concurrent: u64,
        /// How many there are.
        total_completions: u64,
    },
    /// One task on every node that fits, which runs to its end once.
    GlobalJob,
}

impl ServiceMode {
    /// Whether its tasks run to their end once.
    pub fn is_job(&self) -> bool {
        match self {
            Self::Replicated { .. } | Self::Global => false,
            Self::ReplicatedJob { .. } | Self::GlobalJob => true,
        }
    }
}

/// How an update or rollback replaces tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateConfig {
    /// Tasks replaced at a time; 0 is all at once.
    pub parallelism: u64,
    /// Pause between replacements.
    pub delay: Duration,
    /// What to do when new tasks fail.
    pub failure_action: FailureAction,
    /// How long a new task is watched for failure.
    pub monitor: Option<Duration>,
    /// Share of failed tasks, in millionths, that an update tolerates.
    pub max_failure_millionths: u32,
    /// Whether the old task stops first or the new one starts first.
    pub order: UpdateOrder,
}

impl UpdateConfig {
    /// Docker's time to watch a new task for failure.
    pub const DEFAULT_MONITOR: Duration = Duration::from_secs(5);
}

impl Default for UpdateConfig {
    /// Docker's defaults: one task at a time, without pauses, stopping at the first failure.
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            failure_action: FailureAction::Pause,
            monitor: None,
            max_failure_millionths: 0,
            order: UpdateOrder::StopFirst,
        }
    }
}

/// What to do when new tasks fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureAction {
    /// Stop the update where it is.
    Pause,
    /// Continue the update.
    Continue,
    /// Return to the previous spec.
    Rollback,
}

/// Whether the old task stops first or the new one starts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateOrder {
    /// The old task stops before the new one starts.
    StopFirst,
    /// The new task runs before the old one stops.
    StartFirst,
}

/// How clients find a service, as allocated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The spec for which the rest was allocated.
    pub spec: EndpointSpec,
    /// Ports with every published port chosen.
    pub ports: Vec<PortConfig>,
    /// Virtual addresses, one per network; none in DNS round robin.
    pub vips: Vec<VirtualIp>,
    /// Retired addresses of its tasks, if clients use the addresses of tasks.
    #[serde(default)]
    pub retired: Vec<RetiredAddress>,
    /// For each port with an HTTP route, the port of the proxy's gateway.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub routes: BTreeMap<u16, u16>,
}

/// An address of an ended task that clients may still use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredAddress {
    /// The network.
    pub network: NetworkId,
    /// The address.
    pub address: IpAddr,
    /// When it is removed from the list.
    pub until: Timestamp,
}

/// A service's virtual address in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VirtualIp {
    /// The network.
    pub network: NetworkId,
    /// The address with the prefix length of its subnet (host bits set).
    pub address: IpNet,
    /// Whether the spec has chosen it, so that the service's task has it too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fixed: bool,
}

/// The progress of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    /// Its state.
    pub state: UpdateState,
    /// When it began.
    pub started_at: Timestamp,
    /// When it ended.
    pub completed_at: Option<Timestamp>,
    /// A message for users.
    pub message: String,
    /// Set while only a canary runs the new spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<CanaryPhase>,
    /// Why the update was undone, if this is an automatic rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_cause: Option<String>,
    /// The task that has paused the update, but still runs. If it recovers, the update continues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_task: Option<TaskId>,
}

/// The first phase of a canary update. Meanwhile, the service's previous spec is the stable one,
/// which all tasks except the canary run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryPhase {
    /// The `spec_version` of new tasks of the stable spec.
    pub stable_version: u64,
}

impl UpdateStatus {
    /// The status of an update or rollback that begins `now`.
    pub(crate) fn begin(state: UpdateState, now: Timestamp, message: impl Into<String>) -> Self {
        Self {
            state,
            started_at: now,
            completed_at: None,
            message: message.into(),
            canary: None,
            rollback_cause: None,
            awaited_task: None,
        }
    }

    /// The status of an automatic rollback that begins `now`.
    pub(crate) fn rolling_back(now: Timestamp, cause: &str) -> Self {
        let message = format!("update rolled back {cause}");
        Self {
            rollback_cause: Some(message.clone()),
            ..Self::begin(UpdateState::RollbackStarted, now, message)
        }
    }

    /// The status of an ordinary update that begins `now`.
    pub(crate) fn updating(now: Timestamp) -> Self {
        Self::begin(UpdateState::Updating, now, "update in progress")
    }

    /// Whether tasks are being replaced, by an update or by a rollback.
    pub fn is_in_progress(&self) -> bool {
        matches!(
            self.state,
            UpdateState::Updating | UpdateState::RollbackStarted
        )
    }
}

/// The state of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateState {
    /// Tasks are being replaced.
    Updating,
    /// Stopped because of failures, or held at its canary.
    Paused,
    /// Done.
    Completed,
    /// The rollback is running.
    RollbackStarted,
    /// The rollback stopped because of failures.
    RollbackPaused,
    /// The rollback is done.
    RollbackCompleted,
}
