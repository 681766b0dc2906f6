//! Cuts IPv4 packets to the outside that are larger than the MTU of their route or device, as a
//! router does. Only UDP datagrams and pings that routers may fragment are cut. The kernel does not
//! cut packets that programs redirect.
//!
//! One run of a program can redirect only one packet to a next hop. So the fragments enter again by
//! the VXLAN device, one after the other, each marked with the device by which it is to leave.

use orch_ebpf_common::headers::{Ipv4Header, Part, UDP, UdpHeader};
use orch_ebpf_common::{Address, Be16, DropReason, Flow, checksum};

use crate::kernel::numbers;
use crate::kernel::skb::Skb;
use crate::parse::packet::{Kind, L3, Packet};
use crate::rewrite::family;
use crate::route::decision::{CUT, Outcome, verdict};
use crate::route::mtu;
use crate::state::scratch::{Scratch, room};

/// The checksum of a datagram is computed in parts of this many bytes.
const PART: usize = Scratch::PACKET;
/// A packet is cut only if its IP payload has at most this many blocks of [`PART`] (512) bytes. No
/// task's device takes a larger packet, because hosts with an MTU above 9000 are not supported.
const PARTS_MAX: usize = 18;
/// The largest size of a fragment in bytes, even if the MTU is larger. Each fragment is removed
/// from the packet's front, and `bpf_skb_adjust_room` removes fewer than 4096 bytes at once.
const LARGEST: u32 = 4096;
/// The most fragments of a packet. Each but the last one has at least [`PART`] bytes of payload,
/// because an MTU below [`mtu::SMALL`] is treated like [`mtu::SMALL`].
const FRAGMENTS_MAX: usize = PARTS_MAX;

/// Whether the packet can be cut into fragments. It must be UDP or ICMP echo, in IPv4 without
/// options and without "don't fragment". Its IP payload must have at most `PART * PARTS_MAX` bytes.
/// It must not consist of merged packets (GSO), and `flow` must not translate it to IPv6.
#[inline(always)]
pub fn is_possible(packet: &Packet, flow: &Flow) -> bool {
    let ip = &packet.ip;
    let is_datagram = matches!(packet.kind, Kind::Udp | Kind::EchoRequest | Kind::EchoReply);
    ip.may_be_cut
        && is_datagram
        && ip.l4 == L3 + Ipv4Header::LEN
        && ip.end <= ip.l4 + PART * PARTS_MAX
        && packet.skb.gso_size() == 0
        && !family::changes(packet, flow)
}

/// Stores `mtu` in this CPU's working memory, `room().mtu`, and returns the decision [`CUT`]. The
/// packet is cut into fragments later, by [`into_fragments`].
#[inline(always)]
pub fn to_fit(mtu: u32) -> Outcome {
    room()?.mtu = mtu;
    Ok(CUT)
}

/// Cuts a packet into fragments that fit `room().mtu`, and lets them enter by the VXLAN device. The
/// packet was already rewritten as its flow `scratch.forward` says. The packet itself becomes the
/// last fragment, and the returned verdict redirects it to that device.
#[inline(never)]
pub fn into_fragments(packet: &Packet, scratch: &mut Scratch) -> i32 {
    verdict(try_cut(packet, scratch))
}

