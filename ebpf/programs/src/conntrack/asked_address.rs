//! Finds the conversation of a datagram with which a container on several networks answers.
//!
//! A UDP server that listens on all addresses answers from the address of its default route, even
//! if it was asked at an address in another network. Without this file, such an answer would have
//! no flow. It would leave as a new conversation with the outside: from an address that the client
//! has not asked, and in plain text.

use orch_ebpf_common::headers::UDP;
use orch_ebpf_common::{Attachment, FlowKey};

use crate::conntrack::flow::{self, REPLY};
use crate::parse::packet::Packet;
use crate::state::maps;
use crate::state::scratch::Scratch;
use crate::state::shared::field;
use crate::tunnel::encrypted;

/// The most interfaces of one container whose addresses are tried.
const INTERFACES: u32 = 16;

/// Changes `scratch.key`, the key of a task's packet, if the packet is a datagram that answers a
/// client of another address of the same container. The key is then that of the flow for these
/// answers, which also gives the packet the right source. `attachment` is the interface by which
/// the packet has left the container.
#[inline(always)]
pub fn correct_key(packet: &mut Packet, scratch: &mut Scratch, attachment: &Attachment) {
    if attachment.next_ifindex != 0 && choose_asked_address(scratch, packet.skb.ifindex()) {
        packet.gets_other_key();
    }
}

/// Does the work of [`correct_key`] for the container that has the interface `first`, and returns
/// whether the key may have changed. Exported, so that the verifier checks the loop only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn choose_asked_address(scratch: *mut Scratch, first: u32) -> bool {
    // SAFETY: the only caller, `correct_key`, makes the pointer from a mutable reference that it
    // does not use during this call.
    unsafe { scratch.as_mut() }.is_some_and(|scratch| try_choose(scratch, first).is_some())
}

#[inline(always)]
fn try_choose(scratch: &mut Scratch, first: u32) -> Option<()> {
    // The container has a route to each of its networks, so answers to their tasks are right.
    let key = &scratch.key;
    if key.protocol != UDP || maps::subnet(key.vni, key.destination).is_some() {
        return None;
    }
    let (mut best, mut ifindex) = (rank(&scratch.key), first);
    for _ in 0..INTERFACES {
        let Some(attachment) = maps::attachment(&ifindex) else {
            break;
        };
        let key = &mut scratch.reply_key;
        *key = scratch.key;
        key.vni = attachment.vni;
        key.source = attachment.address(key.destination.is_v4());
        let found = rank(key);
        if found > best {
            (best, scratch.key) = (found, *key);
        }
        ifindex = attachment.next_ifindex;
        if ifindex == first {
            break;
        }
    }
    Some(())
}

/// How well the flow with this key fits an answer; 0 if there is no flow for answers.
///
/// A client has flows in two networks after a published port has moved, for example to a network
/// that became encrypted. Then the later conversation ranks higher. Within the same second, the
/// encrypted one does.
#[unsafe(export_name = "rank_of_answer_flow")]
#[inline(never)]
extern "C" fn rank(key: *const FlowKey) -> u64 {
    // SAFETY: the only caller, `try_choose`, makes the pointer from a reference.
    // Before Linux 6.2, the verifier accepts a map's key only if it lies on the stack, in a packet
    // or in a map. So the key is copied to the stack.
    let Some(key) = unsafe { key.as_ref() }.copied() else {
        return 0;
    };
    match flow::find(&key) {
        Some(flow) if field!(flow.origin).get() == REPLY => {
            let is_encrypted = encrypted::may_be_encrypted(key.vni.get());
            (u64::from(field!(flow.opened).get()) + 1) * 2 + u64::from(is_encrypted)
        }
        _ => 0,
    }
}
