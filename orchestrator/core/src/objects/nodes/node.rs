//! A host that joined the cluster.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use orch_common::labels::node::PUBLIC_ADDRESS;
use serde::{Deserialize, Serialize};

use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::objects::Level;
use crate::objects::ca::Fingerprint;
use crate::objects::disk::{DiskVolume, DiskVolumes};
use crate::objects::encryption::NodeEncryption;
use crate::objects::floating::AddressReports;
use crate::objects::net::Protocol;
use crate::objects::options::Parsed;
use crate::objects::{
    GenericResources, HostRanges, HostRules, Labels, Meta, NodeOptions, VolumeMark,
};

/// A host of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its id, the common name of its certificate.
    pub id: NodeId,
    /// Versions and times.
    pub meta: Meta,
    /// What the user may change.
    pub spec: NodeSpec,
    /// What the host reported of itself; `None` before its first report.
    pub description: Option<NodeDescription>,
    /// What the managers know of its health.
    pub status: NodeStatus,
    /// Present on managers.
    pub manager: Option<ManagerStatus>,
    /// Published ports that processes of the host listen on too.
    #[serde(default)]
    pub taken_ports: BTreeSet<TakenPort>,
    /// What new published ports must respect on its host.
    #[serde(default, skip_serializing_if = "HostRules::is_empty")]
    pub rules: HostRules,
    /// Why its last request for a certificate was refused, as a message for users.
    #[serde(default)]
    pub certificate_refusal: Option<String>,
    /// Its encrypted tunnel, while a network needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<NodeEncryption>,
    /// Why it cannot run tasks although its orchd answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfit: Option<Unfit>,
    /// Present while it does not answer. A node that is down without one is not expected back: it
    /// has left the swarm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<Outage>,
    /// Whether no other node answers it through the tunnel.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
    /// Whether it can hold each floating IP, and does.
    #[serde(default, skip_serializing_if = "AddressReports::is_empty")]
    pub floating: AddressReports,
}

/// The time in which a node does not answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// Since when the current leader misses the node, by that leader's clock.
    pub since: Timestamp,
    /// Whether it has lasted so long that Docker Swarm would have replaced the node's tasks.
    pub is_long: bool,
    /// Whether its kernel answers probes; `None` until that is known. The leader keeps this
    /// current while the node has the current copy of a volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_answers: Option<bool>,
}

/// A fault that keeps a node from running tasks, such as a dead engine or a stalled disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfit {
    /// The fault, as a message for users: a short label, a colon, and the details.
    pub cause: String,
    /// When the node last worked, by the leader's clock.
    pub since: Timestamp,
    /// Set once a fault of the engine or of a disk has lasted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageFault>,
}

/// How a node's fault concerns its volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageFault {
    /// The engine or orchd's own disk has failed. No task starts, but running ones may still work.
    Engine,
    /// The disk with the volumes takes no writes.
    Disk,
}

impl Unfit {
    /// The cause in a few words, for lists.
    pub fn label(&self) -> &str {
        self.cause.split(':').next().unwrap_or_default()
    }
}

/// A published port of the cluster on which a process of the host listens too. Clients from outside
/// no longer reach that process, unless it keeps the port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TakenPort {
    /// Transport protocol.
    pub protocol: Protocol,
    /// The port.
    pub port: u16,
    /// The process that listens, such as `nginx (pid 123)`.
    pub holder: String,
    /// Whether the process keeps the port, because that was published without this node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kept: bool,
}

impl Node {
    /// Whether its engine can have this runtime. An engine does not list containerd's shims, such
    /// as `io.containerd.kata.v2`, which need no configuration.
    pub fn has_runtime(&self, name: &str) -> bool {
        name.contains('.')
            || self
                .description
                .iter()
                .any(|host| host.runtimes.contains(name))
    }

    /// The most addresses that count in [`NodeDescription::addresses`].
    pub const MAX_ADDRESSES: usize = 32;

    /// The address of its tunnel packets; `None` before its first session.
    pub fn underlay(&self) -> Option<IpAddr> {
        self.description
            .as_ref()
            .and_then(|d| d.data_path_address)
            .or(self.status.address)
    }

    /// The address that packets to `address` have on its host, which differs behind its NAT.
    pub fn behind_nat(&self, address: IpAddr) -> IpAddr {
        let host = self.description.as_ref();
        let private = host.and_then(|host| host.private_address);
        private
            .filter(|_| self.underlay() == Some(address))
            .unwrap_or(address)
    }

    /// Where API clients reach it, if not at the address that it advertises.
    pub fn public_address(&self) -> Option<IpAddr> {
        self.spec.labels.get(PUBLIC_ADDRESS)?.parse().ok()
    }

    /// Largest IP packet, in bytes, that its interface to the other nodes takes, if that is known.
    pub fn packet_bytes(&self) -> Option<u32> {
        self.description.as_ref()?.packet_bytes
    }

    /// Its host name, or its id before it has reported one.
    pub fn name(&self) -> &str {
        let hostname = self.description.as_ref().map(|d| d.hostname.as_str());
        hostname.unwrap_or(self.id.as_str())
    }

