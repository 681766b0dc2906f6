//! Translates ICMP errors about packets that the programs have rewritten.
//!
//! An ICMP error quotes the beginning of the packet that caused it, as that packet was after the
//! rewrite. The quote must show the packet as it was sent, because its sender would not recognise
//! it otherwise. The flow for the replies to that packet has the original addresses and ports, and
//! leads to the sender. The rest of the error, such as the MTU of the next hop, does not change,
//! unless the error is translated between IPv4 and IPv6.

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::headers::{
    IcmpHeader, IcmpMessage, Ipv4Header, Part, SCTP, TCP, TcpHeader, UDP, UdpHeader,
};
use orch_ebpf_common::{Be16, Config, DropReason, Flow, FlowKey, Vni, checksum, headers};

use crate::conntrack::flow;
use crate::lb::targets;
use crate::parse::ip::Ip;
use crate::parse::packet::{Headers, Packet};
use crate::rewrite::family;
use crate::rewrite::nat::{checksum_before, difference, store_addresses};
use crate::route::decision::{FORWARD, Outcome, PASS, verdict};
use crate::state::scratch::{Scratch, scratch};

/// The beginning of a packet, as an ICMP error quotes it: the IP header, and at least 8 bytes after
/// it.
struct Quote {
    /// The quoted IP header.
    ip: &'static mut Ip,
    /// Offset of the quoted IP header in the frame that contains the ICMP error.
    l3: usize,
    /// Source port of the quoted packet. For an echo request, its identifier; for an echo reply, 0.
    source_port: Be16,
    /// Destination port of the quoted packet. For an echo reply, its identifier; for an echo
    /// request, 0.
    destination_port: Be16,
}

/// Decides to forward an ICMP error to the sender of the packet that it quotes. The quote is
/// changed back to what that sender has sent. `None` if the quote cannot be read, if the network of
/// `scratch.key` has no flow for replies to the quoted packet, or if the error has implausible
/// addresses, see [`may_speak`].
#[inline(always)]
pub fn follow(packet: &Packet, scratch: &mut Scratch) -> Option<Outcome> {
    scratch.lend();
    let (skb, config, headers) = packet.raw();
    match restore_quote(skb, config, headers) {
        PASS => None,
        decision => Some(Ok(decision)),
    }
}

/// Does the work of [`follow`]; [`PASS`] stands for `None`. Exported, so that the verifier checks
/// it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn restore_quote(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
) -> i32 {
    // SAFETY: `follow` passes the result of `Packet::raw` for a packet that stays borrowed.
    match (unsafe { Packet::from_raw(skb, config, headers) }, scratch()) {
        (Some(packet), Ok(scratch)) => try_follow(&packet, scratch).map_or(PASS, verdict),
        _ => PASS,
    }
}

#[inline(always)]
fn try_follow(packet: &Packet, scratch: &mut Scratch) -> Option<Outcome> {
    let mut quote = Quote {
        ip: Ip::quoted().ok()?,
        l3: packet.ip.l4 + IcmpHeader::LEN,
        source_port: Be16::ZERO,
        destination_port: Be16::ZERO,
    };
    let vni = scratch.key.vni;
    if !read(packet, &mut quote) || !may_speak(packet, &quote, vni) {
        return None;
    }
    scratch.reply_key = FlowKey {
        vni,
        source: quote.ip.destination,
        destination: quote.ip.source,
        source_port: quote.destination_port,
        destination_port: quote.source_port,
        protocol: quote.ip.protocol,
        reserved: 0,
        branch: Be16::ZERO,
    };
    let reply = flow::find(&scratch.reply_key)?;
    reply.copy_to(&mut scratch.forward);
    // A firewall in a task may refuse a connection with ICMP.
    targets::fail_if_unanswered(&scratch.reply_key, reply);
    if !translate(packet, scratch, &quote) {
        return Some(Err(DropReason::RewriteFailed));
    }
    Some(Ok(FORWARD))
}

/// Reads the IP header and the ports of the packet that an ICMP error quotes into `quote`. `false`
/// if they cannot be read, or if the quoted packet is a later fragment or is not TCP, UDP, SCTP or
/// ICMP echo.
#[inline(always)]
fn read(packet: &Packet, quote: &mut Quote) -> bool {
    try_read(packet, quote).is_ok()
}

#[inline(always)]
fn try_read(packet: &Packet, quote: &mut Quote) -> Result<(), DropReason> {
    // The quoted header announces the length of the whole packet, but the error contains only its
    // beginning. So the announced length may exceed what is there.
    let is_v4 = packet.ip.is_v4;
    quote.ip.read(packet.skb, quote.l3, is_v4, u32::MAX)?;
    if quote.ip.part == Part::Later {
        return Err(DropReason::Fragment);
    }
    match quote.ip.protocol {
        TCP | UDP | SCTP => {
            // The header of UDP can be used for TCP and SCTP too, because all three have the ports
            // at the same offsets.
            let ports: UdpHeader = packet.skb.load_anywhere(quote.ip.l4)?;
            quote.source_port = ports.source;
            quote.destination_port = ports.destination;
        }
        protocol if protocol == headers::icmp(is_v4) => {
            let icmp: IcmpHeader = packet.skb.load_anywhere(quote.ip.l4)?;
            match icmp.message(is_v4) {
                IcmpMessage::EchoRequest => quote.source_port = icmp.id,
                IcmpMessage::EchoReply => quote.destination_port = icmp.id,
                _ => return Err(DropReason::IcmpNotTranslated),
            }
        }
        _ => return Err(DropReason::UnsupportedProtocol),
    }
    Ok(())
}

