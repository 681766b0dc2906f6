//! What the programs would do with the first packet of a connection, host by host, and why.
//!
//! Pure: it decides in the same order as the programs, but on desired states instead of maps. So it
//! works for every host of the cluster, and sends nothing. The fixtures' `trace` checks that both
//! decide in the same way. Flows of existing connections are not considered.

mod access;
mod balance;
mod programs;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use orch_core::base::time::Timestamp;
use orch_core::networking::network::policy::Traffic;
use orch_core::networking::network::{
    Backend, DesiredNetwork, Family, Frontend, Pool, Protocol, Vni,
};
use orch_ebpf_common::{Address, DropReason, Timers};

use crate::maps::targets::Ejection;

/// A trace ends after this many hosts. No packet passes more.
const MAX_HOPS: usize = 256;

/// What the packet carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// An echo request.
    Ping,
    /// The first packet to a port.
    Port(Protocol, u16),
}

/// The packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Packet {
    /// Source address.
    pub source: IpAddr,
    /// Destination address.
    pub destination: IpAddr,
    /// What it carries.
    pub transport: Transport,
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (self.source, self.destination);
        match self.transport {
            Transport::Ping => write!(f, "ping {from} -> {to}"),
            Transport::Port(protocol, port) if to.is_ipv6() => {
                write!(f, "{protocol} {from} -> [{to}]:{port}")
            }
            Transport::Port(protocol, port) => write!(f, "{protocol} {from} -> {to}:{port}"),
        }
    }
}

/// The sender of the packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// The task that has the source address in this network.
    Task(Vni),
    /// A process of the host.
    Process,
    /// A client outside, or another host of the cluster.
    Outside,
}

/// A host as far as its programs' decisions depend on it.
#[derive(Debug, Clone, Default)]
pub struct Host {
    /// The desired state of its data plane, which hosts can share.
    pub desired: Arc<DesiredNetwork>,
    /// Frontends that this host has in addition.
    pub published: BTreeMap<Frontend, Pool>,
    /// Its own addresses, the one for tunnels included.
    pub addresses: BTreeSet<IpAddr>,
    /// Behind NAT, the address to which the one for tunnels is translated.
    pub private_address: Option<IpAddr>,
    /// UDP port of the tunnels; 0 if it is not known.
    pub tunnel_port: u16,
    /// The addresses of containers that are attached there. `None` if they are not known: then
    /// those that should be attached count as attached.
    pub attached: Option<BTreeSet<(Vni, IpAddr)>>,
    /// The ports of tasks that it avoids; `None` if they are not known.
    pub ejections: Option<Vec<Ejection>>,
    /// The timers of its containers' TCP connections; `None` if they are not known.
    pub timers: Option<Timers>,
}

impl Transport {
    fn traffic(self) -> Traffic {
        match self {
            Self::Ping => Traffic::Icmp,
            Self::Port(protocol, port) => Traffic::Port(protocol, port),
        }
    }
}

/// The hosts of a cluster, by their addresses for tunnels, and the names that users know.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The hosts.
    pub hosts: BTreeMap<IpAddr, Host>,
    /// Names of hosts.
    pub host_names: BTreeMap<IpAddr, String>,
    /// Names of networks.
    pub network_names: BTreeMap<Vni, String>,
    /// The current time, for bans.
    pub now: Timestamp,
    /// The outside DNS name by which the sender has found the destination.
    pub resolved: Option<String>,
}

/// What one host does with the packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hop {
    /// The host, by its address for tunnels.
    pub node: IpAddr,
    /// The program that sees the packet.
    pub program: &'static str,
    /// The packet as it comes in.
    pub packet: Packet,
    /// The decisions in their order, with the reasons.
    pub steps: Vec<String>,
    /// What happens to it: one outcome for each backend that may be chosen, otherwise one.
    pub outcomes: Vec<Outcome>,
}

/// What happens to a packet on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// A task of this host gets it.
    Delivered(Vni, IpAddr),
    /// It goes through the tunnel to another host, for a task there.
    Tunnelled {
        /// The other host.
        node: IpAddr,
        /// The network.
        vni: Vni,
        /// The packet as it leaves.
        packet: Packet,
    },
    /// The host's own stack gets it.
    Host,
    /// It leaves the cluster's networks, by the host's routing table.
    Outside(Packet),
    /// The program answers itself.
    Answered(Answer),
    /// It waits for a sleeping service.
    Held,
    /// It is dropped, and counted under this reason.
    Dropped(DropReason),
}

/// An answer that a program makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// An echo reply.
    Echo,
    /// A TCP reset.
    Reset,
    /// An SCTP packet that ends the association.
    Abort,
    /// ICMP port unreachable.
    PortUnreachable,
    /// ICMP host unreachable.
    HostUnreachable,
}

impl Host {
    /// The backends of a frontend.
    fn pool(&self, frontend: &Frontend) -> Option<&Pool> {
        let own = self.published.get(frontend);
        own.or_else(|| self.desired.frontends.get(frontend))
    }

    /// Its address of this family: `node`, the one for tunnels, if possible.
    fn address(&self, node: IpAddr, family: Family) -> Option<IpAddr> {
        let mut own = std::iter::once(&node).chain(&self.addresses);
        own.find(|address| Family::of(**address) == family).copied()
    }

    /// The packet as a process of the host `node` sends it. Users name a host by any of its
    /// addresses, so the source may need to be replaced by one of the right family.
    fn sends(&self, node: IpAddr, packet: Packet) -> Packet {
        let family = Family::of(packet.destination);
        if Family::of(packet.source) == family {
            return packet;
        }
        let host_link = Address::host_link(family == Family::V4).into();
        Packet {
            source: self.address(node, family).unwrap_or(host_link),
            ..packet
        }
    }
}

