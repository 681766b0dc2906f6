//! Handles packets from the VXLAN device. They come from tasks and processes of other hosts, or
//! from outside clients that entered the cluster at another host. Fragments that [`cut`] has made
//! pass the device too.

use orch_ebpf_common::{Address, DropReason, EndpointKey, Vni};

use crate::decision::Outcome;
use crate::packet::{Headers, Packet};
use crate::scratch::{Scratch, scratch};
use crate::skb::Skb;
use crate::{cut, deliver, follow, fragment, ingress, maps, probe, settle};

/// Handles one frame that arrived through the VXLAN device.
#[inline(always)]
pub fn ingress(skb: Skb) -> Outcome {
    let config = maps::config()?;
    let source = skb.tunnel_source(config.node.is_v4());
    // The kernel notes the sending host of each packet that comes through the tunnel. A fragment
    // that `cut` has made has no such note, because it comes from this host.
    if source.is_none() && cut::is_fragment(skb) {
        return cut::leave(skb);
    }
    scratch()?.queue.clear();
    let (vni, node) = source.ok_or(DropReason::UnknownPeer)?;
    maps::peer(&node).ok_or(DropReason::UnknownPeer)?;
    if !skb.is_ip() {
        return Err(DropReason::UnsupportedEtherType);
    }
    let mut packet = Packet::new(skb, config, Headers::room()?);
    packet.read()?;
    if vni == Vni::HOST {
        return probe::receive(&packet, &node);
    }
    let scratch = scratch()?;
    fragment::follow_first(&mut packet, vni);
    packet.note_key(&mut scratch.key, vni);
    let outcome = match follow::follow_from(&packet, scratch, &node, None) {
        Some(outcome) => outcome,
        None => decide(&packet, scratch, &node),
    };
    settle::settle(&packet, outcome)
}

/// Handles a packet from the tunnel that has no flow. It is dropped unless it is for a task of this
/// host. If its source is no known task and it can have a flow, returns the decision to open a
/// conversation with an outside client. Otherwise, delivers the packet unchanged.
#[inline(always)]
fn decide(packet: &Packet, scratch: &mut Scratch, node: &Address) -> Outcome {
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
    deliver::to_endpoint(packet, vni, endpoint)
}
