//! Recognizes an address that another program, such as keepalived, has just added to this host.
//!
//! Clients arrive at once, and the daemon writes the address to `LOCAL_ADDRESSES` a moment later.
//! In between, the kernel would reset every connection that has moved with the address.

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::{Address, Be32, Config, FrontendKey};

use crate::lb::frontend;
use crate::parse::packet::{Headers, Packet};
use crate::route::egress::find_way;
use crate::state::maps;
use crate::state::scratch::{Scratch, scratch};

/// Whether a packet from an uplink belongs to a connection to a published port, at an address that
/// only the kernel knows as local yet.
#[inline(always)]
pub fn is_destination_of(packet: &Packet, scratch: &mut Scratch) -> bool {
    let (skb, config, headers) = packet.raw();
    scratch.lend();
    packet.is_stateful() && is_for_new_address(skb, config, headers)
}

/// Does the work of [`is_destination_of`]. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_for_new_address(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
) -> bool {
    // SAFETY: the only caller passes the result of `Packet::raw` for a packet that stays borrowed.
    let (Some(packet), Ok(scratch)) =
        (unsafe { Packet::from_raw(skb, config, headers) }, scratch())
    else {
        return false;
    };
    let (ip, port) = (&packet.ip, packet.destination_port);
    let (key, own) = (&mut scratch.frontend, FrontendKey::HAS_OWN_PORTS);
    frontend::at_address(key, &ip.destination, own, ip.protocol, port).is_some()
        && !frontend::is_loopback(&ip.destination)
        && maps::bridge(&packet.skb.ifindex()).is_none()
        && is_local(&packet, scratch)
}

/// A route look-up fails in the same way for a local address as for one without a route. But only
/// a local address has routed neighbors. Two are tried, because one may be the host's own too.
#[inline(always)]
fn is_local(packet: &Packet, scratch: &mut Scratch) -> bool {
    find_way(packet, &packet.ip.destination, &mut scratch.way);
    scratch.way.is_unrouted && (has_route(packet, scratch, 1) || has_route(packet, scratch, 2))
}

/// Whether the address that differs from the packet's destination in `bit` has a route.
#[inline(always)]
fn has_route(packet: &Packet, scratch: &mut Scratch, bit: u32) -> bool {
    let [a, b, c, last] = packet.ip.destination.words();
    scratch.client = Address::from_words([a, b, c, Be32::new(last.get() ^ bit)]);
    find_way(packet, &scratch.client, &mut scratch.way)
}