    /// Its current role: a demoted manager stays one until the raft group continues without it.
    pub fn serves_as(&self) -> Role {
        match self.manager {
            Some(_) => Role::Manager,
            None => self.spec.role,
        }
    }

    /// Whether it was demoted, but is still in the raft group.
    pub fn is_being_demoted(&self) -> bool {
        self.spec.role == Role::Worker && self.serves_as() == Role::Manager
    }

    /// Whether it has reported an orchd below this level.
    pub fn is_below(&self, level: Level) -> bool {
        self.description.iter().any(|known| known.level < level)
    }

    /// Whether it takes new tasks.
    pub fn is_open(&self) -> bool {
        self.unfit.is_none()
            && self.status.state == NodeState::Ready
            && self.spec.availability == Availability::Active
    }

    /// Why it cannot carry encrypted networks; `None` if it can.
    pub fn encryption_fault(&self) -> Option<&str> {
        match &self.encryption {
            Some(known) => known.report.fault.as_deref(),
            None => Some("it has not reported a key yet"),
        }
    }

    /// Why it is unfit, unless it is lost: then that report is stale.
    pub fn current_fault(&self) -> Option<&Unfit> {
        self.unfit
            .as_ref()
            .filter(|_| self.status.state == NodeState::Ready)
    }

    /// The lasting fault of its engine or disk, while its orchd answers.
    pub fn storage_fault(&self) -> Option<StorageFault> {
        match self.may_serve() {
            true => self.unfit.as_ref()?.storage,
            false => None,
        }
    }

    /// Whether it is up, and has no lasting fault of its engine or disk.
    pub fn provides_volumes(&self) -> bool {
        self.may_serve() && self.storage_fault().is_none()
    }

    /// Its state for users. An unfit node is down, as in Swarm, although its tasks may still serve.
    pub fn shown_state(&self) -> NodeState {
        self.current_fault()
            .map_or(self.status.state, |_| NodeState::Down)
    }

    /// Whether its engine has a volume, as last reported.
    pub fn has_volume(&self, name: &str) -> bool {
        self.description.iter().any(|known| known.has_volume(name))
    }

    /// The copies in one of its volumes, as last reported. `None` if that has no marker.
    pub fn disk_volume(&self, name: &str) -> Option<&DiskVolume> {
        self.description.as_ref()?.copies.get(name)
    }

    /// Whether its last report lists the copies in its volumes.
    pub fn reports_copies(&self) -> bool {
        self.description
            .iter()
            .any(|known| !known.has_unknown_copies)
    }

    /// See [`NodeDescription::has_stale_volumes`].
    pub fn has_stale_volumes(&self) -> bool {
        self.description.iter().any(|known| known.has_stale_volumes)
    }

    /// Whether the data of one of its volumes is stored outside of the node.
    pub fn shares_volume(&self, name: &str) -> bool {
        let mark = VolumeMark::of(name);
        self.description
            .iter()
            .any(|known| known.shared_volumes.contains(&mark))
    }

    /// Whether one of its volumes has only files that any node can get, and so no data to lose.
    pub fn has_unchanged_volume(&self, name: &str) -> bool {
        let mark = VolumeMark::of(name);
        self.description
            .iter()
            .any(|known| known.unchanged_volumes.contains(&mark))
    }

    /// Whether it has been silent for longer than a reboot or a short outage takes.
    pub fn is_lost(&self) -> bool {
        !self.may_serve() && self.outage.is_none_or(|outage| outage.is_long)
    }

    /// Whether it is down and not expected back.
    pub fn has_left(&self) -> bool {
        self.status.state == NodeState::Down && self.outage.is_none()
    }

    /// Whether only its orchd is known to be down, so that its tasks may run and have clients.
    pub fn may_run_unattended(&self) -> bool {
        let mut outage = self.outage.iter();
        self.status.state == NodeState::Down && outage.any(|own| own.host_answers != Some(false))
    }

    /// Whether clients may be sent to its tasks.
    pub fn may_serve(&self) -> bool {
        !matches!(self.status.state, NodeState::Down | NodeState::Unreachable)
    }
}

/// What the user may change of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// A name given by the user; usually none.
    pub name: Option<String>,
    /// Labels for placement.
    pub labels: Parsed<NodeOptions>,
    /// The role it should have.
    pub role: Role,
    /// Whether tasks may be placed on it.
    pub availability: Availability,
}

impl NodeSpec {
    /// The options that its labels give.
    pub fn options(&self) -> NodeOptions {
        *self.labels.options()
    }
}

/// The role of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Runs tasks.
    #[default]
    Worker,
    /// Also keeps a copy of the cluster's state, and can become the leader.
    Manager,
}

/// Whether tasks may be placed on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    /// Takes new tasks.
    Active,
    /// Keeps its tasks, takes no new ones.
    Pause,
    /// Its tasks move elsewhere.
    Drain,
}

