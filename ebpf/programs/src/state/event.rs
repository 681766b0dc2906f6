//! Sends flow events to user space while a reader is attached. An event reports the decision about
//! one packet, for example that it opens a conversation or is dropped.

use aya_ebpf::helpers::generated::bpf_ktime_get_ns;
use orch_ebpf_common::{Config, Decision, FlowEvent};

use crate::kernel::skb::Skb;
use crate::parse::packet::Packet;
use crate::state::maps;
use crate::state::scratch::{Scratch, scratch};

/// Sends an event about the decision for a packet, if a reader of events is attached. `scratch.key`
/// is the key of the packet's flow. `service` is the index of the packet's service in `SERVICES`,
/// or 0.
#[inline(always)]
pub fn emit(packet: &Packet, scratch: &Scratch, decision: Decision, service: u32) {
    if packet.config.flags & Config::EVENTS != 0 {
        record(packet.skb, scratch, decision as u32, service);
    }
}

/// Sends an event about a dropped packet, if a reader of events is attached. `reason` is the number
/// of a [`DropReason`]. The event contains the key of the packet's flow, if the key was known when
/// the packet was dropped.
#[inline(always)]
pub fn emit_drop(skb: Skb, reason: u32) {
    if let Ok(config) = maps::config()
        && config.flags & Config::EVENTS != 0
        && let Ok(scratch) = scratch()
    {
        record(skb, scratch, Decision::Dropped as u32 | reason << 8, 0);
    }
}

/// Writes a flow event to the ring buffer for user space; if the ring is full, the event is lost.
/// The lowest byte of `decision` is a [`Decision`], and the next byte is an
/// [`orch_ebpf_common::DropReason`].
#[inline(never)]
fn record(skb: Skb, scratch: &Scratch, decision: u32, service: u32) {
    // SAFETY: the helper has no arguments.
    let time = unsafe { bpf_ktime_get_ns() };
    let Some(mut entry) = maps::event() else {
        return;
    };
    // The event is cleared in the ring and then filled in there, field by field, because a whole
    // event would not fit on the stack.
    let event = entry.write(FlowEvent::default());
    event.time = time;
    if scratch.has_key() {
        event.key = scratch.key;
    }
    if decision as u8 == Decision::Opened as u8 {
        event.backend = scratch.forward.destination;
        event.backend_port = scratch.forward.destination_port;
    }
    event.decision = decision as u8;
    event.reason = (decision >> 8) as u8;
    event.service = service;
    event.len = skb.len();
    event.ifindex = skb.ifindex();
    entry.submit(0);
}
