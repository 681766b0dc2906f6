//! Builds ICMP messages: echo replies, "destination unreachable" and "packet too big".

use orch_ebpf_common::headers::{IcmpHeader, Part, Unreachable};
use orch_ebpf_common::{DropReason, checksum, headers};

use crate::kernel::numbers;
use crate::parse::packet::{Kind, L3, Packet};
use crate::parse::quoted::QUOTED_MAX;
use crate::respond::reply;
use crate::rewrite::nat::store_addresses;
use crate::route::decision::{Outcome, SEND_BACK, verdict};
use crate::state::maps;
use crate::state::scratch::{Scratch, room};

/// Number of bytes that an ICMP error quotes after the IP header of the refused packet.
const QUOTED_PAYLOAD: usize = 8;

/// Turns a ping (ICMP echo request) into the reply to it, and returns the decision that sends the
/// reply back by the device by which the ping arrived.
#[inline(never)]
pub fn echo_reply(packet: &Packet) -> i32 {
    verdict(try_echo_reply(packet))
}

#[inline(always)]
fn try_echo_reply(packet: &Packet) -> Outcome {
    let ip = &packet.ip;
    if ip.part == Part::Later {
        // A later fragment has neither the ICMP type nor the checksum, which are in the first
        // fragment. So only its addresses change.
        store_addresses(packet.skb, L3, ip.is_v4, &ip.destination, &ip.source)?;
        return Ok(SEND_BACK);
    }
    let (request, reply) = (
        IcmpHeader::echo_request(ip.is_v4),
        IcmpHeader::echo_reply(ip.is_v4),
    );
    let difference = checksum::field_difference(request, reply);
    packet
        .skb
        .replace_l4(ip.l4 + IcmpHeader::CHECKSUM, difference, false)?;
    packet.skb.store_anywhere(ip.l4, &reply)?;
    // Swapping the source and the destination address does not change any checksum.
    store_addresses(packet.skb, L3, ip.is_v4, &ip.destination, &ip.source)?;
    Ok(SEND_BACK)
}

/// Turns a packet into ICMP "packet too big", and returns the decision that sends it back. The
/// error reports that packets of up to `room().mtu` bytes would fit. The packet counts as dropped.
/// Later fragments, and ICMP messages other than pings, get no error.
#[inline(never)]
pub fn too_big(packet: &Packet) -> i32 {
    verdict(try_too_big(packet))
}

#[inline(always)]
fn try_too_big(packet: &Packet) -> Outcome {
    if !may_be_answered(packet) {
        return Err(DropReason::TooBig);
    }
    maps::count_drop(DropReason::TooBig as u32);
    let room = room()?;
    let icmp = IcmpHeader::too_big(packet.ip.is_v4, room.mtu);
    turn_into_error(packet, &mut room.bytes, icmp)?;
    Ok(SEND_BACK)
}

/// Turns a packet into ICMP "destination unreachable", and returns the decision that sends it back.
/// Later fragments, and ICMP messages other than pings, are dropped instead.
#[inline(never)]
pub fn unreachable(packet: &Packet, scratch: &mut Scratch, what: Unreachable) -> i32 {
    verdict(try_unreachable(packet, scratch, what))
}

#[inline(always)]
fn try_unreachable(packet: &Packet, scratch: &mut Scratch, what: Unreachable) -> Outcome {
    if packet.ip.part == Part::Later {
        return Err(DropReason::Fragment);
    }
    if !may_be_answered(packet) {
        return Err(DropReason::IcmpNotTranslated);
    }
    let icmp = IcmpHeader::unreachable(packet.ip.is_v4, what);
    turn_into_error(packet, &mut scratch.packet, icmp)?;
    Ok(SEND_BACK)
}

/// Whether a packet may be answered with an ICMP error. Among ICMP messages, only an echo request
/// may, because an error must never be the answer to another error (RFC 1122 section 3.2.2, RFC
/// 4443 section 2.4). Later fragments get no error either: one error is enough for the whole
/// datagram.
#[inline(always)]
fn may_be_answered(packet: &Packet) -> bool {
    !matches!(
        packet.kind,
        Kind::EchoReply | Kind::IcmpError | Kind::OtherIcmp | Kind::Neighbour
    ) && packet.ip.part != Part::Later
}

/// Turns the packet into an ICMP error for its sender, which quotes the beginning of the packet.
/// `room` is a buffer for the quote, of at least [`QUOTED_MAX`] bytes. The caller sends the error.
#[inline(always)]
fn turn_into_error(
    packet: &Packet,
    room: &mut [u8],
    mut icmp: IcmpHeader,
) -> Result<(), DropReason> {
    let ip = &packet.ip;
    let mut quoted = ip.l4 - L3 + QUOTED_PAYLOAD;
    if quoted > QUOTED_MAX {
        quoted = QUOTED_MAX;
    }
    packet.skb.load_bytes(L3, room, quoted)?;
    let (protocol, payload) = (headers::icmp(ip.is_v4), IcmpHeader::LEN + quoted);
    let mut seed = icmp.sum();
    if !ip.is_v4 {
        seed += reply::pseudo_header(packet, protocol, payload);
    }
    icmp.checksum = checksum::finish(numbers::sum(room, quoted, seed));

    let l4 = reply::begin(packet, protocol, payload)?;
    packet.skb.store_anywhere(l4, &icmp)?;
    packet.skb.store_bytes(l4 + IcmpHeader::LEN, room, quoted)
}
