//! What one node's data plane must hold, as one pure value.
//!
//! [`DesiredNetwork`] is computed from the committed store, once for all nodes except for the ports
//! that a host publishes only for its own tasks. The dispatcher sends it as differences, and the
//! data plane compares it with what it holds and applies it. Nothing here knows about BPF maps,
//! links or namespaces.

mod desired;
mod groups;
mod names;
pub(crate) mod packed;
pub mod policy;
mod resolver;
pub mod suggest;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub(crate) use desired::translates_ipv6;
pub use desired::{CommonNetwork, common, desired, identity_of, names_key, published_here};
pub(crate) use desired::{drain_time, endpoint_mode, is_on_down_node, removed_service};

pub use groups::{Group, GroupKind};
pub use names::{Known, reverse_name};
pub use resolver::{Found, Resolver, SearchList};

use crate::base::difference::{Whole, differences};
use crate::base::ids::NetworkId;
pub use crate::objects::SleepPhase;
pub use crate::objects::ban::Until;
use crate::objects::encryption::{Encryption, HostKeys};
pub use crate::objects::floating::Announce;
pub use crate::objects::net::{Family, Frontend, Protocol, Rate, Sources, Subnet, Vni};
pub use crate::objects::options::balancing::{Algorithm, Locality};
use policy::{Identity, Owner, Policy};

/// The addresses of names, by network and name.
pub type Names = OrdMap<(Vni, String), BTreeSet<IpAddr>>;

/// An overlay network as a data plane sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayNetwork {
    /// The id of the network object.
    pub id: NetworkId,
    /// Its name in lower case: names in the network may end with it, after a dot.
    #[serde(default)]
    pub name: String,
    /// Its address ranges.
    pub subnets: Vec<Subnet>,
    /// Whether tasks on it must not reach the outside.
    pub internal: bool,
    /// How its packets travel between hosts.
    #[serde(default, skip_serializing_if = "Encryption::is_plain")]
    pub encryption: Encryption,
    /// Whether its gateway's address stands for the task's node, as under Docker Compose.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gateway_is_host: bool,
}

/// A host's end of the encrypted tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptingHost {
    /// The number from which its addresses inside the tunnel follow.
    pub number: u16,
    /// Its public keys.
    pub keys: HostKeys,
    /// Whether it cannot encrypt at the moment. Connections to it are refused meanwhile.
    pub has_fault: bool,
}

/// A floating IP as a data plane sees it. The fields are those of
/// [`FloatingIp`](crate::objects::FloatingIp), with underlay addresses for the nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "see `FloatingIp`")]
pub struct Floating {
    pub number: u8,
    pub announce: Announce,
    pub holders: BTreeSet<IpAddr>,
    pub previous: Option<IpAddr>,
    pub epoch: u32,
    pub is_announced: bool,
    pub is_verified: bool,
}

/// The backends of a frontend, and how clients reach them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// Name of the service, under which its frontends are counted together.
    pub service: String,
    /// The tasks that serve clients. If the set is empty, the frontend refuses connections.
    pub backends: BTreeSet<Backend>,
    /// For how many seconds after its last connection a client gets the same backend again; `None`
    /// for no affinity.
    pub affinity: Option<u32>,
    /// Whether answers go from the backend's host directly to the client.
    pub direct_return: bool,
    /// Which clients may connect.
    pub sources: Sources,
    /// Whether the address is a retired or a fixed one of a task: existing connections continue,
    /// and only new ones are routed to the backends.
    pub retired: bool,
    /// The load balancing algorithm; `None` for the default of each address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<Algorithm>,
    /// Which backends clients prefer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefer: Option<Locality>,
    /// The backends that get a fixed share of new connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<Canary>,
    /// Whether the first packet of each connection is held, until the service's [`SleepGate`] lets
    /// it pass.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds: bool,
    /// Whether its clients keep Linux's TCP timers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub linux_timers: bool,
}

/// A sleep group as a node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SleepGate {
    /// Its phase.
    pub phase: SleepPhase,
    /// Identifies the phase in reports.
    pub epoch: u64,
    /// Its services, as in [`Pool::service`].
    pub services: BTreeSet<String>,
    /// The addresses of their tasks. Their connections neither wake the group nor keep it awake.
    pub members: BTreeSet<(Vni, IpAddr)>,
    /// For a waking service, the members that it waits for. Holding their calls to it would be a
    /// deadlock.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub awaited: BTreeMap<String, BTreeSet<(Vni, IpAddr)>>,
    /// The waking services whose backends have not passed their health checks yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unhealthy: BTreeSet<String>,
}

/// The backends that run a service's new spec while its update is held.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// Their share of new connections.
    pub percent: u8,
    /// A subset of [`Pool::backends`].
    pub backends: BTreeSet<Backend>,
}

/// A live, healthy task that serves a frontend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Backend {
    /// Network over which the task is reached.
    pub vni: Vni,
    /// The task's address in that network; an entry of [`DesiredNetwork::endpoints`].
    pub address: IpAddr,
    /// The task's port; `None` keeps the port that the client used (VIPs).
    pub port: Option<u16>,
}