/// Follows a packet from the host `node`, which sees it first.
pub fn trace(cluster: &Cluster, node: IpAddr, sender: Sender, packet: Packet) -> Vec<Hop> {
    let packet = match (sender, cluster.hosts.get(&node)) {
        (Sender::Process, Some(host)) => host.sends(node, packet),
        _ => packet,
    };
    let mut waiting = vec![(node, Entry::of(sender), packet)];
    let mut hops: Vec<Hop> = Vec::new();
    while let Some((node, entry, packet)) = waiting.pop() {
        let Some(host) = cluster.hosts.get(&node) else {
            continue;
        };
        let (steps, outcomes) = programs::decide(cluster, node, host, entry, packet);
        let next = outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Tunnelled {
                node: to,
                vni,
                packet,
            } => Some((*to, Entry::Overlay(*vni, node), *packet)),
            Outcome::Outside(packet) => cluster
                .host_of(packet.destination)
                .filter(|host| *host != node)
                .map(|host| (host, Entry::Uplink, *packet)),
            Outcome::Delivered(..)
            | Outcome::Host
            | Outcome::Held
            | Outcome::Answered(_)
            | Outcome::Dropped(_) => None,
        });
        // The hosts follow in the order of the backends.
        let next: Vec<_> = next.collect();
        waiting.extend(next.into_iter().rev());
        hops.push(Hop {
            node,
            program: entry.program(),
            packet,
            steps,
            outcomes,
        });
        if hops.len() == MAX_HOPS {
            break;
        }
    }
    hops
}

/// Where a packet enters the programs of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entry {
    Task(Vni),
    Overlay(Vni, IpAddr),
    Uplink,
    Process,
}

impl Entry {
    fn of(sender: Sender) -> Self {
        match sender {
            Sender::Task(vni) => Self::Task(vni),
            Sender::Process => Self::Process,
            Sender::Outside => Self::Uplink,
        }
    }

    fn program(self) -> &'static str {
        match self {
            Self::Task(_) => "task_ingress",
            Self::Overlay(..) => "overlay_ingress",
            Self::Uplink => "uplink_ingress",
            Self::Process => "host_ingress",
        }
    }
}

impl Cluster {
    /// The host that has an address, or holds it as a floating IP.
    pub fn host_of(&self, address: IpAddr) -> Option<IpAddr> {
        let mut hosts = self.hosts.iter();
        let holds = |node, host: &Host| {
            let ip = host.desired.served(address);
            ip.is_some_and(|ip| ip.holders.contains(node))
        };
        hosts
            .find(|(node, host)| {
                **node == address || host.addresses.contains(&address) || holds(*node, host)
            })
            .map(|(node, _)| *node)
    }

    /// The name of a host, for users.
    pub fn host_name(&self, node: IpAddr) -> String {
        match self.host_names.get(&node) {
            Some(name) => format!("{name} ({node})"),
            None => node.to_string(),
        }
    }

    /// The name of a network, for users.
    pub fn network_name(&self, vni: Vni) -> String {
        match self.network_names.get(&vni) {
            Some(name) => format!("network {name}"),
            None => format!("network {vni}"),
        }
    }

    /// An outcome as text.
    pub fn words(&self, outcome: &Outcome) -> String {
        match outcome {
            Outcome::Delivered(vni, address) => format!(
                "delivered to the task at {address} in {}",
                self.network_name(*vni)
            ),
            Outcome::Tunnelled { node, packet, .. } => format!(
                "through the tunnel to {}, for the task at {}",
                self.host_name(*node),
                packet.destination
            ),
            Outcome::Host => "passed to the host's network stack".to_owned(),
            Outcome::Outside(packet) => format!(
                "leaves for {} from {}, by the host's routing table",
                packet.destination, packet.source
            ),
            Outcome::Answered(Answer::Echo) => "answered: echo reply".to_owned(),
            Outcome::Answered(Answer::Reset) => "refused: TCP reset".to_owned(),
            Outcome::Answered(Answer::Abort) => "refused: SCTP abort".to_owned(),
            Outcome::Answered(Answer::PortUnreachable) => {
                "refused: ICMP port unreachable".to_owned()
            }
            Outcome::Answered(Answer::HostUnreachable) => {
                "refused: ICMP host unreachable".to_owned()
            }
            Outcome::Held => "held until the service is awake".to_owned(),
            Outcome::Dropped(reason) => format!("dropped: {}", reason.name()),
        }
    }
}

impl Outcome {
    /// A word for it, for programs that read the output.
    pub fn verdict(&self) -> &'static str {
        match self {
            Self::Delivered(..) => "delivered",
            Self::Tunnelled { .. } => "tunnelled",
            Self::Host => "host",
            Self::Outside(_) => "outside",
            Self::Answered(Answer::Echo) => "answered",
            Self::Answered(_) => "refused",
            Self::Held => "held",
            Self::Dropped(_) => "dropped",
        }
    }
}

/// The packet as it is sent to a backend.
fn to_backend(packet: Packet, backend: &Backend) -> Packet {
    let transport = match (packet.transport, backend.port) {
        (Transport::Port(protocol, _), Some(port)) => Transport::Port(protocol, port),
        (kept, _) => kept,
    };
    Packet {
        destination: backend.address,
        transport,
        ..packet
    }
}

#[cfg(test)]
mod tests;
