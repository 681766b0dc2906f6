//! Turns a packet into an answer to the packet's sender.

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::headers::{Ipv4Header, Ipv6Header};
use orch_ebpf_common::{Config, DropReason, checksum};

use crate::parse::packet::{Headers, L3, Packet};

/// Turns the packet into the beginning of an answer to its sender. The answer gets a new IP header,
/// and after it room for `payload` bytes, which the caller fills in. Returns the offset of that
/// room.
#[inline(always)]
pub fn begin(packet: &Packet, protocol: u8, payload: usize) -> Result<usize, DropReason> {
    let (skb, config, headers) = packet.raw();
    match write_reply_header(skb, config, headers, protocol, payload) {
        0 => Err(DropReason::RewriteFailed),
        l4 => Ok(l4),
    }
}

/// The one's complement sum of the pseudo header for an answer to this packet. The pseudo header
/// consists of the addresses, the protocol and the length. The transport checksum covers it too.
#[inline(always)]
pub fn pseudo_header(packet: &Packet, protocol: u8, payload: usize) -> u32 {
    let (source, destination) = (&packet.ip.destination, &packet.ip.source);
    checksum::pseudo_header(source, destination, protocol, payload as u16)
}

/// Does the work of [`begin`]; 0 on failure. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn write_reply_header(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    protocol: u8,
    payload: usize,
) -> usize {
    // SAFETY: `begin` passes the result of `Packet::raw` for a packet that stays borrowed.
    let packet = unsafe { Packet::from_raw(skb, config, headers) };
    packet.map_or(0, |packet| {
        try_write_header(&packet, protocol, payload).unwrap_or(0)
    })
}

#[inline(always)]
fn try_write_header(packet: &Packet, protocol: u8, payload: usize) -> Result<usize, DropReason> {
    let (skb, ip) = (packet.skb, &packet.ip);
    if ip.is_v4 {
        let l4 = L3 + Ipv4Header::LEN;
        make_room(packet, l4 + payload)?;
        let (source, destination) = (ip.destination.v4(), ip.source.v4());
        let header = Ipv4Header::new(source, destination, protocol, payload as u16);
        skb.store_anywhere(L3, &header)?;
        return Ok(l4);
    }
    let l4 = L3 + Ipv6Header::LEN;
    make_room(packet, l4 + payload)?;
    let header = Ipv6Header::new(ip.destination, ip.source, protocol, payload as u16);
    skb.store_anywhere(L3, &header)?;
    Ok(l4)
}

/// Gives the frame the length `len`, and cuts off the old packet's headers after the Ethernet
/// header. The caller overwrites whatever else remains of the old packet.
///
/// The cut has a second purpose. If a process of this host sent the packet, or if the kernel merged
/// it from several, the kernel may still have to fill in the old packet's checksum. It would write
/// this checksum into the answer. The kernel gives this up if a cut removes more bytes than there
/// were before the old transport header (`skb_postpull_rcsum`).
#[inline(always)]
fn make_room(packet: &Packet, len: usize) -> Result<(), DropReason> {
    // `cut` bytes are removed after the Ethernet header. This must be more than the offset of the
    // old transport header, so that the kernel does not fill in the old packet's checksum. It is
    // the next higher multiple of four, so that the headers keep their alignment in memory.
    let cut = (packet.ip.l4 + 4) & !3;
    packet.skb.resize(len + cut)?;
    packet.skb.cut_front(cut)
}