/// Everything that one node's data plane must hold.
///
/// Its large tables are persistent maps: copies are cheap, and comparing a value with one that it
/// was made from takes only as long as what differs.
///
/// Local task interfaces are not part of it: they come and go with the containers of the host,
/// through the engine's network driver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredNetwork {
    /// Store version it was computed from; acknowledged by the node once applied.
    pub version: u64,
    /// Underlay addresses of the nodes; tunnel packets from other addresses are dropped.
    pub peers: BTreeSet<IpAddr>,
    /// The overlay networks.
    pub networks: OrdMap<Vni, OverlayNetwork>,
    /// Every task address of the cluster and the underlay address of the node that hosts it,
    /// this node's own tasks included.
    pub endpoints: OrdMap<(Vni, IpAddr), IpAddr>,
    /// The backends of each frontend.
    pub frontends: OrdMap<Frontend, Pool>,
    /// Names in each network, in lower case without the final dot, and their addresses. With an
    /// empty set, the name exists but has no address, and no other server is asked for it.
    pub names: OrdMap<(Vni, String), BTreeSet<IpAddr>>,
    /// Names in each network that containers of a Docker Swarm have there, for
    /// [`Resolver::look_up_in_swarm`].
    #[serde(default)]
    pub swarm_names: OrdMap<(Vni, String), BTreeSet<IpAddr>>,
    /// For each Compose project, what the names of its services mean to its own tasks. Tasks
    /// with links have another entry: see [`names_key`].
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub project_names: OrdMap<String, Names>,
    /// The key in `project_names` for each task address of a Compose project.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub task_projects: OrdMap<(Vni, IpAddr), String>,
    /// Names of the cluster's addresses in each network, by the name that a resolver looks up for
    /// them ([`reverse_name`]). An empty text means that the address has no name.
    #[serde(default)]
    pub reverse_names: OrdMap<(Vni, String), String>,
    /// Endpoints that get no new clients and continue for their existing connections: each node
    /// reports how many it still routes there.
    #[serde(default)]
    pub draining: BTreeSet<(Vni, IpAddr)>,
    /// Endpoints of tasks that are not their service's primary. Connections that a frontend has
    /// routed to them are reset.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub standbys: BTreeSet<(Vni, IpAddr)>,
    /// Underlay addresses of the hosts that count as down. Connections with such a host end once it
    /// does not answer this host either.
    #[serde(default)]
    pub down: BTreeSet<IpAddr>,
    /// Those of `down` whose outage is still short: their own processes keep their connections.
    #[serde(default)]
    pub awaited_hosts: BTreeSet<IpAddr>,
    /// Endpoints on hosts of `down` whose tasks are not given up: they keep their connections.
    #[serde(default)]
    pub awaited: BTreeSet<(Vni, IpAddr)>,
    /// Largest IP packet, in bytes, that every host takes, as far as they have reported it. On one
    /// LAN, no router reports to a sender that a packet is too big for its receiver.
    #[serde(default)]
    pub packet_bytes: Option<u32>,
    /// Whether a network needs the encrypted tunnel.
    #[serde(default)]
    pub uses_encryption: bool,
    /// The hosts that have reported their keys, by their underlay addresses.
    #[serde(default)]
    pub encrypting: BTreeMap<IpAddr, EncryptingHost>,
    /// The values of the node labels that pools prefer, by label and underlay address.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub zones: OrdMap<String, BTreeMap<IpAddr, String>>,
    /// The addresses of this host's tasks that send nothing without a lease.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leased: BTreeSet<(Vni, IpAddr)>,
    /// The floating IPs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub floating: BTreeMap<IpAddr, Floating>,
    /// The policies, with the full names of services in their rules.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub policies: OrdMap<Owner, Policy>,
    /// Whose each task address, virtual IP and retired address is. Empty if there is no policy.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub identities: OrdMap<(Vni, IpAddr), Identity>,
    /// The clients that may not use published ports.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub bans: OrdMap<IpNet, Until>,
    /// The addresses that nodes have besides those in `peers`, each with its node's underlay
    /// address. Bans and rate limits do not apply to them.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub node_addresses: OrdMap<IpAddr, IpAddr>,
    /// The sleep groups, by name.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub sleep: OrdMap<String, SleepGate>,
    /// Whether TCP connections inside the cluster have short timers.
    #[serde(default)]
    pub short_timers: bool,
    /// The addresses of the tasks that keep Linux's timers all the same.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub linux_timers: BTreeSet<(Vni, IpAddr)>,
}

impl DesiredNetwork {
    /// Whether the network with this number is encrypted.
    pub fn is_encrypted(&self, vni: Vni) -> bool {
        let network = self.networks.get(&vni);
        network.is_some_and(|network| network.encryption == Encryption::Encrypted)
    }

