//! Rewrites the addresses and ports of packets, and adapts their checksums.

use orch_ebpf_common::headers::{
    ICMP, IcmpHeader, Ipv4Header, Ipv6Header, Part, TcpHeader, UDP, UdpHeader,
};
use orch_ebpf_common::{Address, Be16, DropReason, Flow, checksum};

use crate::kernel::skb::Skb;
use crate::parse::ip::Ip;
use crate::parse::packet::{Kind, L3, Packet};
use crate::rewrite::sctp;

/// Gives the packet the addresses and ports of the flow. `false` if the kernel refused a change, or
/// if the ports of an SCTP fragment would have to change.
#[inline(always)]
pub fn rewrite(packet: &Packet, flow: &Flow) -> bool {
    let ip = &packet.ip;
    if ip.is_v4 && ip.part == Part::Whole && matches!(packet.kind, Kind::Tcp | Kind::Udp) {
        return rewrite_plain_v4(packet, flow)
            && (has_ports(packet, flow) || rewrite_ports(packet, flow));
    }
    let has_addresses = flow.source.is(&ip.source) && flow.destination.is(&ip.destination);
    if !has_addresses && !rewrite_addresses(packet, flow) {
        return false;
    }
    if ip.part == Part::Later {
        // A fragment after the first one needs only new addresses, so the rewriting has succeeded.
        // The ports and the transport checksum are in the first fragment.
        return true;
    }
    if packet.kind == Kind::Sctp {
        return sctp::rewrite_ports(packet, flow).is_ok();
    }
    has_ports(packet, flow) || rewrite_ports(packet, flow)
}

#[inline(always)]
fn has_ports(packet: &Packet, flow: &Flow) -> bool {
    packet.source_port == flow.source_port && packet.destination_port == flow.destination_port
}

/// The usual case of [`rewrite_addresses`]: a whole TCP or UDP packet in IPv4.
#[inline(never)]
fn rewrite_plain_v4(packet: &Packet, flow: &Flow) -> bool {
    let from = [packet.ip.source.v4(), packet.ip.destination.v4()];
    let to = [flow.source.v4(), flow.destination.v4()];
    if from[0] == to[0] && from[1] == to[1] {
        return true;
    }
    let (difference, is_udp) = (checksum::difference_v4(from, to), packet.kind == Kind::Udp);
    store_v4(packet, &flow.source, &flow.destination, difference).is_ok()
        && packet
            .skb
            .replace_l4_pseudo_header(checksum_at(packet), difference, is_udp, true)
            .is_ok()
}

#[inline(never)]
fn rewrite_addresses(packet: &Packet, flow: &Flow) -> bool {
    addresses(packet, &flow.source, &flow.destination).is_ok()
}

#[inline(never)]
fn rewrite_ports(packet: &Packet, flow: &Flow) -> bool {
    ports(packet, flow).is_ok()
}

/// Writes both addresses of the IP header that begins at the offset `l3`. No checksum is adapted.
#[inline(always)]
pub fn store_addresses(
    skb: Skb,
    l3: usize,
    is_v4: bool,
    source: &Address,
    destination: &Address,
) -> Result<(), DropReason> {
    if is_v4 {
        let addresses = [source.v4(), destination.v4()];
        return skb.store(l3 + Ipv4Header::SOURCE, &addresses);
    }
    skb.store(l3 + Ipv6Header::SOURCE, &[*source, *destination])
}

/// The difference between the checksums over the new and over the old addresses. Not inlined,
/// because the words of four addresses would fill up the caller's stack.
#[inline(never)]
pub fn difference(ip: &Ip, source: &Address, destination: &Address) -> u32 {
    checksum::difference(&ip.source, source) + checksum::difference(&ip.destination, destination)
}

/// Changes the ports and the checksum of a TCP segment or UDP datagram that is translated between
/// IPv4 and IPv6. The caller replaces the IP header.
///
/// The function [`ports`] could do a part of this. It is not used, because the verifier would also
/// check its branches that are never taken here.
#[inline(always)]
pub fn store_transport(packet: &Packet, flow: &Flow) -> Result<(), DropReason> {
    let difference = difference(&packet.ip, &flow.source, &flow.destination);
    let is_udp = packet.kind == Kind::Udp;
    packet
        .skb
        .replace_l4_pseudo_header(checksum_at(packet), difference, is_udp, true)?;
    packet.skb.forget_hash();
    let difference = ports_difference(packet, flow);
    packet
        .skb
        .replace_l4(checksum_at(packet), difference, is_udp)?;
    let ports = [flow.source_port, flow.destination_port];
    packet.skb.store_anywhere(packet.ip.l4, &ports)
}

