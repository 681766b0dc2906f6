//! Keeps connections when a floating IP moves.
//!
//! The task's node has the flows of every connection, and sends the replies to the new holder. The
//! holder learns the connection from the first reply. Until then it guesses the task by hash, and
//! hides the reset with which a wrong task answers. A flow that is left from an earlier time as the
//! holder is no better than a guess, because another connection may have its client port by now.

use orch_ebpf_common::{Flow, Phase};

use crate::conntrack::flow::REPLY;
use crate::kernel::clock::now;
use crate::state::maps;
use crate::state::scratch::room;

/// Has the tunnel carry the tag of `flow` with the current packet. Not inlined, to save stack.
#[inline(never)]
pub fn tag_packet(flow: &Flow) {
    if let Ok(room) = room() {
        room.tag = flow.tag();
    }
}

/// Whether the floating IP with this number has just moved.
#[inline(never)]
pub fn is_learning(number: u32) -> bool {
    maps::floating(&number).is_some_and(|floating| now() < floating.learning_until)
}

/// Whether `flow` is for a floating IP that has just returned to this node, and older than that.
#[inline(never)]
pub fn is_leftover(flow: &Flow) -> bool {
    maps::floating(&flow.tag().number())
        .is_some_and(|floating| floating.is_leftover(flow.opened, now()))
}

/// For a reset: whether it is a task's only answer to a connection that this node has taken over by
/// guessing, while the right task may still turn up. Not inlined, to save stack.
#[inline(never)]
pub fn answers_guess(flow: &Flow) -> bool {
    if flow.flags & Flow::FLOATING == 0 || flow.origin != REPLY || !flow.enters_here() {
        return false;
    }
    let is_guess = flow.flags & (Flow::SAW_SYN | Flow::BYPASSED) == 0
        && (flow.phase == Phase::Opening as u8 || flow.phase == Phase::Closed as u8);
    (is_guess && is_learning(flow.tag().number())) || is_leftover(flow)
}
