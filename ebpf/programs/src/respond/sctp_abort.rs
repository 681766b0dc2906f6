//! Refuses SCTP packets with an ABORT, as a host does on which nothing listens.

use orch_ebpf_common::headers::{SCTP, SctpHeader};
use orch_ebpf_common::{Be32, DropReason};

use crate::parse::packet::Packet;
use crate::respond::reply;
use crate::route::decision::{Outcome, SEND_BACK, verdict};

/// Turns an SCTP packet into an ABORT for its sender, which is a host's usual answer if nothing
/// listens on the port. Returns the decision that sends the ABORT back. An ABORT or a SHUTDOWN
/// COMPLETE gets no answer: the result then says to drop the packet.
#[inline(never)]
pub fn refuse(packet: &Packet) -> i32 {
    verdict(try_refuse(packet))
}

#[inline(always)]
fn try_refuse(packet: &Packet) -> Outcome {
    let header: SctpHeader = packet.transport()?;
    let initiate_tag = if header.opens() {
        packet.skb.load_anywhere(packet.ip.l4 + SctpHeader::LEN)?
    } else {
        Be32::ZERO
    };
    let abort = header.abort(initiate_tag).ok_or(DropReason::NoBackend)?;
    let l4 = reply::begin(packet, SCTP, SctpHeader::LEN)?;
    packet.skb.store_anywhere(l4, &abort)?;
    Ok(SEND_BACK)
}