/// Health of a node as seen by the managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// Has not opened a session yet.
    Unknown,
    /// Missed its heartbeats.
    Down,
    /// Reports in time.
    Ready,
    /// Docker's state for a node that disconnected; orchd never sets it.
    Disconnected,
    /// Neither its daemon nor its host answers: it gets no clients, but its tasks are not replaced
    /// yet.
    Unreachable,
}

/// What the managers know of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its health.
    pub state: NodeState,
    /// Why, as a message for users; empty when ready.
    pub message: String,
    /// Underlay address: where other nodes send its tunnel packets.
    pub address: Option<IpAddr>,
}

/// What a host reports of itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeDescription {
    /// Its hostname.
    pub hostname: String,
    /// `x86_64`, `aarch64`, ... as the engine reports it.
    pub architecture: String,
    /// `linux`.
    pub os: String,
    /// Billionths of a CPU.
    pub nano_cpus: u64,
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// Version of the host's container engine.
    pub engine_version: String,
    /// Labels of the engine, for placement.
    pub engine_labels: Labels,
    /// Plugins of the engine as (type, name).
    pub plugins: Vec<(String, String)>,
    /// The runtimes that its engine is configured with.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub runtimes: BTreeSet<String>,
    /// Further resources that its operator declares.
    #[serde(default)]
    pub generic: GenericResources,
    /// Whether its operator lets containers have devices and privileges of the host.
    #[serde(default)]
    pub allows_privileges: bool,
    /// The address for its tunnel packets.
    pub data_path_address: Option<IpAddr>,
    /// Largest IP packet, in bytes, that the device with this address takes.
    #[serde(default)]
    pub packet_bytes: Option<u32>,
    /// Behind one-to-one NAT: the address of its interface, to which the data path address is
    /// translated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub private_address: Option<IpAddr>,
    /// The issuer of its certificate, and the roots that it trusts.
    #[serde(default)]
    pub tls: Option<TlsInfo>,
    /// Address ranges that it uses outside of the cluster.
    #[serde(default)]
    pub ranges: HostRanges,
    /// The addresses under which other hosts may see it and its tasks, the most likely first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Version of its orchd.
    pub orchd: String,
    /// The level of its orchd.
    pub level: Level,
    /// Named volumes that only its engine has.
    #[serde(default)]
    pub volumes: BTreeSet<String>,
    /// The marks of further ones.
    #[serde(default)]
    pub more_volumes: BTreeSet<VolumeMark>,
    /// The marks of volumes that a driver or a file server provides.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub shared_volumes: BTreeSet<VolumeMark>,
    /// The marks of volumes that have only the files that orchd has put there.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unchanged_volumes: BTreeSet<VolumeMark>,
    /// The stacks and Compose projects that have volumes on it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub volume_owners: BTreeSet<String>,
    /// The copies in those of its volumes that a cluster has tracked.
    #[serde(default, skip_serializing_if = "DiskVolumes::is_empty")]
    pub copies: DiskVolumes,
    /// Set by a restore of the cluster, until the host reports its volumes again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stale_volumes: bool,
    /// Set by the store's migration if the report could not list `copies`, until the next one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unknown_copies: bool,
    /// What distinguishes it from a copy of it.
    #[serde(default)]
    pub host: HostIdentity,
    /// Which of its disks is full, as a message for users. It can start no tasks then.
    #[serde(default)]
    pub full_disk: Option<String>,
}

/// The ids that distinguish a host from a copy of it. An empty one is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HostIdentity {
    /// A digest of the ids of its system and its hardware.
    #[serde(default)]
    pub machine: String,
    /// The id of its engine.
    #[serde(default)]
    pub engine: String,
    /// A digest of the id that its kernel draws at each boot.
    #[serde(default)]
    pub boot: String,
}

impl HostIdentity {
    /// Whether both may be the same host, perhaps before and after a reboot.
    pub fn may_be(&self, other: &Self) -> bool {
        may_equal(&self.machine, &other.machine) && may_equal(&self.engine, &other.engine)
    }

    /// Whether both may be the same host since its last boot.
    pub fn is_same_boot(&self, other: &Self) -> bool {
        self.may_be(other) && may_equal(&self.boot, &other.boot)
    }
}

fn may_equal(one: &str, other: &str) -> bool {
    one.is_empty() || other.is_empty() || one == other
}

impl NodeDescription {
    /// Whether its engine has a volume.
    pub fn has_volume(&self, name: &str) -> bool {
        self.volumes.contains(name) || self.more_volumes.contains(&VolumeMark::of(name))
    }
}

/// The issuer of a node's certificate, and the roots that the node trusts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TlsInfo {
    /// The root of the authority that issued its certificate.
    pub issuer: Option<Fingerprint>,
    /// The roots that it trusts, the latest last.
    pub roots: Vec<Fingerprint>,
    /// Its public key. A certificate for an earlier key is worth nothing once it has ended.
    #[serde(default)]
    pub key: Option<Fingerprint>,
}

/// How the other managers know a manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerStatus {
    /// Its raft member id; never reused.
    pub raft_id: u64,
    /// Where it serves node-to-node calls.
    pub address: SocketAddr,
}
