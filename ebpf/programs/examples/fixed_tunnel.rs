//! The least work that an encrypted network needs, as a baseline for `cargo xtask bench datapath`.
//! It is no part of the data plane.
//!
//! Two programs join one container's veth pair to a WireGuard device, and add and remove the
//! tunnel headers. They check nothing and look nothing up. They only carry IPv4.
//!
//! `tc` attaches them, and finds them by the names of their sections.
#![no_std]
#![no_main]

use aya_ebpf::bindings::{
    __sk_buff, BPF_F_ADJ_ROOM_ENCAP_L2_ETH, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4,
    BPF_F_ADJ_ROOM_ENCAP_L4_UDP, BPF_F_ADJ_ROOM_FIXED_GSO, TC_ACT_SHOT,
    bpf_adj_room_mode::BPF_ADJ_ROOM_MAC,
};
use aya_ebpf::helpers::generated::{bpf_redirect, bpf_redirect_peer, bpf_skb_change_head};
use aya_ebpf::programs::TcContext;
use orch_ebpf_common::headers::{
    ETHERTYPE_IPV4, EthernetHeader, Ipv4Header, TunnelHeaders, UDP, UdpHeader, VxlanHeader,
};
use orch_ebpf_common::{Be16, MacAddress, Vni};

/// The numbers of the veth and of the WireGuard device differ in this bit alone, so each program
/// finds the other device without a map. The benchmark gives the veth such a number.
const OTHER_DEVICE: u32 = 1 << 14;
const VXLAN_PORT: Be16 = Be16::new(4789);
const ETHERNET: EthernetHeader = EthernetHeader {
    destination: MacAddress::GATEWAY,
    source: MacAddress::GATEWAY,
    ether_type: Be16::new(ETHERTYPE_IPV4),
};

/// The beginning of a frame that has room for the tunnel headers.
#[repr(C, packed(2))]
struct Frame {
    ethernet: EthernetHeader,
    tunnel: TunnelHeaders,
    inner: Ipv4Header,
}

/// Adds the tunnel headers to a packet of the container, and hands it to WireGuard.
#[unsafe(no_mangle)]
#[unsafe(link_section = "tc/wrap")]
extern "C" fn wrap(skb: *mut __sk_buff) -> i32 {
    try_wrap(&TcContext::new(skb)).unwrap_or(TC_ACT_SHOT)
}

#[inline(always)]
fn try_wrap(ctx: &TcContext) -> Option<i32> {
    const FLAGS: u32 = BPF_F_ADJ_ROOM_FIXED_GSO
        | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4
        | BPF_F_ADJ_ROOM_ENCAP_L4_UDP
        | BPF_F_ADJ_ROOM_ENCAP_L2_ETH;
    // The highest byte is the length of the inner Ethernet header (`BPF_F_ADJ_ROOM_ENCAP_L2`).
    let flags = u64::from(FLAGS) | (EthernetHeader::LEN as u64) << 56;
    let room = TunnelHeaders::LEN as i32;
    ctx.adjust_room(room, BPF_ADJ_ROOM_MAC, flags).ok()?;
    let len = (ctx.len() as usize - EthernetHeader::LEN - Ipv4Header::LEN) as u16;
    let frame = beginning::<Frame>(ctx)?;
    frame.tunnel = TunnelHeaders {
        ip: Ipv4Header::new(frame.inner.source, frame.inner.destination, UDP, len),
        udp: UdpHeader {
            source: VXLAN_PORT,
            destination: VXLAN_PORT,
            len: Be16::new(len),
            checksum: Be16::ZERO,
        },
        vxlan: VxlanHeader::naming(Vni::HOST, Be16::ZERO),
        carried: ETHERNET,
    };
    // SAFETY: the helper takes only numbers.
    Some(unsafe { bpf_redirect(other_device(ctx), 0) } as i32)
}

/// Removes the tunnel headers from a decrypted packet, and hands it to the container.
#[unsafe(no_mangle)]
#[unsafe(link_section = "tc/unwrap")]
extern "C" fn unwrap(skb: *mut __sk_buff) -> i32 {
    try_unwrap(&TcContext::new(skb)).unwrap_or(TC_ACT_SHOT)
}

#[inline(always)]
fn try_unwrap(ctx: &TcContext) -> Option<i32> {
    // SAFETY: the pointer is the kernel's, and valid until the program ends.
    if unsafe { bpf_skb_change_head(ctx.skb.skb, EthernetHeader::LEN as u32, 0) } != 0 {
        return None;
    }
    let (room, flags) = (TunnelHeaders::LEN as i32, BPF_F_ADJ_ROOM_FIXED_GSO.into());
    ctx.adjust_room(-room, BPF_ADJ_ROOM_MAC, flags).ok()?;
    *beginning(ctx)? = ETHERNET;
    // SAFETY: the helper takes only numbers.
    Some(unsafe { bpf_redirect_peer(other_device(ctx), 0) } as i32)
}

#[inline(always)]
fn other_device(ctx: &TcContext) -> u32 {
    // SAFETY: the pointer is the kernel's, and valid until the program ends.
    unsafe { (*ctx.skb.skb).ifindex ^ OTHER_DEVICE }
}

/// The first bytes of the frame as the headers `T`. `None` if the frame is shorter.
#[inline(always)]
fn beginning<'a, T>(ctx: &TcContext) -> Option<&'a mut T> {
    let start = ctx.data();
    // SAFETY: the bytes belong to the frame, which begins at an even address. Headers consist of
    // integers. Each program makes one such reference, after its last change of the frame's size.
    (start + size_of::<T>() <= ctx.data_end()).then(|| unsafe { &mut *(start as *mut T) })
}

/// Rust requires this function, but it is never called.
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";