#[inline(always)]
fn try_cut(packet: &Packet, scratch: &mut Scratch) -> Outcome {
    let (skb, device) = (packet.skb, packet.config.vxlan_ifindex);
    let mut header: Ipv4Header = skb.load_anywhere(L3)?;
    if packet.ip.part == Part::Whole && packet.kind == Kind::Udp {
        complete_checksum(packet, &header, scratch)?;
    }
    skb.set_mark(scratch.forward.ifindex);
    let most = room()?.mtu.clamp(mtu::SMALL, LARGEST) as usize;
    let payload = (most - Ipv4Header::LEN) & !7;
    for _ in 1..FRAGMENTS_MAX {
        if header.total_len.get() as usize <= most {
            break;
        }
        let [first, rest] = header.cut_after(payload as u16);
        // A copy of the whole packet is sent, with the header of this fragment. The function
        // `leave` later removes the bytes after the fragment's end.
        skb.store_anywhere(L3, &first)?;
        skb.copy_to_stack(device)?;
        // Removes the fragment that was just sent from the packet's front. Its last 20 bytes stay,
        // as room for the IP header of the next fragment.
        skb.cut_front(payload)?;
        header = rest;
    }
    skb.store_anywhere(L3, &header)?;
    Ok(skb.to_stack(device))
}

/// Whether a packet that came by the VXLAN device, but not through a tunnel, is a fragment that
/// [`into_fragments`] has made. Any packet mark other than 0 counts as proof.
#[inline(always)]
pub fn is_fragment(skb: Skb) -> bool {
    skb.mark() != 0
}

/// Sends a fragment that [`into_fragments`] has made to the next hop, by the device whose number is
/// in the packet's mark. First clears the mark, and removes the bytes after the fragment's end.
#[inline(always)]
pub fn leave(skb: Skb) -> Outcome {
    let device = skb.mark();
    let header: Ipv4Header = skb.load_anywhere(L3)?;
    skb.resize(L3 + header.total_len.get() as usize)?;
    skb.set_mark(0);
    Ok(skb.to_next_hop(device))
}

/// Computes and writes the UDP checksum of a datagram before it is cut. Its sender may have left
/// that to the device, which would see only a fragment. A checksum of 0, which means "none", stays.
#[inline(always)]
fn complete_checksum(
    packet: &Packet,
    header: &Ipv4Header,
    scratch: &mut Scratch,
) -> Result<(), DropReason> {
    let (skb, ip) = (packet.skb, &packet.ip);
    let udp: UdpHeader = skb.load_anywhere(ip.l4)?;
    if udp.checksum == Be16::ZERO {
        return Ok(());
    }
    let [source, destination] = [header.source, header.destination].map(Address::from_v4);
    // The sum over the datagram includes the checksum field. Adding the field's complement here
    // cancels it.
    let mut sum = checksum::pseudo_header(&source, &destination, UDP, udp.len.get())
        + u32::from(!udp.checksum.raw());
    let parts = (ip.end - ip.l4).div_ceil(PART);
    // The packet is extended with zeros to a whole number of parts while the sum is computed. Zeros
    // do not change the sum.
    skb.resize(ip.l4 + PART * parts)?;
    for part in 0..PARTS_MAX {
        if part == parts {
            break;
        }
        skb.load_bytes(ip.l4 + part * PART, &mut scratch.packet, PART)?;
        sum = numbers::sum(&mut scratch.packet, PART, sum);
    }
    skb.resize(ip.end)?;
    let checksum = match checksum::finish(sum) {
        Be16::ZERO => UdpHeader::ZERO_SUM,
        checksum => checksum,
    };
    skb.store_anywhere(ip.l4 + UdpHeader::CHECKSUM, &checksum)?;
    keep_checksum(skb, scratch)
}

/// Keeps the kernel and the device from computing the UDP checksum again. To that end, removes the
/// IP and UDP headers and the next 8 bytes, and puts them back unchanged: the kernel forgets that a
/// checksum is still to be completed when the checksum's position is removed
/// (`skb_postpull_rcsum`).
#[inline(always)]
fn keep_checksum(skb: Skb, scratch: &mut Scratch) -> Result<(), DropReason> {
    const FRONT: usize = Ipv4Header::LEN + 2 * UdpHeader::LEN;
    skb.load_bytes(L3, &mut scratch.packet, FRONT)?;
    skb.cut_front(FRONT)?;
    skb.extend_front(FRONT)?;
    skb.store_bytes(L3, &scratch.packet, FRONT)
}
