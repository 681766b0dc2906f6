//! Size limits for packets that go through the tunnel, and for packets that leave to the outside.

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::headers::{Ipv4Header, Ipv6Header, TcpHeader, UdpHeader};
use orch_ebpf_common::{Config, Flow};

use crate::parse::packet::{Headers, Kind, L3, Packet};
use crate::state::maps;

/// The kernel may merge several packets into one. If these have different sizes, as in SCTP, the
/// kernel reports this number in place of their size (`GSO_BY_FRAGS` in `include/linux/skbuff.h`).
/// Such a merged packet passes every size check, because SCTP itself makes no packet larger than
/// the MTU of the path.
const BY_PARTS: u32 = 0xffff;

/// Every IPv6 link can carry packets of this size. So a sender does not make its packets smaller
/// than this, even if an ICMP error asks for it (RFC 8200 section 5).
const IPV6_MIN: u32 = 1280;

/// Practically every path carries packets of this size, because every host must accept them, whole
/// or in fragments (RFC 791 section 3.1). So the MTU is not looked up for a frame of at most this
/// many bytes, its Ethernet header included.
pub const SMALL: u32 = 576;

/// Whether a packet fits the plain tunnel. If the kernel has merged several packets into this one
/// and will split it again, each of them must fit.
#[inline(always)]
pub fn fits(packet: &Packet) -> bool {
    is_within(packet, packet.config.overlay_mtu)
}

/// Whether a packet is larger than `limit` and must not be fragmented, so that its sender has to
/// send smaller ones.
#[inline(always)]
pub fn is_too_big(packet: &Packet, limit: u32) -> bool {
    !(packet.ip.may_be_cut || is_within(packet, limit))
}

/// The size of the largest packet that the plain or the encrypted tunnel takes. For IPv6, it is at
/// least [`IPV6_MIN`]. If the tunnel carries less than that, the tunnel packets are fragmented.
///
/// TCP segments that no task has sent have the plain tunnel's limit in the encrypted tunnel too,
/// because an ICMP error might not reach an outside client. Such a client exceeds the encrypted
/// tunnel's limit only in connections that began before the network was encrypted: the segment size
/// of later ones is lowered.
#[inline(always)]
pub fn limit(packet: &Packet, is_encrypted: bool) -> u32 {
    let most = match is_encrypted && (packet.is_of_task() || packet.kind != Kind::Tcp) {
        true => packet.config.encrypted_mtu,
        false => packet.config.overlay_mtu,
    };
    if !packet.ip.is_v4 && most < IPV6_MIN {
        return IPV6_MIN;
    }
    most
}

/// If a packet is too big for the device or the route by which its flow leaves to the outside, the
/// size in bytes of the largest IP packet that fits; otherwise 0.
#[inline(always)]
pub fn exceeded(packet: &Packet, flow: &Flow) -> u32 {
    if packet.skb.len() <= SMALL {
        return 0;
    }
    exceeded_by_large(packet, flow)
}

#[inline(never)]
fn exceeded_by_large(packet: &Packet, flow: &Flow) -> u32 {
    let of_device = packet.skb.mtu_of(flow.ifindex).unwrap_or(u32::MAX);
    let mtu = match maps::path_size(flow.destination) {
        Some(size) if *size != 0 && *size < of_device => *size,
        _ => of_device,
    };
    // If a task's IPv4 packet goes to an IPv6 client, it grows, because the IPv6 header is longer.
    // The packet is not translated yet, so the limit is lowered by that growth.
    let growth = match packet.ip.is_v4 && !flow.destination.is_v4() {
        true => Ipv6Header::LEN - Ipv4Header::LEN,
        false => 0,
    };
    let mtu = mtu.saturating_sub(growth as u32);
    if is_within(packet, mtu) { 0 } else { mtu }
}

#[inline(always)]
fn is_within(packet: &Packet, most: u32) -> bool {
    let len = packet.skb.len().wrapping_sub(L3 as u32);
    let (skb, config, headers) = packet.raw();
    len <= most || gso_segments_fit(skb, config, headers, most)
}

/// Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn gso_segments_fit(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    most: u32,
) -> bool {
    // SAFETY: `is_within` passes the result of `Packet::raw` for a packet that stays borrowed.
    let packet = unsafe { Packet::from_raw(skb, config, headers) };
    packet.is_some_and(|packet| segments_fit(&packet, most))
}

#[inline(always)]
fn segments_fit(packet: &Packet, most: u32) -> bool {
    let payload = packet.skb.gso_size();
    if payload == 0 || payload == BY_PARTS {
        return payload == BY_PARTS;
    }
    let header_len = if packet.kind == Kind::Tcp {
        match packet.transport::<TcpHeader>() {
            Ok(tcp) => tcp.header_len(usize::MAX).unwrap_or(0),
            Err(_) => 0,
        }
    } else {
        UdpHeader::LEN
    };
    let headers = packet.ip.l4 - L3 + header_len;
    headers as u32 + payload <= most
}
