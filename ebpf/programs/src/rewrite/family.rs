//! Translates packets between IPv4 and IPv6. This is needed if the client of a published port uses
//! one of these families, and the service's tasks only have addresses of the other one.
//!
//! The IP header is replaced by a new one (RFC 7915 sections 4.1 and 5.1). After it, only the ports
//! and the checksum of the transport header change. Only TCP packets, UDP packets and ICMP errors
//! are translated. Some of these packets have no simple counterpart in the other family and are
//! dropped: fragments, packets with IPv4 options or IPv6 extension headers, and UDP without a
//! checksum, which IPv6 does not allow.
//!
//! A packet that is too big for the tunnel and must not be fragmented is refused before it is
//! translated. So its sender gets an ICMP error of its own family.

use orch_ebpf_common::headers::{
    ETHERTYPE_IPV4, ETHERTYPE_IPV6, EthernetHeader, Ipv4Header, Ipv6Header, Part, UdpHeader,
};
use orch_ebpf_common::{Be16, DropReason, Flow};

use crate::parse::packet::{Kind, L3, Packet};
use crate::rewrite::{family_error, nat};

/// Whether delivering a packet by the given flow changes its family, that is, translates it between
/// IPv4 and IPv6.
#[inline(always)]
pub fn changes(packet: &Packet, flow: &Flow) -> bool {
    flow.source.is_v4() != packet.ip.is_v4
}

/// Translates a packet between IPv4 and IPv6, and gives it the addresses and ports of the flow.
/// `false` if the packet cannot be translated.
#[inline(always)]
pub fn change(packet: &Packet, flow: &Flow) -> bool {
    if packet.kind == Kind::IcmpError {
        family_error::make(packet, flow)
    } else {
        make(packet, flow)
    }
}

/// Whether a packet can be translated between IPv4 and IPv6. It must be TCP, or UDP with a
/// checksum. It must not be a fragment, and must not have IP options or extension headers.
#[inline(always)]
fn is_plain(packet: &Packet) -> bool {
    let ip = &packet.ip;
    let header = if ip.is_v4 {
        Ipv4Header::LEN
    } else {
        Ipv6Header::LEN
    };
    if ip.part != Part::Whole || ip.l4 != L3 + header {
        return false;
    }
    match packet.kind {
        Kind::Tcp => true,
        Kind::Udp => packet
            .transport::<UdpHeader>()
            .is_ok_and(|udp| udp.checksum != Be16::ZERO),
        _ => false,
    }
}

#[inline(never)]
fn make(packet: &Packet, flow: &Flow) -> bool {
    if !is_plain(packet) {
        return false;
    }
    let made = if packet.ip.is_v4 {
        make_v6(packet, flow)
    } else {
        make_v4(packet, flow)
    };
    made.is_ok()
}

/// Translates an IPv6 packet to IPv4. The new header forbids routers to fragment the packet, so it
/// needs no identification number (RFC 6864 section 4.1).
#[inline(always)]
fn make_v4(packet: &Packet, flow: &Flow) -> Result<(), DropReason> {
    let (skb, ip) = (packet.skb, &packet.ip);
    nat::store_transport(packet, flow)?;
    skb.change_family(ETHERTYPE_IPV4)?;
    let payload = (ip.end - ip.l4) as u16;
    let header = Ipv4Header::new(
        flow.source.v4(),
        flow.destination.v4(),
        ip.protocol,
        payload,
    );
    skb.store_summed(L3, &header.passed_on(ip.class, ip.hops))?;
    skb.store_anywhere(EthernetHeader::ETHER_TYPE, &Be16::new(ETHERTYPE_IPV4))
}

#[inline(always)]
fn make_v6(packet: &Packet, flow: &Flow) -> Result<(), DropReason> {
    let (skb, ip) = (packet.skb, &packet.ip);
    nat::store_transport(packet, flow)?;
    skb.change_family(ETHERTYPE_IPV6)?;
    let payload = (ip.end - ip.l4) as u16;
    let header = Ipv6Header::new(flow.source, flow.destination, ip.protocol, payload);
    skb.store_summed(L3, &header.passed_on(ip.class, ip.hops))?;
    skb.store_anywhere(EthernetHeader::ETHER_TYPE, &Be16::new(ETHERTYPE_IPV6))
}
