//! Handles probes: the test packets with which orchd and `orchctl doctor` check whether the tunnel
//! between two hosts works.
//!
//! A probe is a UDP datagram to the echo port (RFC 862) of another host. The answer comes from that
//! port. Both travel through the tunnel with the network number 0, which no overlay network has.
//!
//! Both ends must be hosts of the cluster. An answer is as long as the probe. An answer never gets
//! an answer itself.
//!
//! A probe between inner addresses tests the encrypted tunnel. It takes the WireGuard device that
//! has its source address, and its answer comes back the same way.

use aya_ebpf::bindings::TC_ACT_SHOT;
use orch_ebpf_common::encryption::IN_USE_PORT;
use orch_ebpf_common::floating::CLAIM_PORT;
use orch_ebpf_common::headers::{Part, VxlanHeader};
use orch_ebpf_common::{Address, Be16, DropReason, MacAddress, Vni};

use crate::parse::packet::{Kind, L3, Packet};
use crate::respond::holder;
use crate::rewrite::nat::store_addresses;
use crate::route::decision::Outcome;
use crate::route::deliver;
use crate::state::maps;
use crate::tunnel::{encrypted, wrap};

const ECHO: Be16 = Be16::new(7);

/// Sends a probe through the tunnel. A probe is a UDP datagram from this host to the echo port of
/// another host of the cluster, with which orchd checks that the tunnel works and that the other
/// host is there. Returns `None` for all other packets.
#[inline(always)]
pub fn ask(packet: &Packet) -> Option<Outcome> {
    let destination = &packet.ip.destination;
    if is_question(packet) && maps::peer(destination).is_some() {
        return Some(Ok(send(packet, destination)));
    }
    let source = &packet.ip.source;
    let is_inner = is_probe(packet) && packet.destination_port == ECHO && is_own_inner(source);
    // Packets that this host only forwards have no socket, and must not pass as probes.
    (is_inner && packet.skb.has_socket())
        .then(|| encrypted::send_probe(packet, source.v4(), destination.v4()))
}

/// Whether an address is one of this host's inner addresses.
#[inline(always)]
fn is_own_inner(address: &Address) -> bool {
    address.is_v4() && maps::inner_host(&address.v4()).is_some_and(|host| host.ifindex != 0)
}

/// Sends a probe, or the answer to one, through the plain tunnel in the same way as packets of
/// tasks. Returns the tc verdict. To drop the packet, returns [`crate::route::decision::DROPPED`]
/// plus the number of the [`DropReason`].
#[inline(always)]
fn send(packet: &Packet, node: &Address) -> i32 {
    let (vni, port) = (Vni::HOST, Be16::ZERO);
    match wrap::send(packet, VxlanHeader::naming(vni, port), node) {
        Some(sent) => sent,
        None => deliver::encapsulate(packet, vni, node, port),
    }
}

/// Whether the packet is a probe that this host sends from its underlay address. `true` even if the
/// destination is not a host of the cluster any more.
#[inline(always)]
pub fn is_question(packet: &Packet) -> bool {
    is_probe(packet) && packet.destination_port == ECHO && packet.ip.source == packet.config.node
}

/// Handles a probe, or the answer to one, that the host `node` sent through the tunnel. A probe is
/// answered, and an answer is passed on to the process that sent the probe. Any other packet is
/// dropped.
///
/// An encrypted probe with the source port [`IN_USE_PORT`] asks whether this host sends its packets
/// for `node` to the inner address from which the probe comes. It is answered only if that is so.
#[inline(always)]
pub fn receive(packet: &Packet, node: &Address) -> Outcome {
    let (skb, ip) = (packet.skb, &packet.ip);
    let is_between_hosts = match packet.came_by_splitter() {
        true => {
            let sender = maps::inner_host(&ip.source.v4());
            is_own_inner(&ip.destination) && sender.is_some_and(|sender| sender.node == *node)
        }
        false => ip.source == *node && ip.destination == packet.config.node,
    };
    if !is_probe(packet) || !is_between_hosts {
        return Err(DropReason::UnknownNetwork);
    }
    if packet.source_port == ECHO {
        // The process that sent the probe reads the answer with a packet socket on the host link.
        // The host's network stack ignores the frame, because its destination is not the link-layer
        // address of the host link's device.
        skb.store_macs(MacAddress::GATEWAY)?;
        return Ok(skb.to_stack(packet.config.host_ifindex));
    }
    if packet.destination_port != ECHO {
        return Err(DropReason::UnknownNetwork);
    }
    if packet.source_port.get() == CLAIM_PORT {
        holder::note_claim(skb, ip.l4);
        return Ok(TC_ACT_SHOT);
    }
    // Swapping the addresses and swapping the ports does not change any checksum.
    store_addresses(skb, L3, ip.is_v4, &ip.destination, &ip.source)?;
    skb.store_anywhere(ip.l4, &[ECHO, packet.source_port])?;
    if !packet.came_by_splitter() {
        return Ok(send(packet, node));
    }
    let is_in_use = maps::encrypted_path(node).is_some_and(|to| to.destination == ip.source.v4());
    if packet.source_port.get() == IN_USE_PORT && !is_in_use {
        return Ok(TC_ACT_SHOT);
    }
    encrypted::send_probe(packet, ip.destination.v4(), ip.source.v4())
}

#[inline(always)]
fn is_probe(packet: &Packet) -> bool {
    packet.kind == Kind::Udp && packet.ip.part == Part::Whole
}
