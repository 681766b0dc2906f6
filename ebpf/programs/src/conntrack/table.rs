//! Adds proven conversations to `FLOWS`, which evicts nothing.
//!
//! The daemon makes room there. While it is stopped, the programs do, from a queue of the
//! conversations that will expire soon: connections that are closing, and all without an end.

use core::ptr;

use aya_ebpf::bindings::{BPF_ANY, BPF_EXIST};
use aya_ebpf::helpers::generated::bpf_map_pop_elem;
use aya_ebpf::macros::map;
use aya_ebpf::maps::Queue;
use orch_ebpf_common::flow::FLOW_ENTRIES;
use orch_ebpf_common::headers::{SCTP, TCP};
use orch_ebpf_common::{Flow, FlowKey, Phase};

use crate::conntrack::flow::write_other_key;
use crate::conntrack::share;
use crate::kernel::clock::now;
use crate::state::maps::FLOWS;
use crate::state::scratch::{Scratch, scratch};
use crate::state::shared::Shared;

#[map]
static EXPIRING: Queue<FlowKey> = Queue::pinned(FLOW_ENTRIES / 2, 0);

/// How many keys of the queue one packet looks at.
const CANDIDATES: u32 = 8;

/// Notes that the conversation with this key expires soon. A full queue drops its oldest key.
#[inline(always)]
pub fn expect_end(key: &FlowKey) {
    _ = EXPIRING.push(key, BPF_EXIST.into());
}

/// Adds `scratch.forward` and `scratch.reply` under their keys, if there is room. If not, the
/// conversation goes on in `OPENING`, and its next packet tries again. Exported, so that the
/// verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn add_conversation() -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    scratch.lend();
    if !share::may_keep() {
        return false;
    }
    let is_stream = matches!(scratch.key.protocol, TCP | SCTP);
    let is_added =
        insert(scratch) || ((0..CANDIDATES).any(|_| make_room(is_stream)) && insert(scratch));
    if !is_added {
        return false;
    }
    share::take_room();
    if scratch.forward.expires_soon(scratch.key.protocol) {
        expect_end(&scratch.key);
    }
    true
}

/// Adds both flows, or neither.
#[inline(always)]
fn insert(scratch: &Scratch) -> bool {
    let add = |key, flow| FLOWS.insert(key, flow, BPF_ANY.into()).is_ok();
    if !add(&scratch.reply_key, &scratch.reply) {
        return false;
    }
    let is_added = add(&scratch.key, &scratch.forward);
    if !is_added {
        _ = FLOWS.remove(&scratch.reply_key);
    }
    is_added
}

/// Removes the next conversation of the queue if it is over, and returns whether it did. A stream
/// does not survive the loss of its flow, so it also takes the room of one that does.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn make_room(is_for_stream: bool) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let (key, other) = (&mut scratch.expired, &mut scratch.expired_reply);
    // aya's `pop` would put the key on the stack.
    let (queue, to) = (ptr::from_ref(&EXPIRING).cast_mut(), ptr::from_mut(key));
    // SAFETY: the map's values are keys, and `to` points to one.
    if unsafe { bpf_map_pop_elem(queue.cast(), to.cast()) } != 0 {
        return false;
    }
    let (Some(entry), flow) = (Shared::of_table(&FLOWS, &*key), &mut scratch.held) else {
        return false;
    };
    entry.copy_without_counters(flow);
    let now = now();
    let yields = |flow: &Flow, key: &FlowKey| {
        let is_stream = matches!(key.protocol, TCP | SCTP) && flow.phase != Phase::Closed as u8;
        flow.is_disposable(key, now) || (is_for_stream && !is_stream)
    };
    if !yields(flow, key) {
        // Otherwise, a new connection has its port by now.
        if flow.expires_soon(key.protocol) {
            expect_end(key);
        }
        return false;
    }
    write_other_key(other, key, flow);
    _ = FLOWS.remove(&*key);
    if let Some(entry) = Shared::of_table(&FLOWS, &*other) {
        entry.copy_without_counters(flow);
        if yields(flow, other) {
            _ = FLOWS.remove(&*other);
        }
    }
    true
}
