//! Lowers the maximum segment size of TCP connections between outside clients and tasks of other
//! hosts.
//!
//! A client only knows the MTU of its own link. But its packets to a task of another host must also
//! fit the tunnel, which takes smaller ones. So the size is lowered in the client's SYN, and in the
//! task's answer if that comes back through the tunnel.

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::headers::tcp_options::{OPTIONS, Step, step};
use orch_ebpf_common::headers::{Ipv4Header, Ipv6Header, TcpHeader};
use orch_ebpf_common::{Be16, Config, Delivery, DropReason, Flow, Origin, checksum};

use crate::parse::packet::{Headers, Packet};
use crate::state::scratch::{Place, room};
use crate::tunnel::encrypted;

/// Lowers the maximum segment size that a TCP segment with SYN announces, so that the other side's
/// segments fit the tunnel. This is done only for connections through a published port to a task
/// that is reached through the tunnel. A SYN without a segment size is left as it is, because the
/// default is small enough (RFC 9293 section 3.7.1).
#[inline(always)]
pub fn clamp(packet: &Packet, flow: &Flow, is_remote: bool) {
    if !packet.synchronizes() {
        return;
    }
    let is_answer = flow.delivery == Delivery::Uplink as u8 && packet.came_by_tunnel();
    if is_answer || (is_remote && flow.origin == Origin::Published as u8) {
        // If the packet is translated between IPv4 and IPv6, the segment size must leave room for
        // an IPv6 header, because that is the longer one.
        let is_v4 = packet.ip.is_v4 && flow.source.is_v4();
        let (skb, config, headers) = packet.raw();
        let vni = if is_answer { packet.vni } else { flow.vni };
        let mtu = match encrypted::is_required(packet.config, vni) {
            true => packet.config.encrypted_mtu,
            false => packet.config.overlay_mtu,
        };
        lower_segment_size(skb, config, headers, is_v4, mtu);
    }
}

/// Lowers the maximum segment size that a TCP segment announces, if segments of that size would not
/// fit into packets of `mtu` bytes. `is_v4` says whether these segments will have an IPv4 or an
/// IPv6 header. `false` if no size was found in the TCP header, or if the kernel refused the
/// change.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn lower_segment_size(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    is_v4: bool,
    mtu: u32,
) -> bool {
    // SAFETY: `clamp` passes the result of `Packet::raw`, and keeps that packet borrowed during
    // this call. The packet's `Headers` are only read here.
    let packet = unsafe { Packet::from_raw(skb, config, headers) };
    packet.is_some_and(|packet| try_lower(&packet, is_v4, mtu).is_ok())
}

#[inline(always)]
fn try_lower(packet: &Packet, is_v4: bool, mtu: u32) -> Result<(), DropReason> {
    let ip = &packet.ip;
    let room = room()?;
    let tcp: TcpHeader = packet.transport()?;
    let header_len = tcp.header_len(OPTIONS + TcpHeader::LEN);
    let len = header_len.ok_or(DropReason::Malformed)? - TcpHeader::LEN;
    if len > OPTIONS {
        return Err(DropReason::Malformed);
    }
    let options_at = ip.l4 + TcpHeader::LEN;
    packet.skb.load_bytes(options_at, &mut room.bytes, len)?;
    let options = room.bytes.first_chunk::<OPTIONS>();
    let options = options.ok_or(DropReason::Malformed)?;
    let at = find(options, len, &mut room.at).ok_or(DropReason::Malformed)?;
    let announced: Be16 = packet.skb.load_anywhere(options_at + at)?;
    let headers = TcpHeader::LEN
        + if is_v4 {
            Ipv4Header::LEN
        } else {
            Ipv6Header::LEN
        };
    let most = mtu.saturating_sub(headers as u32);
    if u32::from(announced.get()) <= most {
        return Ok(());
    }
    let most = Be16::new(most as u16);
    // The TCP checksum is a sum of two-byte words, which begin at even offsets. If the segment size
    // is at an odd offset, its bytes belong to two different words. Swapping its two bytes gives
    // the right difference.
    let (from, to) = if at % 2 == 0 {
        (announced, most)
    } else {
        (announced.swapped(), most.swapped())
    };
    let difference = checksum::field_difference(from, to);
    packet
        .skb
        .replace_l4(ip.l4 + TcpHeader::CHECKSUM, difference, false)?;
    packet.skb.store_anywhere(options_at + at, &most)
}

/// Finds the value of the maximum segment size in the options of a TCP header. Returns the value's
/// offset from the beginning of the options. `None` if the first `len` bytes of `options` have no
/// such option. `here` only holds the loop's position.
#[inline(always)]
fn find(options: &[u8; OPTIONS], len: usize, here: &mut Place) -> Option<usize> {
    here.set(0);
    for _ in 0..OPTIONS {
        match step(options, len, here.get()) {
            Step::Next(next) => here.set(next),
            Step::SegmentSize(at) => return Some(at),
            Step::End => return None,
        }
    }
    None
}
