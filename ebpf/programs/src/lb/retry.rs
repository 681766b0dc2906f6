//! Sends a repeated SYN to another task, and hides a refusal from a client that repeats its SYN
//! within milliseconds. See [`orch_ebpf_common::retry`].

use aya_ebpf::macros::map;
use aya_ebpf::maps::Array;
use orch_ebpf_common::balance::awaits_target;
use orch_ebpf_common::retry::{ABANDONED, ATTEMPTS, CONNECTING_ENTRIES, ticket};
use orch_ebpf_common::{Delivery, Flow, Phase};

use crate::conntrack::flow::{REPLY, set_other_key};
use crate::kernel::clock::now;
use crate::lb::targets;
use crate::parse::packet::Packet;
use crate::state::maps::OPENING;
use crate::state::scratch::{Scratch, copy};
use crate::state::shared::{Shared, field};

#[map]
static CONNECTING: Array<u32> = Array::with_max_entries(CONNECTING_ENTRIES, 0);
#[map]
static RETRIED: Array<u64> = Array::pinned(1, 0);

const ENDPOINT: u8 = Delivery::Endpoint as u8;

/// The ticket of the socket that has connected from this port last.
#[inline(always)]
pub fn connecting(port: u32) -> Option<Shared<u32>> {
    Shared::of_array(&CONNECTING, port)
}

/// Notes in the flows of a new connection how it may be retried: see [`Flow::ifindex`].
#[inline(never)]
pub fn prepare(scratch: &mut Scratch) {
    if scratch.reply.delivery != ENDPOINT {
        return;
    }
    let (key, choice) = (&scratch.key, &scratch.choice);
    let own = ticket(&key.source, &key.destination);
    let mut attempts = choice.retry.attempts;
    if let Some(slot) = connecting(key.source_port.get().into()).filter(|it| it.get() == own) {
        slot.set(0);
        attempts = ATTEMPTS.min(choice.frontend.count);
    } else if attempts != 0 {
        scratch.forward.ifindex = choice.retry.failed.v4().raw();
    }
    if choice.frontend.affinity == 0 && choice.frontend.count > 1 {
        scratch.reply.ifindex = attempts.min(if choice.are_all_ejected { 1 } else { ATTEMPTS });
    }
}

/// For a SYN that has the unproven flow `scratch.forward` already: whether it needs another
/// backend, because the first has not accepted it. It also needs a new decision if the task has
/// rejected its port, and no reset of the client has freed that.
#[inline(never)]
pub fn gives_up(scratch: &mut Scratch) -> bool {
    set_other_key(scratch);
    let key = &scratch.reply_key;
    let Some(reply) = Shared::of_table(&OPENING, key) else {
        // It was evicted, so the task's answer would not reach the client.
        return true;
    };
    let (phase, flags) = (field!(reply.phase).get(), field!(reply.flags).get());
    let attempts = match field!(reply.delivery).get() {
        ENDPOINT => field!(reply.ifindex).get(),
        _ => 0,
    };
    if flags & Flow::PORT_BUSY != 0 || (scratch.forward.is_closing() && attempts <= 1) {
        return true;
    }
    // After an ICMP error, only the flow for replies is closed.
    let is_refused = phase == Phase::Closed as u8;
    if !is_refused && !awaits_target(phase, flags) {
        return false;
    }
    let retry = &mut scratch.choice.retry;
    if attempts == 0 {
        // With Linux's timer, a client retransmits after a second (RFC 6298).
        if !is_refused && scratch.forward.opened >= now() {
            return false;
        }
        targets::fail_if_unanswered(key, reply);
        // A late SYN-ACK must not reach the client, whose segments now go to another backend.
        _ = OPENING.remove(key);
        retry.failed_before = 0;
    } else {
        if !is_refused {
            if !field!(reply.packets).replace(0, ABANDONED) {
                return false;
            }
            targets::abandon(key, reply);
        }
        retry.attempts = (attempts - u32::from(is_refused)).max(1);
        retry.failed_before = scratch.forward.ifindex;
        if retry.failed_before == 0
            && let Some(total) = Shared::of_array(&RETRIED, 0)
        {
            total.add(1);
        }
    }
    retry.avoids = true;
    copy(&mut retry.failed, &scratch.forward.destination);
    true
}

/// Whether the client must not get a packet with the unproven flow `scratch.forward`, a copy of
/// `entry`: a refusal while another task is left to try, or anything from a task that has answered
/// too late. The packet must have been counted.
#[inline(never)]
pub fn hides(packet: &Packet, scratch: &Scratch, entry: Shared<Flow>) -> bool {
    let flow = &scratch.forward;
    if flow.origin != REPLY || flow.delivery != ENDPOINT || flow.ifindex == 0 {
        return false;
    }
    if field!(entry.packets).get() >= ABANDONED {
        if packet.synchronizes() {
            targets::acquit(&scratch.key);
        }
        return true;
    }
    packet.aborts() && flow.ifindex > 1 && flow.phase != Phase::Established as u8
}
