//! Carries out the decisions that other files make about packets: opens conversations, forwards
//! packets by their flows, cuts them into fragments, and answers with refusals or to pings.

use aya_ebpf::bindings::{__sk_buff, TC_ACT_SHOT};
use orch_ebpf_common::headers::{Part, Unreachable};
use orch_ebpf_common::{Config, DropReason, Origin};

use crate::conntrack::new_flow;
use crate::lb::{hold, service};
use crate::parse::packet::{Headers, Kind, Packet};
use crate::respond::{icmp, refusals, sctp_abort, tcp_reset};
use crate::route::decision::{Decision, FORWARD, OPEN, Outcome, PUBLISHED, SEND_BACK, verdict};
use crate::route::{cut, deliver};
use crate::state::scratch::{Scratch, copy, scratch};

/// Carries out the decision in `outcome`, and returns the resulting tc verdict, or a reason to drop
/// the packet as [`verdict`] encodes it. If `outcome` is not a decision, but already a tc verdict
/// or a reason to drop, it is returned unchanged.
#[inline(always)]
pub fn settle(packet: &Packet, outcome: Outcome) -> Outcome {
    let verdict = outcome?;
    if Decision::of(verdict).is_none() {
        return Ok(verdict);
    }
    let (skb, config, headers) = packet.raw();
    Ok(settle_decision(skb, config, headers, verdict))
}

/// Carries out `decision` for [`settle`]. Returns a tc verdict, or a reason to drop the packet as
/// [`verdict`] encodes it. The function is exported so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn settle_decision(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    decision: i32,
) -> i32 {
    // SAFETY: the only caller, `settle`, passes the pointers of `Packet::raw`, and keeps that
    // packet borrowed during the call. Its headers change only if it becomes a response, and the
    // program then ends without using them again.
    match unsafe { Packet::from_raw(skb, config, headers) } {
        Some(mut packet) => verdict(carry_out(&mut packet, decision)),
        None => verdict(Err(DropReason::NotConfigured)),
    }
}

#[inline(always)]
fn carry_out(packet: &mut Packet, mut decision: i32) -> Outcome {
    let scratch = scratch()?;
    // The order of the steps matters, because each can return the decision for a later one:
    // `PUBLISHED` usually leads to `OPEN`, and `OPEN` to `FORWARD`.
    if decision == PUBLISHED {
        decision = service::published(packet, scratch);
    }
    if decision == OPEN {
        decision = new_flow::open(packet, scratch);
    }
    if decision == FORWARD {
        decision = deliver::by_flow(packet, &scratch.forward, None);
    }
    let Some(decision) = Decision::of(decision) else {
        return Ok(decision);
    };
    if decision == Decision::Hold {
        return Ok(hold::hold(packet, scratch));
    }
    if decision == Decision::Cut {
        return Ok(cut::into_fragments(packet, scratch));
    }
    // Each sender gets only a limited rate of refusals; beyond it, its packets are dropped without
    // an answer. Echo replies are not limited, because they are not refusals.
    if decision != Decision::Echoed && !refusals::may_answer(packet, decision) {
        return Err(DropReason::TooManyRefusals);
    }
    match respond(packet, scratch, decision)? {
        SEND_BACK => deliver::answer(packet),
        dropped => Ok(dropped),
    }
}

/// Turns the packet into the response that `decision` asks for. A refusal is a reset for TCP, an
/// ABORT for SCTP, "port unreachable" for UDP, and "host unreachable" for a ping. Other packets,
/// and fragments after the first, are dropped without one.
#[inline(always)]
fn respond(packet: &mut Packet, scratch: &mut Scratch, decision: Decision) -> Outcome {
    let what = match decision {
        Decision::Refused => match packet.kind {
            _ if packet.ip.part == Part::Later => return Err(DropReason::Fragment),
            Kind::Tcp => return Ok(tcp_reset::refuse(packet)),
            Kind::Sctp => return Ok(sctp_abort::refuse(packet)),
            Kind::Udp => Unreachable::Port,
            Kind::EchoRequest => Unreachable::Host,
            _ => return Err(DropReason::NoBackend),
        },
        Decision::HostUnreachable => Unreachable::Host,
        Decision::NoRoute => Unreachable::Network,
        Decision::Expired => {
            // A response comes from the packet's destination. For a task's packet to another
            // machine, `traceroute` must see this host instead.
            if packet.is_of_task() && scratch.forward.origin == Origin::Direct as u8 {
                copy(&mut packet.ip.destination, &scratch.forward.source);
            }
            Unreachable::HopLimit
        }
        Decision::Echoed => return Ok(icmp::echo_reply(packet)),
        Decision::TooBig => return Ok(icmp::too_big(packet)),
        // Never occurs: `carry_out` handles these itself.
        Decision::Published
        | Decision::Open
        | Decision::Forward
        | Decision::Cut
        | Decision::Hold
        | Decision::SendBack => return Ok(TC_ACT_SHOT),
    };
    Ok(icmp::unreachable(packet, scratch, what))
}
