//! Handles packets from outside, and from containers in Docker's own networks. Three kinds of them
//! are handled here: packets to published ports, packets to the tunnel's port, and replies to
//! tasks. So is everything that is for a floating IP.
//!
//! All other packets pass to the host's network stack unchanged. Packets that misuse the tunnel's
//! port are dropped.

use orch_ebpf_common::headers::{ETHERTYPE_ARP, ETHERTYPE_IPV4, Ipv4Header, Ipv6Header};
use orch_ebpf_common::{Address, DropReason, EndpointKey, Floating, Frontend, FrontendKey, Vni};

use crate::conntrack::recent::Way;
use crate::conntrack::{find_socket, floating, flow, follow, fragment, recent};
use crate::kernel::skb::Skb;
use crate::lb::{frontend, refusal};
use crate::parse::packet::{Headers, Kind, Packet};
use crate::respond::holder;
use crate::route::decision::{Outcome, PASS, PUBLISHED};
use crate::route::exit::ReplyPath;
use crate::route::{new_address, settle};
use crate::state::maps;
use crate::state::scratch::{Scratch, scratch};
use crate::tunnel::{narrow_path, tunnel_port, unwrap};

/// Handles one packet from an uplink without Ethernet, such as WireGuard, a tun device or PPP. Its
/// packets begin with the IP header. A packet to an address of this host gets an Ethernet header
/// and goes on to [`ingress`]. For other packets, only the tunnel's port is protected.
#[inline(always)]
pub fn ingress_without_ethernet(skb: Skb) -> Outcome {
    if !skb.is_ip() {
        return Ok(PASS);
    }
    if !is_for_host(skb) {
        return tunnel_port::guard(skb, 0);
    }
    skb.add_ethernet_header()?;
    ingress(skb)
}

/// Whether a packet without an Ethernet header is addressed to this host. Not inlined, so that the
/// functions that are called afterwards can use the same stack.
#[inline(never)]
fn is_for_host(skb: Skb) -> bool {
    let address = if skb.ether_type() == ETHERTYPE_IPV4 {
        skb.load(Ipv4Header::DESTINATION).map(Address::from_v4)
    } else {
        skb.load(Ipv6Header::DESTINATION)
    };
    let vni = Vni::HOST;
    address.is_ok_and(|address| maps::local_address(&EndpointKey { vni, address }).is_some())
}

/// Handles one frame from an uplink, or from the bridge of one of Docker's own networks.
#[inline(always)]
pub fn ingress(skb: Skb) -> Outcome {
    if skb.ether_type() == ETHERTYPE_ARP && !skb.is_of_vlan() {
        return Ok(holder::answer_arp(skb));
    }
    if !skb.is_ip() {
        return Ok(PASS);
    }
    let Ok(config) = maps::config() else {
        return Ok(PASS);
    };
    let mut packet = Packet::new(skb, config, Headers::room()?);
    let is_read = packet.read().is_ok();
    if tunnel_port::may_hide_tunnel(&packet) || tunnel_port::asks_for_tunnel(&packet) {
        return Err(DropReason::NoTunnel);
    }
    if !is_read {
        return Ok(PASS);
    }
    if packet.kind == Kind::Udp && packet.destination_port.get() == config.tunnel_port {
        // Tunnel packets are recognised before published ports are looked up. So the tunnel still
        // works if a service publishes the tunnel's port.
        return unwrap::receive(&packet);
    }
    if packet.kind == Kind::Udp && packet.destination_port.get() == config.encryption_port {
        // WireGuard gets the packets for its port, even if a service publishes that port.
        return Ok(PASS);
    }
    if packet.kind == Kind::Neighbour {
        return Ok(holder::answer_solicitation(&packet));
    }
    if skb.is_to_other() && holder::is_destination_of(&packet) {
        // A switch floods the frames for a holder that has lost its link. If every node served
        // them, their guesses would reset the connections.
        return Ok(PASS);
    }
    let way = recent::way(&packet, Vni::HOST);
    if way.is_some_and(Way::is_of_host) {
        return Ok(PASS);
    }
    let outcome = receive(&mut packet, way);
    if matches!(outcome, Ok(PASS)) {
        recent::remember_host(&packet);
    }
    outcome
}

