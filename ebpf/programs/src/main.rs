//! The data plane: the BPF programs that handle packets and socket calls. There is one program for
//! each place at which these enter.
//!
//! | Program | Attached to | Handles |
//! |---|---|---|
//! | `task_ingress` | tc ingress, host's end of a task's veth | packets of this task |
//! | `overlay_ingress` | tc ingress, the VXLAN device | packets that came through the tunnel |
//! | `uplink_ingress` | tc ingress, the host's uplinks, bridges of Docker's own networks | packets from outside, and from containers in these networks |
//! | `raw_uplink_ingress` | tc ingress, uplinks without Ethernet headers | packets from outside |
//! | `guard_ingress`, `raw_guard_ingress` | tc ingress, devices on which the host has no address | all packets, only to protect the tunnel's port |
//! | `wireguard_ingress` | tc ingress, the WireGuard devices | packets that came through the encrypted tunnel |
//! | `split_in_ingress`, `split_out_ingress` | tc ingress, the ends of the splitter | packets out of and into the encrypted tunnel that the kernel has split |
//! | `host_ingress` | tc ingress, far end of the host link | packets of the host's processes |
//! | `connect4` ... | cgroup root | socket calls of processes on the host and in containers |
//! | `tcp_timers` | cgroup root | TCP sockets of containers, when they connect or accept |
//!
//! A program reads the headers of a packet, looks up the flow of the packet, and handles the packet
//! as the flow says. If the packet has no flow, the program decides what happens to it. Most
//! decisions write the flows of both directions. Packets between two tasks usually need none.
//!
//! A *conversation* is a TCP connection, an SCTP association, or all UDP or ICMP echo packets
//! between the same two ends. If it has flows, there is one flow for each direction.
//!
//! A packet starts in [`entry`], and [`conntrack`] looks for its flow. If it has none, [`lb`] or
//! [`route`] decides. Then [`rewrite`] translates it and [`route`] delivers it, through [`tunnel`]
//! if it goes to another node; or [`respond`] turns it into a response. All of these build on
//! [`parse`], [`state`] and [`kernel`].
//!
//! The kernel's verifier checks a function again for each path that leads to it. An exported
//! function (`no_mangle`, `extern "C"`) is checked only once, for any arguments. So functions to
//! which many paths lead are exported. Their arguments can only be numbers, the context, and
//! pointers that might be null. The verifier assumes nothing about the number that such a function
//! returns.
//!
//! Before Linux 6.2, keys and values of maps must lie on the stack, in a packet or in a map. If an
//! exported function gets a pointer as an argument, the verifier does not know that the pointer
//! leads to one of these places. So the function copies the key or value to the stack first.
//!
//! The map layouts, and the writer of each map, are in `orch-ebpf-common`. The programs know
//! services and containers only by numbers, addresses and DNS names, and do not use the cluster's
//! store.
#![no_std]
#![no_main]
#![feature(asm_experimental_arch)]

mod conntrack;
mod entry;
mod kernel;
mod lb;
mod parse;
mod policy;
mod respond;
mod rewrite;
mod route;
mod state;
mod tunnel;

use aya_ebpf::bindings::TC_ACT_SHOT;
use aya_ebpf::macros::{cgroup_sock_addr, classifier, sock_ops};
use aya_ebpf::programs::{SockAddrContext, SockOpsContext, TcContext};

use crate::entry::socket::Socket;
use crate::entry::{from_host, from_task, from_tunnel, from_uplink, from_wireguard};
use crate::kernel::skb::Skb;
use crate::parse::packet;
use crate::route::decision::{DROPPED, Outcome, verdict};
use crate::state::{event, maps, scratch};
use crate::tunnel::{encrypted, tunnel_port};

/// Converts the result of handling a packet to the tc verdict with which the program ends. If the
/// packet is dropped for a `DropReason`, also counts it, and sends an event if a reader is
/// attached. Packets that are answered with ICMP "no route" or "packet too big", or refused because
/// an encryption key is missing, count as dropped too. They are counted before, in `egress`,
/// `icmp` and `encrypted`.
#[inline(always)]
fn end(skb: Skb, outcome: Outcome) -> i32 {
    let verdict = verdict(outcome);
    if verdict < DROPPED {
        return verdict;
    }
    let reason = (verdict - DROPPED) as u32;
    maps::count_drop(reason);
    event::emit_drop(skb, reason);
    TC_ACT_SHOT
}

/// Handles what a task sends.
#[classifier]
fn task_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, from_task::ingress(skb))
}

/// Handles packets that arrive from other hosts through the VXLAN device.
#[classifier]
fn overlay_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, from_tunnel::ingress(skb))
}

/// Handles packets from other hosts that a WireGuard device has decrypted.
#[classifier]
fn wireguard_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, from_wireguard::ingress(skb))
}

/// Handles the decrypted packets that [`wireguard_ingress`] has sent through the splitter.
#[classifier]
fn split_in_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, from_wireguard::after_splitter(skb))
}

/// Handles the parts of merged packets that other programs have sent through the splitter: sends
/// each part into the encrypted tunnel.
#[classifier]
fn split_out_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, encrypted::after_splitter(skb))
}

/// Handles packets from outside, and from containers in Docker's own networks.
#[classifier]
fn uplink_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, from_uplink::ingress(skb))
}

/// Handles packets from outside that arrive by a device without Ethernet headers.
#[classifier]
fn raw_uplink_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, from_uplink::ingress_without_ethernet(skb))
}

/// Drops packets that misuse the tunnel's port, such as forged tunnel packets, and leaves all
/// others to the kernel. It runs on devices on which the host has no address.
#[classifier]
fn guard_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, tunnel_port::guard(skb, packet::L3))
}

