//! Refuses packets that no backend will get.

use orch_ebpf_common::{Decision, DropReason};

use crate::parse::packet::{Kind, Packet};
use crate::route::decision::{ECHOED, Outcome, REFUSED};
use crate::state::scratch::Scratch;
use crate::state::{event, maps};

/// Decides on a packet to a floating IP that is not for a published port. The kernel does not have
/// that address, so it can neither answer nor refuse.
#[inline(always)]
pub fn unpublished(packet: &Packet, scratch: &Scratch) -> Outcome {
    if packet.kind == Kind::EchoRequest {
        return Ok(ECHOED);
    }
    can_be_served(packet)?;
    refuse(packet, scratch, 0)
}

/// Returns the decision [`REFUSED`]; the answer to the sender is made later. Also reports the
/// refusal as a flow event, and counts it for the service `service`. If `service` is 0, no service
/// is involved, and the refusal is not counted.
#[inline(always)]
pub fn refuse(packet: &Packet, scratch: &Scratch, service: u32) -> Outcome {
    count_refused(service);
    event::emit(packet, scratch, Decision::Refused, service);
    Ok(REFUSED)
}

/// Counts a refusal for a service.
#[inline(always)]
pub fn count_refused(service: u32) {
    if let Some(counters) = maps::service_counters(service) {
        counters.refused += 1;
    }
}

/// `Ok` for TCP, UDP and SCTP packets, which backends can serve. For all other kinds, returns the
/// reason to drop the packet.
#[inline(always)]
pub fn can_be_served(packet: &Packet) -> Result<(), DropReason> {
    match packet.kind {
        Kind::Tcp | Kind::Udp | Kind::Sctp => Ok(()),
        Kind::Fragment => Err(DropReason::Fragment),
        Kind::EchoReply
        | Kind::EchoRequest
        | Kind::IcmpError
        | Kind::Neighbour
        | Kind::OtherIcmp => Err(DropReason::IcmpNotTranslated),
        Kind::Other => Err(DropReason::UnsupportedProtocol),
    }
}
