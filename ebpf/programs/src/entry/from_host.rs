//! Handles packets that the host sends into the host link, a pair of virtual devices that leads to
//! the programs. These are packets of the host's processes to published ports and to addresses in
//! overlay networks, replies of the host to tasks, and probes, which test the tunnels.
//!
//! A process of the host may reach the tasks of a network, although the host's address is not in
//! that network. So each such conversation has a flow, by which the replies find the host.

use orch_ebpf_common::{
    Address, DropReason, EndpointKey, Floating, FrontendKey, SocketKey, Subnet, Vni,
};

use crate::conntrack::{follow, fragment, new_flow, recent};
use crate::kernel::skb::Skb;
use crate::lb::{frontend, hold, refusal, service};
use crate::parse::packet::{Headers, Kind, Packet};
use crate::route::decision::{ECHOED, HOST_UNREACHABLE, Outcome, PASS, PUBLISHED};
use crate::route::exit::ReplyPath;
use crate::route::settle;
use crate::state::maps;
use crate::state::scratch::{Scratch, scratch};
use crate::tunnel::probe;

/// Handles one packet that the host sends into the host link.
#[inline(always)]
pub fn ingress(skb: Skb) -> Outcome {
    let config = maps::config()?;
    if !skb.is_ip() {
        return Err(DropReason::UnsupportedEtherType);
    }
    if skb.is_replayed() {
        let verdict = hold::replay(skb);
        if verdict != PASS {
            return Ok(verdict);
        }
    }
    let mut packet = Packet::new(skb, config, Headers::room()?);
    packet.read()?;
    if packet.kind == Kind::Neighbour {
        return Err(DropReason::NeighbourUnanswered);
    }
    let scratch = scratch()?;
    let way = recent::way(&packet, Vni::HOST);
    if let Some(way) = way {
        packet.note_key(&mut scratch.key, way.vni);
        if let Some(outcome) = follow::follow(&packet, scratch, Some(way)) {
            return settle::settle(&packet, outcome);
        }
    }
    note_asked(&packet, scratch);
    let subnet = maps::subnet(Vni::HOST, packet.ip.destination);
    let vni = subnet.map_or(Vni::HOST, |subnet| subnet.vni);
    fragment::follow_first(&mut packet, vni);
    packet.note_key(&mut scratch.key, vni);
    let outcome = match follow::follow(&packet, scratch, None) {
        Some(outcome) => outcome,
        None => match subnet {
            Some(subnet) => enter_network(&packet, scratch, subnet),
            None => decide(&packet, scratch),
        },
    };
    settle::settle(&packet, outcome)
}

/// Sets `scratch.asked` to the address that a socket hook has replaced by the mesh address. Not
/// inlined, to save stack.
#[inline(never)]
fn note_asked(packet: &Packet, scratch: &mut Scratch) {
    let key = SocketKey {
        cookie: packet.skb.socket_cookie(),
        port: packet.destination_port,
        reserved: [0; 6],
    };
    scratch.asked = match maps::original_destination(&key) {
        Some(original) => original.address,
        None if packet.skb.is_replayed() => return,
        None => Address::UNSPECIFIED,
    };
}

/// Decides on a packet that the host routes here because it is for a floating IP; `None` for other
/// packets.
#[inline(always)]
fn to_floating_ip(packet: &Packet, scratch: &mut Scratch) -> Option<Outcome> {
    let local = local_flags(&packet.ip.destination);
    if Floating::number(local) == 0 {
        return None;
    }
    let (ip, port) = (&packet.ip, packet.destination_port);
    let key = &mut scratch.frontend;
    if frontend::at_address(key, &ip.destination, local, ip.protocol, port).is_none() {
        return Some(refusal::unpublished(packet, scratch));
    }
    scratch.reply_path = ReplyPath::HOST;
    Some(Ok(PUBLISHED))
}

