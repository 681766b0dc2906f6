//! Translates ICMP errors between IPv4 and IPv6.
//!
//! A new error is built. An ICMP error quotes the beginning of the packet that caused it. The new
//! error quotes that packet in the form in which its sender sent it. The quote is the IP header and
//! the 8 bytes after it that every error has to quote (RFC 792). These hold the ports and, for TCP,
//! the sequence number.

use orch_ebpf_common::headers::{
    ETHERTYPE_IPV4, ETHERTYPE_IPV6, EthernetHeader, IcmpHeader, Ipv4Header, Ipv6Header, TCP, UDP,
};
use orch_ebpf_common::{Be16, DropReason, Flow, checksum, headers};

use crate::kernel::skb::Wire;
use crate::parse::ip::Ip;
use crate::parse::packet::{L3, Packet};
use crate::parse::quoted::{Beginning, ErrorV4, ErrorV6};
use crate::rewrite::nat;
use crate::state::scratch::{Room, room};

/// Translates an ICMP error, which [`crate::rewrite::icmp_error`] has read, between IPv4 and IPv6.
/// The error goes to the sender of the packet that it quotes. `flow` is the flow for replies to
/// that packet, and leads to the same sender. The new source is an address of this host, because
/// the router that sent the error has no address in the other family. `false` if the error cannot
/// be translated. The caller delivers the new error.
#[inline(never)]
pub fn make(packet: &Packet, flow: &Flow) -> bool {
    try_make(packet, flow).is_ok()
}

#[inline(always)]
fn try_make(packet: &Packet, flow: &Flow) -> Result<(), DropReason> {
    let quoted = Ip::quoted()?;
    let room = room()?;
    if !translate(packet, &mut room.icmp) {
        return Err(DropReason::FamilyNotChanged);
    }
    let beginning = beginning(packet, flow, quoted)?;
    if packet.ip.is_v4 {
        make_v6(packet, flow, quoted, room, &beginning)
    } else {
        make_v4(packet, flow, quoted, room, &beginning)
    }
}

/// Translates the ICMP header of an error to the other family, and writes it to `to`. `false` if
/// the other family has no such error. The function is not inlined and writes to a map's memory. So
/// the verifier forgets the kind of error, and checks the code after this call once for all kinds.
#[inline(never)]
fn translate(packet: &Packet, to: &mut IcmpHeader) -> bool {
    let Ok(icmp) = packet.transport::<IcmpHeader>() else {
        return false;
    };
    let Some(icmp) = icmp.in_other_family(packet.ip.is_v4) else {
        return false;
    };
    *to = icmp;
    true
}

/// Returns the quoted bytes after the IP header as the packet's sender sent them, before the packet
/// was translated. The ports and the UDP checksum are changed back.
#[inline(always)]
fn beginning(packet: &Packet, flow: &Flow, quoted: &Ip) -> Result<Beginning, DropReason> {
    let mut words: Beginning = packet.skb.load_anywhere(quoted.l4)?;
    if quoted.protocol == UDP {
        let difference = nat::difference(quoted, &flow.destination, &flow.source);
        let ports = [words[0], words[1]];
        words[3] = nat::checksum_before(quoted, ports, flow, difference, words[3]);
    } else if quoted.protocol != TCP {
        return Err(DropReason::FamilyNotChanged);
    }
    words[0] = flow.destination_port;
    words[1] = flow.source_port;
    Ok(words)
}

#[inline(always)]
fn sum(words: &Beginning) -> u32 {
    words
        .iter()
        .fold(0, |sum, word| sum + u32::from(word.raw()))
}

#[inline(always)]
fn make_v4(
    packet: &Packet,
    flow: &Flow,
    quoted: &Ip,
    room: &mut Room,
    beginning: &Beginning,
) -> Result<(), DropReason> {
    const PAYLOAD: usize = size_of::<ErrorV4>() - Ipv4Header::LEN;
    let (icmp, error) = (room.icmp, &mut room.error_v4);
    let (host, task) = (flow.source.v4(), flow.destination.v4());
    let len = (quoted.end - quoted.l4) as u16;
    error.ip = Ipv4Header::new(host, task, headers::ICMP, PAYLOAD as u16);
    error.quoted =
        Ipv4Header::new(task, host, quoted.protocol, len).passed_on(quoted.class, quoted.hops);
    error.beginning = *beginning;
    error.icmp = icmp;
    let sum = icmp.sum() + error.quoted.sum() + sum(beginning);
    error.icmp.checksum = checksum::finish(sum);
    put(packet, ETHERTYPE_IPV4, error)
}

#[inline(always)]
fn make_v6(
    packet: &Packet,
    flow: &Flow,
    quoted: &Ip,
    room: &mut Room,
    beginning: &Beginning,
) -> Result<(), DropReason> {
    const PAYLOAD: usize = size_of::<ErrorV6>() - Ipv6Header::LEN;
    let (icmp, error) = (room.icmp, &mut room.error_v6);
    let (host, client) = (&flow.source, &flow.destination);
    let len = (quoted.end - quoted.l4) as u16;
    error.ip = Ipv6Header::new(*host, *client, headers::ICMP_V6, PAYLOAD as u16);
    error.quoted =
        Ipv6Header::new(*client, *host, quoted.protocol, len).passed_on(quoted.class, quoted.hops);
    error.beginning = *beginning;
    error.icmp = icmp;
    let pseudo = checksum::pseudo_header(host, client, headers::ICMP_V6, PAYLOAD as u16);
    let sum = pseudo + icmp.sum() + error.quoted.sum() + sum(beginning);
    error.icmp.checksum = checksum::finish(sum);
    put(packet, ETHERTYPE_IPV6, error)
}

/// Replaces the whole packet by the given ICMP error.
#[inline(always)]
fn put<T: Wire>(packet: &Packet, ether_type: u16, error: &T) -> Result<(), DropReason> {
    let skb = packet.skb;
    skb.change_family(ether_type)?;
    skb.resize(L3 + size_of::<T>())?;
    skb.forget_hash();
    skb.store_summed(L3, error)?;
    skb.store_anywhere(EthernetHeader::ETHER_TYPE, &Be16::new(ether_type))
}
