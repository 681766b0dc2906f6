//! Keeps connections when a floating IP moves.
//!
//! The task's node has the flows of every connection, and sends the replies to the new holder. The
//! holder learns the connection from the first reply. Until then it guesses the task by hash, and
//! hides the reset with which a wrong task answers.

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

/// For a reset: whether it is a task's only answer to a connection that this node has taken over by
/// guessing, while the right task may still turn up. Not inlined, to save stack.
#[inline(never)]
pub fn answers_guess(flow: &Flow) -> bool {
    flow.flags & (Flow::FLOATING | Flow::SAW_SYN | Flow::BYPASSED) == Flow::FLOATING
        && flow.origin == REPLY
        && flow.enters_here()
        && (flow.phase == Phase::Opening as u8 || flow.phase == Phase::Closed as u8)
        && is_learning(flow.tag().number())
}
