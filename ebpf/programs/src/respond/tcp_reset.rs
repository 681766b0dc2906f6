//! Refuses TCP segments with a reset, as a host does on which nothing listens.

use orch_ebpf_common::headers::{TCP, TcpHeader};
use orch_ebpf_common::{DropReason, checksum};

use crate::parse::packet::Packet;
use crate::respond::reply;
use crate::route::decision::{Outcome, SEND_BACK, verdict};

/// Turns a TCP segment into a reset for its sender, and returns the decision that sends the reset
/// back. A segment that is a reset itself gets no answer: the result then says to drop it.
#[inline(never)]
pub fn refuse(packet: &Packet) -> i32 {
    verdict(try_refuse(packet))
}

#[inline(always)]
fn try_refuse(packet: &Packet) -> Outcome {
    let tcp: TcpHeader = packet.transport()?;
    let segment = (packet.ip.end - packet.ip.l4) as u16;
    let mut reset = tcp.reset(segment).ok_or(DropReason::NoBackend)?;
    let pseudo = reply::pseudo_header(packet, TCP, TcpHeader::LEN);
    reset.checksum = checksum::finish(reset.sum() + pseudo);
    let l4 = reply::begin(packet, TCP, TcpHeader::LEN)?;
    packet.skb.store_anywhere(l4, &reset)?;
    Ok(SEND_BACK)
}
