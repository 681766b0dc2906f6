//! Lets the host learn the size of a path from routers, also behind a firewall.
//!
//! A router answers a tunnel packet that is too big with an ICMP error. If [`crate::tunnel::wrap`]
//! has sent that packet, the host's connection tracking has not seen it, and firewalls drop the
//! error as invalid. So after such an error, the VXLAN device sends the large packets to that host
//! for a while. The firewall accepts the errors about these, and the kernel notes the size for the
//! route.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::macros::map;
use aya_ebpf::maps::Array;
use orch_ebpf_common::headers::{IcmpHeader, UDP};
use orch_ebpf_common::{Address, Be32};

use crate::kernel::clock::now;
use crate::kernel::skb::Skb;
use crate::parse::packet::L3;
use crate::parse::quoted::ErrorV4;
use crate::state::maps;
use crate::state::shared::Shared;
use crate::tunnel::hosts::is_peer;

/// Seconds for which an error counts. TCP repeats a lost segment sooner, and the daemon reads the
/// routes twice in this time.
const SECONDS: u32 = 10;

/// The second until which an error counts. The index is the other host's address modulo [`PLACES`].
/// Hosts with the same index only share the slower way.
#[map]
static NARROW_UNTIL: Array<u32> = Array::with_max_entries(PLACES, 0);
const PLACES: u32 = 256;

/// Whether a router has just reported a tunnel packet to the host `node` as too big.
#[inline(always)]
pub fn is_reported(node: &Address) -> bool {
    until(node.v4()).is_some_and(|until| until.get() > now())
}

/// Notes an ICMP error of IPv4 if it reports a tunnel packet of this host as too big, and returns
/// whether it does. A forged error changes no size: that decision stays with firewall and kernel.
#[unsafe(export_name = "note_narrow_path")]
#[inline(never)]
pub extern "C" fn note(skb: *mut __sk_buff) -> bool {
    // SAFETY: the only caller, `from_uplink`, passes the kernel's pointer to the packet.
    let skb = unsafe { Skb::from_raw(skb) };
    let (Ok(error), Ok(config)) = (skb.load_anywhere::<ErrorV4>(L3), maps::config()) else {
        return false;
    };
    let (too_big, [_, port, ..]) = (IcmpHeader::too_big(true, 0), error.beginning);
    let is_about_tunnel = error.icmp.kind == too_big.kind
        && error.icmp.code == too_big.code
        && error.quoted.protocol == UDP
        && port.get() == config.tunnel_port
        && is_peer(&Address::from_v4(error.quoted.destination));
    if is_about_tunnel && let Some(until) = until(error.quoted.destination) {
        until.set(now() + SECONDS);
    }
    is_about_tunnel
}

#[inline(always)]
fn until(node: Be32) -> Option<Shared<u32>> {
    Shared::of_array(&NARROW_UNTIL, node.get() % PLACES)
}