/// The value of `LOCAL_ADDRESSES`, or 0. Not inlined, to save stack.
#[inline(never)]
fn local_flags(address: &Address) -> u32 {
    let (vni, address) = (Vni::HOST, *address);
    maps::local_address(&EndpointKey { vni, address }).map_or(0, |flags| *flags)
}

/// Decides what happens to a packet of the host that has no flow, and whose destination is in none
/// of the overlay networks. A packet to the mesh address gets the decision [`PUBLISHED`], or is
/// refused if its port is not published. A probe is sent on by [`probe`], or gets "host
/// unreachable" if its destination is no host of the cluster. Other packets are dropped.
#[inline(always)]
fn decide(packet: &Packet, scratch: &mut Scratch) -> Outcome {
    if let Some(outcome) = probe::ask(packet) {
        return outcome;
    }
    if let Some(outcome) = to_floating_ip(packet, scratch) {
        return outcome;
    }
    let (ip, config) = (&packet.ip, packet.config);
    if ip.destination != Address::mesh(ip.is_v4) || !packet.has_ports() {
        return match probe::is_question(packet) {
            true => Ok(HOST_UNREACHABLE),
            false => Err(DropReason::HostUnexpected),
        };
    }
    let (protocol, port) = (ip.protocol, packet.destination_port);
    let asked = (&scratch.asked, ip.is_v4);
    match frontend::at_mesh(config, &mut scratch.frontend, asked, protocol, port) {
        // The host also forwards packets of containers and of other machines to the mesh address.
        Some(_)
            if frontend::is_loopback(&scratch.frontend.address)
                && !(is_local(packet) && packet.skb.has_socket()) =>
        {
            refusal::refuse(packet, scratch, 0)
        }
        Some(_) => {
            scratch.reply_path = ReplyPath::HOST;
            Ok(PUBLISHED)
        }
        // The packet is refused, because its port is not published any more. The port was still
        // published when a socket hook redirected the process to the mesh address.
        None => refusal::refuse(packet, scratch, 0),
    }
}

/// Decides what happens to a packet of the host that has no flow, and whose destination is in an
/// overlay network. Only processes of this host may enter. They reach virtual addresses and tasks,
/// and may ping the gateway. Other packets are refused or dropped.
#[inline(always)]
fn enter_network(packet: &Packet, scratch: &mut Scratch, subnet: &Subnet) -> Outcome {
    if !is_local(packet) {
        return Err(DropReason::HostUnexpected);
    }
    if !packet.skb.has_socket() {
        // The host only forwards this packet: it comes from a container or a virtual machine in
        // another network of the host. Masquerading has replaced its source by an address of the
        // host, and will lead the ICMP error back to the real sender. So the sender learns at once
        // that it must not enter.
        return Ok(HOST_UNREACHABLE);
    }
    let (vni, address) = (subnet.vni, packet.ip.destination);
    if let Some(frontend) = maps::frontend(&FrontendKey::vip(vni, address)) {
        scratch.reply_path = ReplyPath::HOST;
        return Ok(service::virtual_address(packet, scratch, frontend));
    }
    if maps::endpoint(&EndpointKey { vni, address }).is_some() {
        if !packet.has_flow() || packet.kind == Kind::EchoReply {
            return Err(DropReason::HostUnexpected);
        }
        return new_flow::direct(scratch, ReplyPath::HOST);
    }
    if address == subnet.broadcast {
        return Err(DropReason::Multicast);
    }
    if address != subnet.gateway {
        return Ok(HOST_UNREACHABLE);
    }
    if packet.kind == Kind::EchoRequest {
        return Ok(ECHOED);
    }
    refusal::refuse(packet, scratch, 0)
}

/// Whether the packet's source is an address of this host. The host also forwards packets of
/// containers and other machines, which must not enter an overlay network. The result is `false`
/// for these packets, unless the host has replaced their source by its own address.
#[inline(always)]
fn is_local(packet: &Packet) -> bool {
    let source = &packet.ip.source;
    source.is(&Address::host_link(packet.ip.is_v4)) || local_flags(source) != 0
}