    /// The floating IP with this address, if nodes serve it.
    pub fn served(&self, address: IpAddr) -> Option<&Floating> {
        self.floating.get(&address).filter(|ip| ip.is_verified)
    }

    /// Whether going back to the state `before` would send a network in plain text, accept a key
    /// that is no longer valid, or allow a connection that policy denies.
    pub fn is_stricter_than(&self, before: &Self) -> bool {
        let is_encrypted = |change: DiffItem<'_, '_, Vni, OverlayNetwork>| match change {
            DiffItem::Add(vni, _) | DiffItem::Update { new: (vni, _), .. } => {
                self.is_encrypted(*vni)
            }
            DiffItem::Remove(..) => false,
        };
        let encrypts_more = self.uses_encryption
            && (self.encrypting != before.encrypting
                || before.networks.diff(&self.networks).any(is_encrypted));
        encrypts_more || self.revokes_since(before)
    }

    /// Sets [`Self::uses_encryption`] after networks have changed.
    pub fn note_encryption(&mut self) {
        self.uses_encryption = self.networks.values().any(|n| !n.encryption.is_plain());
    }

    /// Adds to the common part what only one host has.
    pub fn on_host(mut self, version: u64, published: BTreeMap<Frontend, Pool>) -> Self {
        self.version = version;
        self.frontends.extend(published);
        self
    }

    /// The published ports, each with the address of the host that answers. Does not walk through
    /// the virtual addresses.
    pub fn published_ports(&self) -> impl Iterator<Item = (Protocol, u16, IpAddr)> {
        // Published ports are the last frontends in their order.
        let frontends = self.frontends.keys().rev();
        frontends.map_while(|frontend| match *frontend {
            Frontend::Published {
                protocol,
                port,
                address,
            } => Some((protocol, port, address)),
            Frontend::Vip { .. } | Frontend::Route { .. } => None,
        })
    }
}

impl Whole for OverlayNetwork {}
impl Whole for EncryptingHost {}
impl Whole for Floating {}
impl Whole for Policy {}
impl Whole for Identity {}
impl Whole for SleepGate {}
impl Whole for Until {}
impl Whole for Sources {}
impl Whole for Option<Algorithm> {}
impl Whole for Option<Locality> {}
impl Whole for Option<Canary> {}

differences! {
    /// What turns one desired state into another.
    NetworkDifference of DesiredNetwork {
        version: u64,
        peers: BTreeSet<IpAddr>,
        networks: OrdMap<Vni, OverlayNetwork>,
        endpoints: OrdMap<(Vni, IpAddr), IpAddr>,
        frontends: OrdMap<Frontend, Pool>,
        names: OrdMap<(Vni, String), BTreeSet<IpAddr>>,
        swarm_names: OrdMap<(Vni, String), BTreeSet<IpAddr>>,
        project_names: OrdMap<String, Names>,
        task_projects: OrdMap<(Vni, IpAddr), String>,
        reverse_names: OrdMap<(Vni, String), String>,
        draining: BTreeSet<(Vni, IpAddr)>,
        standbys: BTreeSet<(Vni, IpAddr)>,
        down: BTreeSet<IpAddr>,
        awaited_hosts: BTreeSet<IpAddr>,
        awaited: BTreeSet<(Vni, IpAddr)>,
        packet_bytes: Option<u32>,
        uses_encryption: bool,
        encrypting: BTreeMap<IpAddr, EncryptingHost>,
        zones: OrdMap<String, BTreeMap<IpAddr, String>>,
        leased: BTreeSet<(Vni, IpAddr)>,
        floating: BTreeMap<IpAddr, Floating>,
        policies: OrdMap<Owner, Policy>,
        identities: OrdMap<(Vni, IpAddr), Identity>,
        bans: OrdMap<IpNet, Until>,
        node_addresses: OrdMap<IpAddr, IpAddr>,
        sleep: OrdMap<String, SleepGate>,
        short_timers: bool,
        linux_timers: BTreeSet<(Vni, IpAddr)>,
    }
}

impl NetworkDifference {
    /// Whether a sleep group has changed. After a restart, a node must not let clients into a group
    /// that it has confirmed as closed.
    pub(crate) fn has_other_gates(&self) -> bool {
        self.sleep.is_some()
    }

    /// Whether a port is published that was not before, or the other way round.
    pub(crate) fn has_other_ports(&self) -> bool {
        let frontends = self.frontends.iter();
        let mut changed = frontends.flat_map(|pools| pools.gone.iter().chain(pools.new.keys()));
        changed.any(|frontend| matches!(frontend, Frontend::Published { .. }))
    }
}

differences! {
    /// What turns one pool into another. A large service can have many backends, so they are
    /// compared one by one.
    PoolDifference of Pool {
        service: String,
        backends: BTreeSet<Backend>,
        affinity: Option<u32>,
        direct_return: bool,
        sources: Sources,
        retired: bool,
        balance: Option<Algorithm>,
        prefer: Option<Locality>,
        canary: Option<Canary>,
        holds: bool,
        linux_timers: bool,
    }
}
