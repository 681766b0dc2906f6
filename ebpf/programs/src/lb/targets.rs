//! Keeps `TARGETS` up to date as TCP connections begin, fail and end.

use aya_ebpf::bindings::BPF_NOEXIST;
use orch_ebpf_common::balance::{awaits_target, is_balanced, is_open, target_of};
use orch_ebpf_common::headers::TcpHeader;
use orch_ebpf_common::{Backend, Be16, Flow, FlowKey, Health, Load, Phase, Target};

use crate::kernel::clock::now;
use crate::parse::packet::Packet;
use crate::state::maps::{EJECTIONS, TARGETS};
use crate::state::scratch::Scratch;
use crate::state::shared::{Shared, field};

/// What can happen to a connection. These are bits, and may be combined.
const BEGAN: u32 = 1;
const ENDED: u32 = 2;
const SYN_SENT: u32 = 4;
const ACCEPTED: u32 = 8;
const FAILED: u32 = 16;
const MISSED: u32 = 32;

/// After losing this many races with other CPUs, a count is left to the daemon's correction.
const ATTEMPTS: u32 = 4;

/// Adds the load balancer's flags to `scratch.reply`, the flow for a new conversation's replies.
#[inline(always)]
pub fn mark(packet: &Packet, scratch: &mut Scratch) {
    if !is_balanced(scratch.key.protocol, &scratch.reply) {
        return;
    }
    if scratch.forward.flags & Flow::DIRECT_RETURN != 0 {
        scratch.reply.flags |= Flow::BYPASSED;
    } else if packet.opens() && !has_data(packet) {
        scratch.reply.flags |= Flow::SAW_SYN;
    }
}

/// A task may act on the data of a SYN (TCP Fast Open), so that must never go to a second one.
#[inline(never)]
fn has_data(packet: &Packet) -> bool {
    let offset = packet.ip.l4 + core::mem::offset_of!(TcpHeader, data_offset);
    let words = packet
        .skb
        .load::<Be16>(offset)
        .map_or(0, |it| it.get() >> 12);
    packet.ip.l4 + 4 * usize::from(words) < packet.ip.end
}

/// Counts the new conversation whose replies have the flow `scratch.reply`.
#[inline(always)]
pub fn begin(packet: &Packet, scratch: &Scratch) {
    let reply = &scratch.reply;
    if is_balanced(scratch.key.protocol, reply) && !packet.aborts() {
        let syn = u32::from(reply.flags & Flow::SAW_SYN != 0) * SYN_SENT;
        update_target(&scratch.reply_key, reply.opened, BEGAN | syn);
    }
}

/// Follows a segment of a balanced connection, before its flows record it. `reply` is the flow of
/// the target's segments and `key` its key; `is_reply` says whether this is one of them.
#[inline(always)]
pub fn follow(packet: &Packet, key: &FlowKey, reply: Shared<Flow>, is_reply: bool) {
    let (phase, flags) = (field!(reply.phase).get(), field!(reply.flags).get());
    let ends = packet.aborts() || packet.closes() && (is_reply || flags & Flow::BYPASSED != 0);
    let mut events = u32::from(ends && is_open(phase, flags)) * ENDED;
    if is_reply && awaits_target(phase, flags) {
        events |= if packet.aborts() { FAILED } else { ACCEPTED };
    }
    if events != 0 {
        update_target(key, field!(reply.opened).get(), events);
    }
}

/// Counts a connection as failed if its target has not responded yet, and returns whether it did.
#[inline(always)]
pub fn fail_if_unanswered(key: &FlowKey, reply: Shared<Flow>) -> bool {
    let fails = awaits_target(field!(reply.phase).get(), field!(reply.flags).get());
    if fails {
        field!(reply.phase).set(Phase::Closed as u8);
        update_target(key, field!(reply.opened).get(), FAILED | ENDED);
    }
    fails
}

/// Ends a connection whose SYN goes to another task after a few milliseconds.
#[inline(always)]
pub fn abandon(key: &FlowKey, reply: Shared<Flow>) {
    field!(reply.phase).set(Phase::Closed as u8);
    update_target(key, field!(reply.opened).get(), MISSED | ENDED);
}

/// Records that a target has accepted such a connection after all.
#[inline(always)]
pub fn acquit(key: &FlowKey) {
    update_target(key, 0, ACCEPTED);
}

/// Records `events` of a connection that began at `opened` and whose replies have this key.
/// Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn update_target(replies: *const FlowKey, opened: u32, events: u32) -> bool {
    // SAFETY: all callers make the pointer from a reference.
    let Some(replies) = (unsafe { replies.as_ref() }) else {
        return false;
    };
    let Some(target) = find_or_add(&target_of(replies)) else {
        return false;
    };
    let now = now();
    update_health(field!(target.health), events, now);
    if events & (BEGAN | ENDED) == 0 {
        return true;
    }
    let word = field!(target.load);
    (0..ATTEMPTS).any(|_| try_count(word.as_ptr(), now, opened, events & BEGAN != 0))
}

/// One attempt to change [`Target::load`]. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn try_count(word: *mut u64, now: u32, opened: u32, begins: bool) -> bool {
    // SAFETY: `update_target` passes the pointer of a `Shared`.
    unsafe { Shared::from_raw(word) }.is_some_and(|word| {
        let old = word.get();
        let mut load = Load::at(old, now);
        load.count(opened, begins);
        word.replace(old, load.packed())
    })
}

#[inline(always)]
fn find_or_add(key: &Backend) -> Option<Shared<Target>> {
    if let Some(target) = Shared::of_table(&TARGETS, key) {
        return Some(target);
    }
    _ = TARGETS.insert(key, &Target::default(), BPF_NOEXIST.into());
    Shared::of_table(&TARGETS, key)
}

/// If CPUs race here, an ejection takes one more failure, or has two trials.
#[inline(always)]
fn update_health(shared: Shared<Health>, events: u32, now: u32) {
    let mut health = shared.get();
    let was_ejected = health.ejections != 0;
    if events & FAILED != 0 || events & MISSED != 0 && health.is_silent(now) {
        health.fail(now);
        if !was_ejected
            && health.ejections != 0
            && let Some(total) = Shared::of_array(&EJECTIONS, 0)
        {
            total.add(1);
        }
    } else if events & MISSED != 0 && health.until == 0 {
        health.until = now;
    } else if events & ACCEPTED != 0 && (health.failures != 0 || health.until != 0) {
        health = Health::default();
    } else if events & SYN_SENT != 0 && was_ejected {
        health.connect(now);
    } else {
        return;
    }
    shared.set(health);
}
