//! The programs' decisions, one function for each place where packets come in.

mod gateway;
mod nat;
mod timers;

use std::net::IpAddr;

use orch_core::networking::network::{Family, Frontend, Pool, Protocol, Subnet, Vni};
use orch_ebpf_common::{Address, DropReason};

use super::access::{self, admits};
use super::balance::{self, Asked};
use super::{Answer, Cluster, Entry, Host, Outcome, Packet, Transport, to_backend};

/// The step for a packet that enters or leaves the cluster.
const HOP: &str = "the node is a hop: it lowers the hop limit, which must be at least 2";

/// What a host's program decides about a packet: the steps and the outcomes.
pub(super) fn decide(
    cluster: &Cluster,
    node: IpAddr,
    host: &Host,
    entry: Entry,
    packet: Packet,
) -> (Vec<String>, Vec<Outcome>) {
    let mut decision = Decision {
        cluster,
        node,
        host,
        entry,
        packet,
        steps: Vec::new(),
    };
    decision.note_floating();
    decision.translate_destination();
    let outcomes = match entry {
        Entry::Task(vni) => decision.task(vni),
        Entry::Overlay(vni, from) => decision.overlay(vni, from),
        Entry::Uplink => decision.uplink(),
        Entry::Process => decision.process(),
    };
    (decision.steps, outcomes)
}

struct Decision<'a> {
    cluster: &'a Cluster,
    node: IpAddr,
    host: &'a Host,
    entry: Entry,
    packet: Packet,
    steps: Vec<String>,
}

impl<'a> Decision<'a> {
    fn say(&mut self, step: impl Into<String>) {
        self.steps.push(step.into());
    }

    fn end(&mut self, step: impl Into<String>, outcome: Outcome) -> Vec<Outcome> {
        self.say(step);
        vec![outcome]
    }

    fn drop(&mut self, step: impl Into<String>, reason: DropReason) -> Vec<Outcome> {
        self.end(step, Outcome::Dropped(reason))
    }

    /// The host of the task that has an address. Containers that are attached here are on this
    /// host.
    fn endpoint(&self, vni: Vni, address: IpAddr) -> Option<IpAddr> {
        let attached = self.host.attached.as_ref();
        if attached.is_some_and(|attached| attached.contains(&(vni, address))) {
            return Some(self.node);
        }
        self.host.desired.endpoints.get(&(vni, address)).copied()
    }

    fn is_attached(&self, vni: Vni, address: IpAddr) -> bool {
        self.endpoint(vni, address) == Some(self.node)
            && self
                .host
                .attached
                .as_ref()
                .is_none_or(|attached| attached.contains(&(vni, address)))
    }

