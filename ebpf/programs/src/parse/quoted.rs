//! Layouts of ICMP errors. Each error ends with the beginning of the packet that it quotes.

use orch_ebpf_common::Be16;
use orch_ebpf_common::headers::{IcmpHeader, Ipv4Header, Ipv6Header};

use crate::kernel::skb::Wire;

/// The largest number of bytes that the programs quote in an ICMP error of their own. Every IPv4
/// header fits. Long extension headers of IPv6 are cut off.
pub const QUOTED_MAX: usize = 128;

/// The first 8 bytes after the quoted IP header: the two ports, and 4 more bytes.
pub type Beginning = [Be16; 4];

/// The layout of a whole IPv4 packet with an ICMP error: the IP and ICMP headers, then the quoted
/// IP header and the 8 bytes after it.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct ErrorV4 {
    pub ip: Ipv4Header,
    pub icmp: IcmpHeader,
    pub quoted: Ipv4Header,
    pub beginning: Beginning,
}

/// The layout of a whole IPv6 packet with an ICMPv6 error: the IP and ICMP headers, then the quoted
/// IP header and the 8 bytes after it.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct ErrorV6 {
    pub ip: Ipv6Header,
    pub icmp: IcmpHeader,
    pub quoted: Ipv6Header,
    pub beginning: Beginning,
}

// SAFETY: `ErrorV4` consists of big-endian integers without padding, so every pattern of bytes is a
// valid value.
unsafe impl Wire for ErrorV4 {}
// SAFETY: `ErrorV6` consists of big-endian integers without padding, so every pattern of bytes is a
// valid value.
unsafe impl Wire for ErrorV6 {}
