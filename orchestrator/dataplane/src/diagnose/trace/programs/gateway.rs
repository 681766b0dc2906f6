//! The decisions about a network's gateway and its unused addresses.

use std::net::IpAddr;

use orch_core::networking::network::{Family, Frontend, Pool, Protocol, Subnet, Vni};
use orch_ebpf_common::DropReason;
use orch_ebpf_common::dns::CHALLENGE_PORT;

use super::{Answer, Asked, Decision, Outcome, Packet, Transport};
use crate::policy::gateway::leads_to_host;

impl Decision<'_> {
    /// An address of the network that is neither a service's nor a task's.
    pub(super) fn inside(&mut self, vni: Vni, subnet: &Subnet) -> Vec<Outcome> {
        let destination = self.packet.destination;
        let is_broadcast = match (subnet.range, destination) {
            (ipnet::IpNet::V4(range), IpAddr::V4(to)) => range.broadcast() == to,
            _ => false,
        };
        if is_broadcast {
            let step = "it is the broadcast address of the network";
            return self.drop(step, DropReason::Multicast);
        }
        if destination != subnet.gateway {
            let step = "this address is not in use in the network";
            return self.end(step, Outcome::Answered(Answer::HostUnreachable));
        }
        self.say("it is the network's gateway, which every node serves");
        let traffic = self.packet.transport.traffic();
        if self.is_from_task() && leads_to_host(&self.host.desired, vni, destination, traffic) {
            return self.through_gateway();
        }
        let Transport::Port(_, port) = self.packet.transport else {
            return vec![Outcome::Answered(Answer::Echo)];
        };
        if self.packet.transport == Transport::Port(Protocol::Udp, 53) && self.is_from_task() {
            self.say("DNS queries for cluster names are answered here; others are forwarded");
        }
        if port == 53 && self.is_from_task() && !self.is_internal(vni) {
            return self.end("the daemon's DNS server responds", Outcome::Host);
        }
        if self.packet.transport == Transport::Port(Protocol::Tcp, port) && self.is_from_task() {
            if port == CHALLENGE_PORT.get() {
                return self.end(
                    "the daemon answers ACME challenges for the HTTP proxy",
                    Outcome::Host,
                );
            }
            if let Some(pool) = self.host.pool(&Frontend::Route {
                vni,
                address: destination,
                port,
            }) {
                return self.route(pool);
            }
        }
        self.refuse("the gateway serves nothing else")
    }

    /// A task's packet to a gateway that stands for the host.
    fn through_gateway(&mut self) -> Vec<Outcome> {
        self.say("in a Compose project, it stands for the task's node");
        if self.packet.transport == Transport::Port(Protocol::Udp, self.host.tunnel_port) {
            let step = "it targets the node's tunnel port, which only other nodes may use";
            return self.drop(step, DropReason::NoTunnel);
        }
        let source = self.outside_address(Family::of(self.packet.destination));
        match self.published() {
            Some(pool) => self.published_port(pool, source.unwrap_or(self.packet.source), source),
            None => self.end("nothing is published there", Outcome::Host),
        }
    }

    /// The HTTP proxy's way to a service, whose tasks see the host's address.
    fn route(&mut self, pool: &Pool) -> Vec<Outcome> {
        self.say(format!(
            "the port is an HTTP route to service {}",
            pool.service
        ));
        let served = pool
            .backends
            .first()
            .map_or(self.packet.destination, |task| task.address);
        let Some(source) = self.outside_address(Family::of(served)) else {
            return self.drop(
                "the host has no address of this family",
                DropReason::NoSourceAddress,
            );
        };
        self.lead_to(
            pool,
            Asked::VirtualIp,
            Packet {
                source,
                ..self.packet
            },
        )
    }
}