    fn subnet(&self, vni: Vni, address: IpAddr) -> Option<&'a Subnet> {
        let network = self.host.desired.networks.get(&vni)?;
        let mut subnets = network.subnets.iter();
        subnets.find(|subnet| subnet.range.contains(&address))
    }

    /// `task_ingress`: what a task sends.
    fn task(&mut self, vni: Vni) -> Vec<Outcome> {
        let Packet {
            source,
            destination,
            ..
        } = self.packet;
        let network = self.cluster.network_name(vni);
        if !self.is_attached(vni, source) {
            let step = format!("no container on this host has {source} in {network}");
            return self.drop(step, DropReason::SpoofedSource);
        }
        self.say(format!("{source} is the sender's own address in {network}"));
        if is_to_many(destination) {
            let step = "overlay networks do not carry multicast or broadcast";
            return self.drop(step, DropReason::Multicast);
        }
        let (steps, is_allowed) = access::judge(self.cluster, self.host, vni, self.packet);
        self.steps.extend(steps);
        if !is_allowed {
            return vec![Outcome::Dropped(DropReason::Policy)];
        }
        self.note_timers(vni);
        self.in_network(vni, self.subnet(vni, destination))
    }

    /// A packet in a network, with the subnet that has its destination.
    fn in_network(&mut self, vni: Vni, subnet: Option<&Subnet>) -> Vec<Outcome> {
        let address = self.packet.destination;
        if let Some(pool) = self.host.pool(&Frontend::Vip { vni, address }) {
            return self.virtual_address(pool);
        }
        if self.endpoint(vni, address).is_some() {
            let network = self.cluster.network_name(vni);
            self.say(format!("{address} is a task's address in {network}"));
            return vec![self.deliver(vni, self.packet)];
        }
        match subnet {
            Some(subnet) => self.inside(vni, subnet),
            None => self.egress(vni),
        }
    }

    /// A service's virtual address, or a retired one of a task.
    fn virtual_address(&mut self, pool: &Pool) -> Vec<Outcome> {
        let destination = self.packet.destination;
        let (service, count) = (&pool.service, pool.backends.len());
        let is_own = pool.backends.iter().any(|it| it.address == destination);
        let what = match pool.retired {
            true if is_own || pool.holds => "is the fixed address of service",
            true => "belonged to a recently stopped task and is redirected to its service",
            false => "is the virtual IP of service",
        };
        self.say(format!("{destination} {what} {service}"));
        if self.packet.transport == Transport::Ping {
            return match count {
                0 => self.end(
                    "it has no healthy tasks",
                    Outcome::Answered(Answer::HostUnreachable),
                ),
                _ => self.end(
                    format!("it has {count} healthy tasks"),
                    Outcome::Answered(Answer::Echo),
                ),
            };
        }
        self.lead_to(pool, Asked::VirtualIp, self.packet)
    }

    /// Whether a task sends it, and not the host.
    fn is_from_task(&self) -> bool {
        !self.is_local(self.packet.source)
    }

    fn is_internal(&self, vni: Vni) -> bool {
        let networks = &self.host.desired.networks;
        networks.get(&vni).is_some_and(|network| network.internal)
    }

    /// A packet that leaves the network: to the host, to a port that it publishes, or to the
    /// outside.
    fn egress(&mut self, vni: Vni) -> Vec<Outcome> {
        let destination = self.packet.destination;
        let network = self.cluster.network_name(vni);
        self.say(format!("{destination} is outside the subnets of {network}"));
        if !self.host.desired.networks.contains_key(&vni) {
            let step = "this host does not know the network";
            return self.drop(step, DropReason::UnknownNetwork);
        }
        if self.is_internal(vni) {
            let step = "the network is internal: its tasks cannot leave it";
            return self.drop(step, DropReason::InternalNetwork);
        }
        if self.is_for_tunnel() {
            let step = "it targets a node's tunnel port, which only other nodes may use";
            return self.drop(step, DropReason::NoTunnel);
        }
        if !self.is_local(destination) {
            let Some(source) = self.outside_address(Family::of(destination)) else {
                let step = "the host has no address of this family";
                return self.drop(step, DropReason::NoSourceAddress);
            };
            let packet = Packet {
                source,
                ..self.packet
            };
            self.say(HOP);
            let step = "the source is translated to the host's address and a host port (SNAT)";
            return self.end(step, Outcome::Outside(packet));
        }
        match self.published() {
            Some(pool) => {
                // A task's address means nothing in the backend's network.
                let source = self.outside_address(Family::of(destination));
                self.published_port(pool, source.unwrap_or(self.packet.source), source)
            }
            None => self.unpublished("it is the host's own address"),
        }
    }

    /// The host's address that replaces those of tasks and clients.
    fn outside_address(&self, family: Family) -> Option<IpAddr> {
        self.host.address(self.node, family)
    }

    fn is_for_tunnel(&self) -> bool {
        let (to, port) = (self.packet.destination, self.host.tunnel_port);
        let is_host = self.is_local(to) || self.host.desired.peers.contains(&to);
        is_host && self.packet.transport == Transport::Port(Protocol::Udp, port)
    }

    fn is_local(&self, address: IpAddr) -> bool {
        self.host.addresses.contains(&address)
            || self.is_data_address(address)
            || self.host.desired.served(address).is_some()
    }

    /// Says who holds the destination, if it is a floating IP.
    fn note_floating(&mut self) {
        let destination = self.packet.destination;
        let Some(ip) = self.host.desired.served(destination) else {
            return;
        };
        let holders = ip.holders.iter().map(|node| self.cluster.host_name(*node));
        let holders = match Vec::from_iter(holders).join(", ") {
            none if none.is_empty() => "no node".to_owned(),
            names => names,
        };
        self.say(format!(
            "{destination} is a floating IP, held by {holders} and served by all nodes"
        ));
    }

    /// A packet to a local address, but to no published port.
    fn unpublished(&mut self, step: &str) -> Vec<Outcome> {
        match self.host.desired.served(self.packet.destination) {
            None => self.end(step, Outcome::Host),
            Some(_) if self.packet.transport == Transport::Ping => {
                vec![Outcome::Answered(Answer::Echo)]
            }
            Some(_) => self.refuse("nothing is published there"),
        }
    }

    /// The published port that the packet is for, on one address or on all.
    fn published(&self) -> Option<&'a Pool> {
        let Transport::Port(protocol, port) = self.packet.transport else {
            return None;
        };
        let at = |address| {
            let frontend = Frontend::Published {
                protocol,
                port,
                address,
            };
            self.host.pool(&frontend)
        };
        let destination = self.packet.destination;
        let at_public = || at(self.node).filter(|_| self.is_data_address(destination));
        let at_all = || at(Family::of(destination).unspecified());
        at_public().or_else(|| at(destination)).or_else(at_all)
    }

    /// A client of a published port. It needs permission for its address `client`, and the tasks
    /// see it as `source`.
    fn published_port(
        &mut self,
        pool: &Pool,
        client: IpAddr,
        source: Option<IpAddr>,
    ) -> Vec<Outcome> {
        self.say(format!(
            "the port is published for service {}",
            pool.service
        ));
        let is_node = self.is_local(client)
            || self.host.desired.peers.contains(&client)
            || self.host.desired.node_addresses.contains_key(&client);
        if !admits(&pool.sources, client, is_node) {
            let step = format!("it does not allow the client {client}");
            return self.drop(step, DropReason::SourceDenied);
        }
        let ban = access::ban(&self.host.desired, client, self.cluster.now);
        if let Some(range) = ban.filter(|_| self.entry == Entry::Uplink && !is_node) {
            return self.drop(format!("{range} is banned"), DropReason::Banned);
        }
        if self.entry == Entry::Uplink {
            self.say(HOP);
        }
        let family = Family::of(self.packet.destination);
        let served = pool.backends.first().map(|task| Family::of(task.address));
        let crosses = served.is_some_and(|served| served != family);
        let source = match served {
            Some(served) if crosses => self.outside_address(served),
            _ => source,
        };
        let Some(source) = source else {
            let step = "the host has no address to translate the client's to";
            return self.drop(step, DropReason::NoSourceAddress);
        };
        if pool.backends.is_empty() && !pool.holds {
            return self.refuse(
                "it has no healthy tasks, so only a host process listening on that port would \
                 respond",
            );
        }
        if crosses {
            self.say(format!(
                "its tasks have no address of this family: the client is translated to {source} \
                 and a host port"
            ));
        }
        let is_fixed =
            matches!(self.entry, Entry::Process) || self.is_data_address(self.packet.destination);
        let asked = match is_fixed {
            true => Asked::FixedAddress,
            false => Asked::FloatingAddress,
        };
        let packet = Packet {
            source,
            ..self.packet
        };
        self.lead_to(pool, asked, packet)
    }

    /// Sends the packet to each backend that may be chosen.
    fn lead_to(&mut self, pool: &Pool, asked: Asked, packet: Packet) -> Vec<Outcome> {
        if pool.backends.is_empty() && pool.holds && self.packet.transport != Transport::Ping {
            return self.end("it is asleep, and this packet would wake it", Outcome::Held);
        }
        if pool.backends.is_empty() {
            return self.refuse("it has no healthy tasks");
        }
        let (steps, backends) = balance::choose(self.node, self.host, pool, self.packet, asked);
        self.steps.extend(steps);
        let outcomes = backends
            .iter()
            .map(|backend| self.deliver(backend.vni, to_backend(packet, backend)));
        outcomes.collect()
    }

    fn refuse(&mut self, step: &str) -> Vec<Outcome> {
        let outcome = match self.packet.transport {
            Transport::Port(Protocol::Tcp, _) => Outcome::Answered(Answer::Reset),
            Transport::Port(Protocol::Udp, _) => Outcome::Answered(Answer::PortUnreachable),
            Transport::Ping => Outcome::Answered(Answer::HostUnreachable),
            Transport::Port(Protocol::Sctp, _) => Outcome::Answered(Answer::Abort),
        };
        self.end(step, outcome)
    }

    /// Sends the packet to the task that has its destination address, wherever that runs.
    fn deliver(&self, vni: Vni, packet: Packet) -> Outcome {
        let address = packet.destination;
        match self.endpoint(vni, address) {
            None => Outcome::Dropped(DropReason::UnknownEndpoint),
            Some(node) if node != self.node && self.lacks_key(vni, node) => {
                Outcome::Dropped(DropReason::NoKey)
            }
            Some(node) if node != self.node => Outcome::Tunnelled { node, vni, packet },
            Some(_) if self.is_attached(vni, address) => Outcome::Delivered(vni, address),
            Some(_) => Outcome::Dropped(DropReason::EndpointNotAttached),
        }
    }

    /// Whether a network is encrypted, and this host or the host `node` has no key.
    fn lacks_key(&self, vni: Vni, node: IpAddr) -> bool {
        let desired = &self.host.desired;
        let has_key = |host| desired.encrypting.get(host).is_some_and(|it| !it.has_fault);
        desired.is_encrypted(vni) && !(has_key(&self.node) && has_key(&node))
    }

    /// `overlay_ingress`: what comes out of the tunnel.
    fn overlay(&mut self, vni: Vni, from: IpAddr) -> Vec<Outcome> {
        let sender = self.cluster.host_name(from);
        if !self.host.desired.peers.contains(&from) {
            let step = format!("{sender} is not a known cluster node");
            return self.drop(step, DropReason::UnknownPeer);
        }
        let network = self.cluster.network_name(vni);
        self.say(format!("it comes from {sender}, in {network}"));
        if self.host.desired.is_encrypted(vni) {
            self.say("it was encrypted in transit".to_owned());
        }
        let Packet {
            source,
            destination,
            ..
        } = self.packet;
        match self.endpoint(vni, destination) {
            None if !self.host.desired.networks.contains_key(&vni) => {
                let step = "this host does not know the network";
                return self.drop(step, DropReason::UnknownNetwork);
            }
            Some(node) if node == self.node => {}
            None | Some(_) => {
                let step = format!("no task on this host has {destination}");
                return self.drop(step, DropReason::UnknownEndpoint);
            }
        }
        if self.endpoint(vni, source).is_none() {
            self.say(format!(
                "{source} is not a task: replies return through {sender}"
            ));
        }
        vec![self.deliver(vni, self.packet)]
    }

    /// `uplink_ingress`: what comes from the outside.
    fn uplink(&mut self) -> Vec<Outcome> {
        if self.is_for_tunnel() && !self.is_data_address(self.packet.destination) {
            let step = "nodes use the tunnel port only on their data path address";
            return self.drop(step, DropReason::NoTunnel);
        }
        if !self.is_local(self.packet.destination) {
            let step = "it is not addressed to this host: its routing table decides";
            return self.end(step, Outcome::Outside(self.packet));
        }
        match self.published() {
            Some(pool) => {
                let client = self.packet.source;
                self.note_direct_return(pool);
                self.published_port(pool, client, Some(client))
            }
            None => self.unpublished("nothing is published there"),
        }
    }

    /// The network to which the host sends packets for an address. Of several networks with the
    /// same range, it is the one that was made first.
    fn network_of(&self, address: IpAddr) -> Option<(Vni, &'a Subnet)> {
        let networks = self.host.desired.networks.iter();
        let subnets = networks.flat_map(|(vni, network)| {
            let subnets = network.subnets.iter();
            subnets.map(|subnet| (*vni, subnet))
        });
        subnets
            .filter(|(_, subnet)| subnet.range.contains(&address))
            .min_by_key(|(vni, subnet)| (u8::MAX - subnet.range.prefix_len(), *vni))
    }

    /// What a process of the host sends: the socket hooks redirect it to published ports, and the
    /// host's routes to networks.
    fn process(&mut self) -> Vec<Outcome> {
        let destination = self.packet.destination;
        if let Some((vni, subnet)) = self.network_of(destination) {
            let network = self.cluster.network_name(vni);
            self.say(format!("the host routes it into {network}"));
            return self.in_network(vni, Some(subnet));
        }
        if !(destination.is_loopback() || self.is_local(destination)) {
            let step = "it is for another host: orchd does not handle it here";
            return self.end(step, Outcome::Outside(self.packet));
        }
        match self.published() {
            Some(pool) => {
                self.say("the socket hooks redirect it to the host link");
                let own = self.process_source(Family::of(destination));
                let host_link = Address::host_link(destination.is_ipv4()).into();
                let client = self.packet.source;
                self.published_port(pool, client, own.or(Some(host_link)))
            }
            None => self.unpublished("nothing is published there"),
        }
    }
}

fn is_to_many(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_multicast() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_multicast(),
    }
}
