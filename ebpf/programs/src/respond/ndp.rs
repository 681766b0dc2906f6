//! Answers the neighbour discovery (IPv6) of tasks. Every answer has the same link-layer address,
//! as with ARP, because the programs find the receiver of a packet by the destination IP address.

use aya_ebpf::bindings::TC_ACT_SHOT;
use orch_ebpf_common::headers::{ICMP_V6, IcmpHeader, Ipv6Header, NeighbourMessage};
use orch_ebpf_common::{Address, Attachment, Be32, DropReason, MacAddress, checksum};

use crate::parse::packet::{L3, Packet, reflect_to_task};
use crate::route::decision::{Outcome, verdict};
use crate::state::maps;

/// The IPv6 multicast address that reaches all interfaces on a link. The answer to a neighbour
/// solicitation goes there if the solicitation's sender has no address yet.
const ALL_NODES: Address =
    Address::from_words([Be32::new(0xff02_0000), Be32::ZERO, Be32::ZERO, Be32::new(1)]);

/// Answers a task's neighbour solicitation for an address in the task's network. All other messages
/// between neighbours are dropped, because the task has no real neighbours on its link.
///
/// A solicitation for the task's own address gets no answer, because the task only checks whether
/// another machine has that address too. If the task announces its own address, the message is
/// discarded too, but is not counted as a drop.
#[inline(never)]
pub fn answer(packet: &Packet, attachment: &Attachment) -> i32 {
    verdict(try_answer(packet, attachment))
}

#[inline(always)]
fn try_answer(packet: &Packet, attachment: &Attachment) -> Outcome {
    const UNANSWERED: DropReason = DropReason::NeighbourUnanswered;
    let ip = &packet.ip;
    let header: IcmpHeader = packet.transport()?;
    if header.kind == NeighbourMessage::ADVERTISEMENT && ip.source == attachment.v6 {
        return Ok(TC_ACT_SHOT);
    }
    let target = solicited(packet).ok_or(UNANSWERED)?;
    if target == attachment.v6 {
        return Err(UNANSWERED);
    }
    let subnet = maps::subnet(attachment.vni, target).ok_or(UNANSWERED)?;
    advertise(
        packet,
        (target, MacAddress::GATEWAY),
        target == subnet.gateway,
    )?;
    reflect_to_task(packet.skb)
}

/// The target of a valid neighbor solicitation; `None` for other messages.
#[inline(always)]
pub fn solicited(packet: &Packet) -> Option<Address> {
    let ip = &packet.ip;
    let header: IcmpHeader = packet.transport().ok()?;
    if header.kind != NeighbourMessage::SOLICITATION
        || header.code != 0
        || ip.hops != Ipv6Header::FROM_LINK
        || ip.end < ip.l4 + NeighbourMessage::OPTION
    {
        return None;
    }
    packet.skb.load_anywhere(ip.l4 + IcmpHeader::LEN).ok()
}

/// Turns a solicitation into the advertisement that `target` is at `mac`. The caller reflects it.
#[inline(always)]
pub fn advertise(
    packet: &Packet,
    (target, mac): (Address, MacAddress),
    is_router: bool,
) -> Result<(), DropReason> {
    // A sender that has no address yet gets the answer at the multicast address `ALL_NODES` (RFC
    // 4861 section 7.2.4).
    let is_probe = packet.ip.source == Address::UNSPECIFIED;
    let to = if is_probe {
        ALL_NODES
    } else {
        packet.ip.source
    };
    let mut message = NeighbourMessage::advertisement(target, mac, is_router, !is_probe);
    let len = NeighbourMessage::LEN as u16;
    let pseudo = checksum::pseudo_header(&target, &to, ICMP_V6, len);
    message.checksum = checksum::finish(message.sum() + pseudo);
    let header = Ipv6Header {
        hop_limit: Ipv6Header::FROM_LINK,
        ..Ipv6Header::new(target, to, ICMP_V6, len)
    };
    const L4: usize = L3 + Ipv6Header::LEN;
    packet.skb.resize(L4 + NeighbourMessage::LEN)?;
    packet.skb.store_anywhere(L3, &header)?;
    packet.skb.store_anywhere(L4, &message)?;
    // The answer is sent back with the two link-layer addresses of the solicitation's frame
    // swapped. The frame's destination may be a multicast address, which must not become a source.
    // So `mac` replaces it before the swap.
    packet.skb.store_anywhere(0, &mac)
}