#[inline(always)]
fn receive(packet: &mut Packet, way: Option<&Way>) -> Outcome {
    packet.comes_from_outside();
    let scratch = scratch()?;
    if way.is_some() {
        packet.note_key(&mut scratch.key, Vni::HOST);
        if let Some(outcome) = follow::follow(packet, scratch, way) {
            return settle::settle(packet, outcome);
        }
    }
    let local = EndpointKey {
        vni: Vni::HOST,
        address: packet.ip.destination,
    };
    let local = match maps::local_address(&local) {
        Some(local) => *local,
        None if new_address::is_destination_of(packet, scratch) => FrontendKey::HAS_OWN_PORTS,
        None => return Ok(PASS),
    };
    scratch.floating = Floating::number(local);
    if packet.kind == Kind::IcmpError && packet.ip.is_v4 && narrow_path::note(packet.skb.as_raw()) {
        return Ok(PASS);
    }
    fragment::find(packet, Vni::HOST);
    let port = packet.destination_port.get();
    let is_published = packet.has_ports() && {
        let (ip, port) = (&packet.ip, packet.destination_port);
        let key = &mut scratch.frontend;
        frontend::at_address(key, &ip.destination, local, ip.protocol, port).is_some()
    };
    if is_published && packet.kind == Kind::Tcp {
        floating::note_address(packet);
    }
    let may_have_flow = is_published
        || scratch.floating != 0
        || packet.kind == Kind::IcmpError
        || packet.config.may_stand_for_task(port)
        || maps::has_lent_ports();
    if !may_have_flow {
        return Ok(PASS);
    }
    fragment::remember(packet, Vni::HOST);
    packet.note_key(&mut scratch.key, Vni::HOST);
    if packet.config.is_ephemeral(port) && !is_published && is_for_host_socket(packet, scratch) {
        return Ok(PASS);
    }
    let outcome = match follow::follow(packet, scratch, None) {
        Some(outcome) => outcome,
        None if is_published && is_left_to_host(packet, scratch) => return Ok(PASS),
        None if is_published => {
            scratch.reply_path = reply_path(packet.skb.ifindex());
            Ok(PUBLISHED)
        }
        None if scratch.floating != 0 => refusal::unpublished(packet, scratch),
        None => return Ok(PASS),
    };
    settle::settle(packet, outcome)
}

/// How the replies to a new client leave the host. If the client is a container in one of Docker's
/// own networks, its address is valid only on this host, and other hosts may use the same one. So
/// an address of the host replaces it.
#[inline(always)]
fn reply_path(ifindex: u32) -> ReplyPath {
    match maps::bridge(&ifindex) {
        Some(_) => ReplyPath::bridge(ifindex),
        None => ReplyPath::uplink(ifindex),
    }
}

/// Whether a packet to a published port is left to another program that has a socket for it on the
/// host, such as Docker Swarm. Such a socket counts in two cases only: the packet is from the
/// middle of a TCP connection, which may be older than the published port, or the service has no
/// backend.
#[inline(always)]
fn is_left_to_host(packet: &Packet, scratch: &mut Scratch) -> bool {
    let is_within = packet.kind == Kind::Tcp && !packet.opens();
    let serves = maps::frontend(&scratch.frontend).is_some_and(Frontend::takes_clients);
    (is_within || !serves)
        && scratch.floating == 0
        && find_socket::of_host(packet.skb, &scratch.key, &mut scratch.socket)
}

/// Whether a packet from outside that matches a flow for replies to a task is really for a process
/// of this host. A task's packets leave with a source port of the host. A socket of a process may
/// later get the same port, and connect to the same server. A UDP socket on that port counts even
/// if it is not connected.
#[inline(always)]
fn is_for_host_socket(packet: &Packet, scratch: &mut Scratch) -> bool {
    flow::find(&scratch.key).is_some()
        && find_socket::connected_of_host(packet.skb, &scratch.key, &mut scratch.socket)
}
