//! Answers ARP requests of tasks. Every answer has the same link-layer address, because the
//! programs find the receiver of a packet by the destination IP address, and not by the link-layer
//! address.

use aya_ebpf::bindings::TC_ACT_SHOT;
use orch_ebpf_common::headers::{ArpMessage, EthernetHeader};
use orch_ebpf_common::{Address, Attachment, Be32, DropReason, MacAddress};

use crate::kernel::skb::Skb;
use crate::parse::packet::reflect_to_task;
use crate::route::decision::{Outcome, verdict};
use crate::state::maps;

/// Turns a task's ARP request into the answer, and returns the verdict that sends it back. A
/// request for an address outside of the task's network is dropped. So is one for the task's own
/// address, because the task may be checking whether another machine has that address too.
///
/// Docker Engine 28.0 and later announces the address of each new container by ARP. An announcement
/// needs no answer, so it is dropped without being counted as a drop.
#[inline(never)]
pub fn answer(skb: Skb, attachment: &Attachment) -> i32 {
    verdict(reply(skb, attachment))
}

#[inline(always)]
fn reply(skb: Skb, attachment: &Attachment) -> Outcome {
    let request: ArpMessage = skb.load_anywhere(EthernetHeader::LEN)?;
    let target = Address::from_v4(Be32::from_bytes(request.target));
    // An announcement of 0.0.0.0 is dropped silently too. Docker sends it by mistake: it stores the
    // container's address in 16 bytes and reads 4 of them from the wrong end.
    if request.is_announcement() && (target == attachment.v4 || request.target == [0; 4]) {
        return Ok(TC_ACT_SHOT);
    }
    if !request.is_request()
        || target == attachment.v4
        || maps::subnet(attachment.vni, target).is_none()
    {
        return Err(DropReason::ArpUnanswered);
    }
    skb.store_anywhere(EthernetHeader::LEN, &request.reply(MacAddress::GATEWAY))?;
    // The answer is sent back with the two link-layer addresses of the request's frame swapped. The
    // frame's destination may be the broadcast address, which must not become a source. So the
    // gateway's address replaces it before the swap.
    skb.store_anywhere(0, &MacAddress::GATEWAY)?;
    reflect_to_task(skb)
}