/// Drops packets that misuse the tunnel's port, such as forged tunnel packets, and leaves all
/// others to the kernel. It runs on devices on which the host has no address, and that have no
/// Ethernet headers.
#[classifier]
fn raw_guard_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, tunnel_port::guard(skb, 0))
}

/// Handles packets that the host sends into the host link: packets to published ports and to
/// overlay networks, replies to tasks, and probes.
#[classifier]
fn host_ingress(ctx: TcContext) -> i32 {
    let skb = Skb::new(&ctx);
    scratch::clear();
    end(skb, from_host::ingress(skb))
}

/// Result of a socket hook that lets the system call proceed. The hook may have changed the address
/// in the call.
const PROCEED: i32 = 1;
/// Result of a socket hook that makes the system call fail. This happens if a process of this host
/// addresses the tunnel's UDP port on a cluster host, because that host would take the process's
/// datagram for a tunnel packet of this host.
const REFUSE: i32 = 0;

/// Runs before a process connects an IPv4 socket. Refuses the call if a process of the host
/// addresses the tunnel's UDP port on a cluster host. If a process of the host addresses a
/// published port of this host, replaces the address by the fixed address `Address::MESH`, which is
/// routed to [`host_ingress`]; `Socket::is_published` has the exceptions. Redirects containers from
/// Docker's resolver to their gateway.
#[cgroup_sock_addr(connect4)]
fn connect4(ctx: SockAddrContext) -> i32 {
    let socket = Socket::new(&ctx);
    if socket.asks_tunnel4() {
        return REFUSE;
    }
    socket.translate4();
    PROCEED
}

/// Runs before a process connects an IPv6 socket. Refuses the call if a process of the host
/// addresses the tunnel's UDP port on a cluster host. If a process of the host addresses a
/// published port of this host, replaces the address by the fixed address `Address::MESH_V6`
/// (`Address::MESH` for mapped IPv4), which is routed to [`host_ingress`]; `Socket::is_published`
/// has the exceptions. Redirects containers from Docker's resolver to their gateway.
#[cgroup_sock_addr(connect6)]
fn connect6(ctx: SockAddrContext) -> i32 {
    let socket = Socket::new(&ctx);
    if socket.asks_tunnel6() {
        return REFUSE;
    }
    socket.translate6();
    PROCEED
}

/// Runs before a process sends a datagram to an IPv4 address that it gives in the call, by an IPv4
/// or IPv6 socket. Refuses the call if a process of the host addresses the tunnel's UDP port on a
/// cluster host. If a process of the host addresses a published port of this host, replaces the
/// address by the fixed address `Address::MESH`, which is routed to [`host_ingress`];
/// `Socket::is_published` has the exceptions. Redirects containers from Docker's resolver to their
/// gateway.
#[cgroup_sock_addr(sendmsg4)]
fn sendmsg4(ctx: SockAddrContext) -> i32 {
    let socket = Socket::new(&ctx);
    if socket.asks_tunnel4() {
        return REFUSE;
    }
    socket.translate4();
    PROCEED
}

/// Runs before a process sends a datagram to an IPv6 address that it gives in the call; for mapped
/// IPv4, the kernel runs [`sendmsg4`] instead. Refuses the call if a process of the host addresses
/// the tunnel's UDP port on a cluster host. If a process of the host addresses a published port of
/// this host, replaces the address by the fixed address `Address::MESH_V6`, which is routed to
/// [`host_ingress`]; `Socket::is_published` has the exceptions.
#[cgroup_sock_addr(sendmsg6)]
fn sendmsg6(ctx: SockAddrContext) -> i32 {
    let socket = Socket::new(&ctx);
    if socket.asks_tunnel6() {
        return REFUSE;
    }
    socket.translate6();
    PROCEED
}

/// Runs when a process receives a datagram on an IPv4 socket. If the datagram comes from an address
/// to which a socket hook has redirected the socket, replaces that address by the one that the
/// process originally asked for.
#[cgroup_sock_addr(recvmsg4)]
fn recvmsg4(ctx: SockAddrContext) -> i32 {
    Socket::new(&ctx).restore4();
    PROCEED
}

/// Runs when a process receives a datagram on an IPv6 socket. If the datagram comes from an address
/// to which a socket hook has redirected the socket, replaces that address by the one that the
/// process originally asked for.
#[cgroup_sock_addr(recvmsg6)]
fn recvmsg6(ctx: SockAddrContext) -> i32 {
    Socket::new(&ctx).restore6();
    PROCEED
}

/// Runs when a process asks for the peer of an IPv4 socket. If a socket hook has redirected the
/// socket, replaces the peer's address by the address that the process originally asked for.
#[cgroup_sock_addr(getpeername4)]
fn getpeername4(ctx: SockAddrContext) -> i32 {
    Socket::new(&ctx).restore4();
    PROCEED
}

/// Runs when a process asks for the peer of an IPv6 socket. If a socket hook has redirected the
/// socket, replaces the peer's address by the address that the process originally asked for.
#[cgroup_sock_addr(getpeername6)]
fn getpeername6(ctx: SockAddrContext) -> i32 {
    Socket::new(&ctx).restore6();
    PROCEED
}

/// Shortens the timers of a container's TCP connections inside the cluster.
#[sock_ops]
fn tcp_timers(ctx: SockOpsContext) -> u32 {
    entry::tcp_timers::handle(&ctx);
    PROCEED as u32
}

/// Rust requires this function, but it is never called: the verifier rejects a program that could
/// reach this endless loop.
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

/// The kernel lets a program call some helper functions only if the program has a licence that is
/// compatible with the GPL.
#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";
