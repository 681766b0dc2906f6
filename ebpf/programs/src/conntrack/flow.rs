//! Looks up flows in the connection tables. A flow says how to rewrite and deliver the packets of
//! one direction of a conversation. From a flow and its key, this file also derives the key of the
//! other direction.

use orch_ebpf_common::{Address, Be16, Flow, FlowKey, Origin, Phase};

use crate::parse::packet::Packet;
use crate::state::maps::{self, FLOWS, OPENING};
use crate::state::scratch::{Scratch, copy};
use crate::state::shared::{Shared, field};

/// The value of the field `origin` in flows for replies, see [`Origin::Reply`].
pub const REPLY: u8 = Origin::Reply as u8;

/// Looks up the flow with the key `scratch.key`, and copies it to `scratch.forward`. Other CPUs may
/// change the flow in the table, so all decisions about this packet use the copy. Returns the flow
/// in the table, and whether its conversation is proven, which means that both sides are known to
/// take part in it. A proven conversation is in the table `FLOWS`, and any other in `OPENING`.
#[inline(always)]
pub fn look_up(scratch: &mut Scratch) -> Option<(Shared<Flow>, bool)> {
    let (flow, proven) = match Shared::of_table(&FLOWS, &scratch.key) {
        Some(flow) => (flow, true),
        None => (Shared::of_table(&OPENING, &scratch.key)?, false),
    };
    flow.copy_without_counters(&mut scratch.forward);
    Some((flow, proven))
}

/// Looks up the flow with the given key, first in the table `FLOWS` and then in `OPENING`. Returns
/// the entry in the table, not a copy; `None` if neither table has the key.
#[inline(always)]
pub fn find(key: &FlowKey) -> Option<Shared<Flow>> {
    Shared::of_table(&FLOWS, key).or_else(|| Shared::of_table(&OPENING, key))
}

/// Whether `flow` is for packets that come through the tunnel from the host `node`. If `node` is
/// unspecified: whether it is for packets that enter the cluster on this host. Replies may come
/// either way.
#[inline(always)]
pub fn came_through(flow: &Flow, node: &Address) -> bool {
    flow.origin == REPLY || flow.node.is(node)
}

/// The phase of a connection after a packet of `flow` that ends its direction, or resets both.
/// `other_flags` are the flags of the other direction.
#[inline(always)]
pub fn phase_after_end(packet: &Packet, flow: &Flow, other_flags: u8) -> Phase {
    if packet.aborts() || flow.phase == Phase::Closed as u8 || other_flags & Flow::ENDED != 0 {
        Phase::Closed
    } else {
        Phase::Closing
    }
}

/// Counts a packet and its bytes for its flow and for its service. Several CPUs may count for the
/// same flow at the same time, because the additions are atomic.
#[inline(always)]
pub fn count(packet: &Packet, flow: Shared<Flow>, service: u32) {
    let len = u64::from(packet.frame_len());
    field!(flow.packets).add(1);
    field!(flow.bytes).add(len);
    maps::count_packet(service, len);
}

/// Sets `scratch.reply_key` to the key of a conversation's other direction. `scratch.key` and
/// `scratch.forward` are the key and the flow of the first direction.
#[inline(never)]
pub fn set_other_key(scratch: &mut Scratch) {
    write_other_key(&mut scratch.reply_key, &scratch.key, &scratch.forward);
}

/// Writes the key of the other direction of the `flow` with this `key`.
#[inline(always)]
pub fn write_other_key(other: &mut FlowKey, key: &FlowKey, flow: &Flow) {
    let straight = flow.origin == REPLY && flow.flags & Flow::DIRECT_RETURN != 0;
    let branches = flow.origin == REPLY && flow.flags & Flow::BRANCH != 0;
    // If `flow` is for replies with direct return, the other key's destination is the task's
    // address, `key.source`, because the client's packets arrive here with that destination.
    // `flow.source` is then the address of the ingress host, which the client addressed.
    let (destination, port) = match straight {
        true => (&key.source, key.source_port),
        false => (&flow.source, flow.source_port),
    };
    // Field by field, to save stack.
    copy(&mut other.source, &flow.destination);
    copy(&mut other.destination, destination);
    (other.source_port, other.destination_port) = (flow.destination_port, port);
    (other.vni, other.protocol, other.reserved) = (flow.vni, key.protocol, 0);
    other.branch = if branches {
        branch(&flow.node)
    } else {
        Be16::ZERO
    };
}

/// The value of [`FlowKey::branch`] for a conversation through the ingress host `node`, if another
/// conversation already has the same key without a branch. It is derived from the host's address
/// and never zero.
#[inline(always)]
pub fn branch(node: &Address) -> Be16 {
    let words = node.words();
    let word = words[0].get() ^ words[1].get() ^ words[2].get() ^ words[3].get();
    let folded = (word ^ (word >> 16)) as u16;
    Be16::new(if folded == 0 { 1 } else { folded })
}
