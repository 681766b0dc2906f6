//! Addresses, devices and frontends that the tests of the BPF programs share.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use orch_ebpf_common::{Be16, FrontendKey, MacAddress, Vni};

/// The network of most tests.
pub const VNI: Vni = Vni::new(4097);
/// The IPv4 gateway of the network [`VNI`].
pub const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 0, 10, 1);
/// The task that sends the packets in most tests. Its device is the loopback device, because the
/// frames of test runs arrive there.
pub const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 10, 7);
/// Another task on the same host as [`CLIENT`].
pub const LOCAL: Ipv4Addr = Ipv4Addr::new(10, 0, 10, 8);
/// A task on the cluster's other host.
pub const REMOTE: Ipv4Addr = Ipv4Addr::new(10, 0, 10, 9);
/// A service's virtual address.
pub const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 10, 100);
/// This host.
pub const NODE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// The other host.
pub const OTHER_NODE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
/// The address of this host inside the encrypted tunnel.
pub const INNER: Ipv4Addr = Ipv4Addr::new(239, 0, 0, 1);
/// The address of the other host inside the encrypted tunnel.
pub const OTHER_INNER: Ipv4Addr = Ipv4Addr::new(239, 0, 0, 2);
/// The UDP port of this host's WireGuard device.
pub const ENCRYPTION_PORT: u16 = 4790;
/// A machine outside the cluster.
pub const OUTSIDE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 5);

/// The network's IPv6 gateway.
pub const GATEWAY_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 10, 0, 0, 0, 0, 0, 1);
/// The IPv6 address of [`CLIENT`].
pub const CLIENT_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 10, 0, 0, 0, 0, 0, 7);
/// The IPv6 address of [`LOCAL`].
pub const LOCAL_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 10, 0, 0, 0, 0, 0, 8);
/// The IPv6 address of [`REMOTE`].
pub const REMOTE_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 10, 0, 0, 0, 0, 0, 9);
/// The IPv6 virtual address of the service.
pub const VIP_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 10, 0, 0, 0, 0, 0, 0x100);
/// The IPv6 address of this host.
pub const NODE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
/// The IPv6 address of a machine outside the cluster.
pub const OUTSIDE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0xff, 0, 0, 0, 0, 5);

/// Link-layer address of the client's container.
pub const CLIENT_MAC: [u8; 6] = [2, 0, 0, 0, 0, 7];
/// Link-layer address of the local task's container.
pub const LOCAL_MAC: [u8; 6] = [2, 0, 0, 0, 0, 8];
/// Link-layer address of `orch0`, the device that connects the host's network stack with the data
/// plane.
pub const HOST_MAC: [u8; 6] = [2, 0, 0, 0, 0, 0xaa];
/// Link-layer address of the gateway. To a task, all its neighbours have this address.
pub const GATEWAY_MAC: [u8; 6] = MacAddress::GATEWAY.0;

/// The id of the client's container.
pub const SANDBOX: u64 = 77;

/// The ports of the host that are for flows of tasks. A flow that cannot keep its own source port
/// gets one of them, as long as one is free.
pub const TASK_PORTS: RangeInclusive<u16> = 1024..=32767;

pub const LOOPBACK: u32 = 1;
pub const LOCAL_IFINDEX: u32 = 1008;
pub const NAME_SERVER_IFINDEX: u32 = 1053;

/// tc's verdict that passes a packet to the next program, or to the host's network stack.
pub const PASS: i32 = -1;
pub const SHOT: i32 = 2;
pub const REDIRECT: i32 = 7;

/// The key of the frontend of [`VIP`], which is for all protocols and ports.
pub fn vip() -> FrontendKey {
    FrontendKey::vip(VNI, VIP.into())
}

/// The key of the frontend of [`VIP_V6`], which is for all protocols and ports.
pub fn vip_v6() -> FrontendKey {
    FrontendKey::vip(VNI, VIP_V6.into())
}

/// The frontend of a TCP port that is published to IPv4 clients.
pub fn published(port: u16) -> FrontendKey {
    FrontendKey::published(true, 6, Be16::new(port))
}

/// The frontend of a TCP port that is published to IPv6 clients.
pub fn published_v6(port: u16) -> FrontendKey {
    FrontendKey::published(false, 6, Be16::new(port))
}
