//! Learns the connections of a floating IP that has moved to this node, each from its first reply.

use aya_ebpf::bindings::{__sk_buff, BPF_ANY};
use orch_ebpf_common::floating::Adopted;
use orch_ebpf_common::{Config, EndpointKey, FrontendKey, Phase};

use crate::conntrack::floating;
use crate::kernel::clock::now;
use crate::lb::frontend;
use crate::parse::packet::{Headers, Packet};
use crate::route::egress;
use crate::state::maps::{self, FLOWS};
use crate::state::scratch::{Scratch, room, scratch};
use crate::state::shared::{Shared, field};

/// Opens both flows for a packet from the tunnel without a valid one, if it is a task's reply to a
/// client of a floating IP. Returns whether it did; `scratch.forward` is then the packet's flow. A
/// reset opens nothing, because it may be the answer to a wrong guess.
#[inline(always)]
pub fn learn(packet: &Packet, scratch: &mut Scratch) -> bool {
    let (skb, config, headers) = packet.raw();
    scratch.lend();
    learn_from_reply(skb, config, headers)
}

/// Does the work of [`learn`]. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn learn_from_reply(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
) -> bool {
    // SAFETY: `learn` passes the result of `Packet::raw` for a packet that stays borrowed.
    match unsafe { (Packet::from_raw(skb, config, headers), scratch()) } {
        (Some(packet), Ok(scratch)) => try_learn(&packet, scratch).is_some(),
        _ => false,
    }
}

#[inline(always)]
fn try_learn(packet: &Packet, scratch: &mut Scratch) -> Option<()> {
    let arrival = &room().ok()?.arrival;
    let tag = arrival.tag;
    if !tag.is_some() || !packet.has_ports() || packet.aborts() {
        return None;
    }
    let address = &maps::floating(&tag.number())?.address;
    let task = maps::endpoint(&EndpointKey {
        vni: scratch.key.vni,
        address: scratch.key.source,
    })?;
    if !task.node.is(&arrival.node) {
        return None;
    }
    let (own, protocol) = (FrontendKey::HAS_OWN_PORTS, scratch.key.protocol);
    let frontend = frontend::at_address(&mut scratch.frontend, address, own, protocol, tag.port())?;
    if !egress::find_way(packet, &scratch.key.destination, &mut scratch.way) {
        return None;
    }
    let adopted = Adopted {
        replies: &scratch.key,
        address,
        tag,
        service: frontend.service,
        now: now(),
    };
    scratch.reply_key = adopted.key();
    if !floating::is_learning(tag.number()) && leads_to_other_task(scratch) {
        return None;
    }
    scratch.reply = adopted.forward(scratch.frontend.address.is(address));
    scratch.forward = adopted.reply(scratch.way.ifindex);
    // The connection may be idle for hours, so it does not wait in `OPENING` for more packets.
    let any = BPF_ANY.into();
    FLOWS.insert(&scratch.reply_key, &scratch.reply, any).ok()?;
    FLOWS.insert(&scratch.key, &scratch.forward, any).ok()
}

/// Whether the client has an open connection from this port to another task than the one that
/// replies. A task that was cut off still has sockets for ports that the client has used again.
#[inline(never)]
fn leads_to_other_task(scratch: &Scratch) -> bool {
    Shared::of_table(&FLOWS, &scratch.reply_key).is_some_and(|flow| {
        field!(flow.phase).get() == Phase::Established as u8
            && !field!(flow.destination).get().is(&scratch.key.source)
    })
}