/// Whether an ICMP error goes to the sender of the packet that it quotes, and comes from a
/// plausible address. Outside of the overlay networks, any router may send errors. An overlay
/// network has no routers, so an error must come from the receiver of the quoted packet.
#[inline(always)]
fn may_speak(packet: &Packet, quote: &Quote, vni: Vni) -> bool {
    packet.ip.destination == quote.ip.source
        && (vni == Vni::HOST || packet.ip.source == quote.ip.destination)
}

/// Changes the quote in an ICMP error back to the packet as it was sent. The caller sets
/// `scratch.forward` to a copy of the flow for replies to that packet, and this function adapts the
/// copy to deliver the error. Changes nothing if the flow translates between IPv4 and IPv6. `false`
/// if the kernel refused a change.
#[inline(never)]
fn translate(packet: &Packet, scratch: &mut Scratch, quote: &Quote) -> bool {
    try_translate(packet, scratch, quote).is_ok()
}

#[inline(always)]
fn try_translate(packet: &Packet, scratch: &mut Scratch, quote: &Quote) -> Result<(), DropReason> {
    let flow = &mut scratch.forward;
    if family::changes(packet, flow) {
        // The flow translates between IPv4 and IPv6, so the ICMP error is left unchanged here. When
        // it is delivered, `family_error` replaces it by a new error of the other IP version.
        return Ok(());
    }
    let difference = difference(quote.ip, &flow.destination, &flow.source);
    restore_addresses(packet, quote, flow, difference)?;
    restore_ports(packet, quote, flow, difference)?;
    if packet.ip.source != quote.ip.destination {
        flow.source = packet.ip.source;
    }
    // An ICMP error has no ports. The flow gets the values that `packet` has in their place, so
    // that the delivery finds no ports to change.
    flow.source_port = packet.source_port;
    flow.destination_port = packet.destination_port;
    Ok(())
}

/// Changes the addresses in the quoted IP header back to the original ones. In IPv4, that header
/// has a checksum of its own, which changes in the opposite direction. So the checksum of the whole
/// ICMP error stays as it is. An IPv6 header has no checksum, so the checksum of the ICMP error is
/// adapted.
#[inline(always)]
fn restore_addresses(
    packet: &Packet,
    quote: &Quote,
    flow: &Flow,
    difference: u32,
) -> Result<(), DropReason> {
    let (skb, ip) = (packet.skb, &*quote.ip);
    if ip.is_v4 {
        let at = quote.l3 + Ipv4Header::CHECKSUM;
        let checksum: Be16 = skb.load_anywhere(at)?;
        skb.store_anywhere(at, &checksum::replace_by(checksum, difference))?;
    } else {
        skb.replace_l4(packet.ip.l4 + IcmpHeader::CHECKSUM, difference, false)?;
    }
    store_addresses(skb, quote.l3, ip.is_v4, &flow.destination, &flow.source)
}

/// Changes the quoted ports back to the original ones. The quote may also contain the checksum that
/// covers the ports, which is then changed too.
#[inline(always)]
fn restore_ports(
    packet: &Packet,
    quote: &Quote,
    flow: &Flow,
    difference: u32,
) -> Result<(), DropReason> {
    let (source_at, destination_at, checksum_at) = match quote.ip.protocol {
        TCP => (0, size_of::<Be16>(), TcpHeader::CHECKSUM),
        // The checksum of SCTP is not changed. It covers the whole packet, and only a part of that
        // is quoted. The receiver of the error checks the verification tag instead.
        UDP | SCTP => (0, size_of::<Be16>(), UdpHeader::CHECKSUM),
        _ => (IcmpHeader::ID, IcmpHeader::ID, IcmpHeader::CHECKSUM),
    };
    let is_quoted = quote.ip.l4 + checksum_at + size_of::<Be16>() <= packet.ip.end;
    if is_quoted && quote.ip.protocol != SCTP {
        let after: Be16 = packet.skb.load_anywhere(quote.ip.l4 + checksum_at)?;
        let ports = [quote.source_port, quote.destination_port];
        let before = checksum_before(quote.ip, ports, flow, difference, after);
        replace(packet, quote.ip.l4 + checksum_at, after, before)?;
    }
    let (source, destination) = (flow.destination_port, flow.source_port);
    replace(packet, quote.ip.l4 + source_at, quote.source_port, source)?;
    replace(
        packet,
        quote.ip.l4 + destination_at,
        quote.destination_port,
        destination,
    )
}

/// Overwrites a field of the quoted packet, and adapts the checksum of the ICMP error that contains
/// it.
#[inline(always)]
fn replace(packet: &Packet, at: usize, from: Be16, to: Be16) -> Result<(), DropReason> {
    if from == to {
        return Ok(());
    }
    let checksum_at = packet.ip.l4 + IcmpHeader::CHECKSUM;
    let difference = checksum::field_difference(from, to);
    packet.skb.replace_l4(checksum_at, difference, false)?;
    packet.skb.store_anywhere(at, &to)
}
