//! Handles packets from the VXLAN device. They come from tasks and processes of other hosts, or
//! from outside clients that entered the cluster at another host. Fragments that [`cut`] has made
//! pass the device too.

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::{Address, DropReason, EndpointKey, Vni};

use crate::conntrack::{follow, fragment, ingress, learn};
use crate::kernel::skb::Skb;
use crate::parse::packet::{Headers, Packet};
use crate::policy;
use crate::route::decision::{FORWARD, Outcome, verdict};
use crate::route::{cut, deliver, settle};
use crate::state::maps;
use crate::state::scratch::{Arrival, Scratch, room, scratch};
use crate::tunnel::{encrypted, probe};

/// Handles one frame that arrived through the VXLAN device.
#[inline(always)]
pub fn ingress(skb: Skb) -> Outcome {
    let config = maps::config()?;
    // The kernel notes the sending host of each packet that comes through the tunnel. A fragment
    // that `cut` has made has no such note, because it comes from this host.
    let has_arrived = note_arrival(skb.as_raw(), config.node.is_v4());
    if !has_arrived && cut::is_fragment(skb) {
        return cut::leave(skb);
    }
    scratch()?.vxlan_queue.clear();
    if !has_arrived {
        return Err(DropReason::UnknownPeer);
    }
    let Arrival { vni, node, .. } = &room()?.arrival;
    maps::peer(node).ok_or(DropReason::UnknownPeer)?;
    if !skb.is_ip() {
        return Err(DropReason::UnsupportedEtherType);
    }
    if *vni != Vni::HOST && encrypted::is_required(config, *vni) {
        maps::network(vni).ok_or(DropReason::UnknownNetwork)?;
        return Err(DropReason::NotEncrypted);
    }
    let mut packet = Packet::new(skb, config, Headers::room()?);
    packet.read()?;
    receive(&mut packet)
}

/// Saves the content of a packet's tunnel headers, as the VXLAN device reports it, in this
/// processor's working memory (`room().arrival`). `false` if the packet had none. Exported and not
/// inlined, so that its stack space is free again for later calls.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn note_arrival(skb: *mut __sk_buff, over_v4: bool) -> bool {
    // SAFETY: the only caller, `ingress`, passes the kernel's pointer to the packet.
    let skb = unsafe { Skb::from_raw(skb) };
    let Ok(room) = room() else {
        return false;
    };
    let Some((vni, node)) = skb.tunnel_source(over_v4) else {
        return false;
    };
    room.arrival = Arrival {
        vni,
        node,
        published: skb.published_port(),
        tag: skb.tag(0),
    };
    true
}

/// Handles a packet from the plain or the encrypted tunnel. Its tunnel headers are already removed,
/// and their content is in `room().arrival`.
#[inline(always)]
pub fn receive(packet: &mut Packet) -> Outcome {
    let Arrival { vni, node, tag, .. } = room()?.arrival;
    let node = &node;
    if vni == Vni::HOST {
        return probe::receive(packet, node);
    }
    let scratch = scratch()?;
    fragment::follow_first(packet, vni);
    packet.note_key(&mut scratch.key, vni);
    let outcome = match follow::follow_from(packet, scratch, node, tag, None) {
        Some(outcome) => outcome,
        None if learn::learn(packet, scratch) => Ok(FORWARD),
        None => Ok(decide(packet, scratch, node)),
    };
    settle::settle(packet, outcome)
}

/// Handles a packet from the tunnel that has no flow. It is dropped unless it is for a task of this
/// host. If its source is no known task and it can have a flow, returns the decision to open a
/// conversation with an outside client. Otherwise, delivers the packet unchanged. Not inlined, to
/// save stack.
#[inline(never)]
fn decide(packet: &Packet, scratch: &mut Scratch, node: &Address) -> i32 {
    verdict(try_decide(packet, scratch, node))
}

#[inline(always)]
fn try_decide(packet: &Packet, scratch: &mut Scratch, node: &Address) -> Outcome {
    let vni = scratch.key.vni;
    let to = EndpointKey {
        vni,
        address: packet.ip.destination,
    };
    let Some(endpoint) = maps::endpoint(&to) else {
        maps::network(&vni).ok_or(DropReason::UnknownNetwork)?;
        return Err(DropReason::UnknownEndpoint);
    };
    if endpoint.node != packet.config.node {
        // The task runs on another host, so the packet is dropped. The sender must use the tunnel
        // to that host directly; this host does not pass packets on.
        return Err(DropReason::UnknownEndpoint);
    }
    let from = EndpointKey {
        vni,
        address: packet.ip.source,
    };
    if packet.has_flow() && maps::endpoint(&from).is_none() {
        return Ok(ingress::enter(packet, scratch, node));
    }
    policy::tasks::note_datagram(packet, scratch);
    deliver::unchanged(packet, vni, endpoint)
}
