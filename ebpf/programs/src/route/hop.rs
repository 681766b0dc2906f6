//! Counts this node as a hop between tasks and the outside, as Linux does when it forwards a
//! packet. Clouds rely on that: a metadata service keeps containers out with a hop limit of 1.
//!
//! Only the node at which a packet enters or leaves the cluster counts. The tunnel is one link.

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::headers::{ETHERTYPE_IPV4, Ipv4Header, Ipv6Header};
use orch_ebpf_common::{Be16, DropReason};

use crate::kernel::skb::Skb;
use crate::parse::packet::{L3, Packet};

/// Whether the packet's hop limit allows no further hop.
#[inline(always)]
pub fn is_last(packet: &Packet) -> bool {
    packet.ip.hops <= 1
}

/// Lowers the hop limit of a packet for which [`is_last`] is `false`. The packet must be rewritten
/// already, because its parsed headers keep the old limit and checksum.
#[inline(always)]
pub fn count(packet: &Packet) -> Result<(), DropReason> {
    match lower_hop_limit(packet.skb.as_raw()) {
        true => Ok(()),
        false => Err(DropReason::RewriteFailed),
    }
}

/// Does the work of [`count`]. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn lower_hop_limit(skb: *mut __sk_buff) -> bool {
    // SAFETY: the only caller, `count`, gets the pointer from `Skb::as_raw`.
    let skb = unsafe { Skb::from_raw(skb) };
    try_lower(skb).is_ok()
}

#[inline(always)]
fn try_lower(skb: Skb) -> Result<(), DropReason> {
    if skb.ether_type() == ETHERTYPE_IPV4 {
        let words: [Be16; 2] = skb.load(L3 + Ipv4Header::TTL)?;
        return skb.store(L3 + Ipv4Header::TTL, &Ipv4Header::after_hop(words));
    }
    // The hop limit is the lower byte of this word. IPv6 has no checksum that balances its change.
    let word: Be16 = skb.load(L3 + Ipv6Header::NEXT)?;
    let lowered = Be16::new(word.get().wrapping_sub(1));
    skb.store_summed(L3 + Ipv6Header::NEXT, &lowered)
}