#[inline(always)]
fn checksum_at(packet: &Packet) -> usize {
    packet.ip.l4
        + match packet.kind {
            Kind::Tcp => TcpHeader::CHECKSUM,
            Kind::Udp => UdpHeader::CHECKSUM,
            _ => IcmpHeader::CHECKSUM,
        }
}

/// Whether the packet has a transport checksum that also covers the IP addresses. TCP, UDP and
/// ICMPv6 have one, but a later fragment does not contain it.
#[inline(always)]
fn covers_addresses(packet: &Packet) -> bool {
    match packet.kind {
        _ if packet.ip.part == Part::Later => false,
        Kind::Tcp | Kind::Udp => true,
        Kind::Sctp | Kind::Fragment | Kind::Other => false,
        _ => !packet.ip.is_v4,
    }
}

#[inline(always)]
fn addresses(packet: &Packet, source: &Address, destination: &Address) -> Result<(), DropReason> {
    let ip = &packet.ip;
    let difference = if ip.is_v4 {
        let from = [ip.source.v4(), ip.destination.v4()];
        checksum::difference_v4(from, [source.v4(), destination.v4()])
    } else {
        difference(ip, source, destination)
    };
    if covers_addresses(packet) {
        let is_udp = packet.kind == Kind::Udp;
        packet
            .skb
            .replace_l4_pseudo_header(checksum_at(packet), difference, is_udp, ip.is_v4)?;
    } else if !ip.is_v4 {
        // This IPv6 packet has no checksum that balances the change of the addresses. So
        // `store_summed` also corrects the sum over the whole packet that the kernel may keep
        // (`skb->csum`).
        let skb = packet.skb;
        skb.store_summed(L3 + Ipv6Header::SOURCE, source)?;
        return skb.store_summed(L3 + Ipv6Header::DESTINATION, destination);
    }
    if ip.is_v4 {
        return store_v4(packet, source, destination, difference);
    }
    store_addresses(packet.skb, L3, false, source, destination)
}

/// Writes the addresses and the checksum of an IPv4 header. The kernel may have a sum over the
/// whole packet. That sum stays right, because the change of the checksum balances the change of
/// the addresses.
#[inline(always)]
fn store_v4(
    packet: &Packet,
    source: &Address,
    destination: &Address,
    difference: u32,
) -> Result<(), DropReason> {
    let checksum = checksum::replace_by(packet.ip.checksum, difference);
    packet.skb.store(L3 + Ipv4Header::CHECKSUM, &checksum)?;
    store_addresses(packet.skb, L3, true, source, destination)
}

#[inline(always)]
fn ports_difference(packet: &Packet, flow: &Flow) -> u32 {
    checksum::field_difference(packet.source_port, flow.source_port)
        + checksum::field_difference(packet.destination_port, flow.destination_port)
}

/// Writes the new ports, or the new identifier of an ICMP echo, and adapts the transport checksum.
#[inline(always)]
fn ports(packet: &Packet, flow: &Flow) -> Result<(), DropReason> {
    let difference = ports_difference(packet, flow);
    let is_udp = packet.kind == Kind::Udp;
    packet
        .skb
        .replace_l4(checksum_at(packet), difference, is_udp)?;
    match packet.kind {
        Kind::EchoRequest => packet
            .skb
            .store(packet.ip.l4 + IcmpHeader::ID, &flow.source_port),
        Kind::EchoReply => packet
            .skb
            .store(packet.ip.l4 + IcmpHeader::ID, &flow.destination_port),
        _ => packet
            .skb
            .store(packet.ip.l4, &[flow.source_port, flow.destination_port]),
    }
}

/// The TCP, UDP or ICMP checksum that a packet had before its addresses and ports were rewritten.
/// The packet is quoted in an ICMP error: `ports` are the quoted ports, `after` is the quoted
/// checksum, and `flow` is the flow for replies to the packet. `difference` is the one's complement
/// sum of the original addresses minus that of the quoted ones.
#[inline(always)]
pub fn checksum_before(
    quoted: &Ip,
    ports: [Be16; 2],
    flow: &Flow,
    difference: u32,
    after: Be16,
) -> Be16 {
    let is_udp = quoted.protocol == UDP;
    if is_udp && after == Be16::ZERO {
        return after;
    }
    let before = checksum::replace(after, ports[0], flow.destination_port);
    let mut before = checksum::replace(before, ports[1], flow.source_port);
    if quoted.protocol != ICMP {
        before = checksum::replace_by(before, difference);
    }
    if is_udp && before == Be16::ZERO {
        return UdpHeader::ZERO_SUM;
    }
    before
}
