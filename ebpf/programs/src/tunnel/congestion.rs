//! Congestion marks (ECN) of packets and of their tunnel headers. When a packet leaves the tunnel,
//! a mark on the tunnel header is copied to the packet. If the packet's sender does not react to
//! such marks, the packet is dropped instead. When a packet enters the tunnel, a mark on the packet
//! is not copied to the tunnel header. Linux does the same (`INET_ECN_encapsulate`).

use orch_ebpf_common::headers::Ipv4Header;
use orch_ebpf_common::{Be16, DropReason, checksum};

use crate::parse::packet::Packet;

/// The two congestion bits (ECN) in the type of service of an IP header. A congested router sets
/// both of them.
const EXPERIENCED: u8 = 3;
/// Value of the two congestion bits (ECN) that means: the sender reacts to congestion marks, and no
/// router has set such a mark.
const CAPABLE: u8 = 2;

/// Whether the given type of service contains a congestion mark. A congested router sets this mark.
#[inline(always)]
pub const fn is_experienced(class: u8) -> bool {
    class & EXPERIENCED == EXPERIENCED
}

/// Whether a packet with the given type of service may get a congestion mark. It may if its sender
/// reacts to such marks.
#[inline(always)]
pub const fn may_be_marked(class: u8) -> bool {
    class & EXPERIENCED != 0
}

/// The congestion bits for the tunnel header of a packet that has the given type of service. They
/// are the packet's own bits, but without a congestion mark (RFC 3168 section 9.1.1).
#[inline(always)]
pub const fn of_tunnel(class: u8) -> u8 {
    match class & EXPERIENCED {
        EXPERIENCED => CAPABLE,
        mark => mark,
    }
}

/// Puts a congestion mark on a packet, because its tunnel header had one (RFC 6040 section 4.2).
/// `false` if the kernel refused the change.
#[inline(never)]
pub fn mark(packet: &mut Packet) -> bool {
    let marked = match packet.ip.is_v4 {
        true => mark_v4(packet),
        false => mark_v6(packet),
    };
    marked.is_ok()
}

#[inline(always)]
fn mark_v4(packet: &mut Packet) -> Result<(), DropReason> {
    let (before, after) = (packet.ip.class, packet.ip.class | EXPERIENCED);
    let [from, to] = [before, after].map(|class| Be16::new(class.into()));
    let sum = checksum::replace(packet.ip.checksum, from, to);
    (packet.ip.class, packet.ip.checksum) = (after, sum);
    let (skb, l3) = (packet.skb, packet.ip.l3);
    skb.store_anywhere(l3 + Ipv4Header::TOS, &after)?;
    skb.store_anywhere(l3 + Ipv4Header::CHECKSUM, &sum)
}

#[inline(always)]
fn mark_v6(packet: &Packet) -> Result<(), DropReason> {
    /// The two congestion bits, as they lie in the first two bytes of an IPv6 header. These bytes
    /// hold the version, the traffic class with the congestion bits at its end, and the beginning
    /// of the flow label.
    const CLASS: u16 = (EXPERIENCED as u16) << 4;
    let (skb, l3) = (packet.skb, packet.ip.l3);
    let before: Be16 = skb.load(l3)?;
    skb.store_summed(l3, &Be16::new(before.get() | CLASS))
}
