//! Delivers packets that have a flow, as the flow says, and records the state of the conversation
//! in the flow.

use aya_ebpf::bindings::{__sk_buff, TC_ACT_SHOT};
use orch_ebpf_common::headers::TCP;
use orch_ebpf_common::{
    Address, Config, Delivery, DropReason, EndpointKey, Flow, Origin, Phase, Tag,
};

use crate::conntrack::flow::{self, REPLY, count, set_other_key};
use crate::conntrack::recent::Way;
use crate::conntrack::{floating, ingress, table};
use crate::kernel::clock::now;
use crate::lb::{frontend, refusal, retry, targets};
use crate::parse::packet::{Headers, Kind, Packet};
use crate::policy::clients;
use crate::rewrite::{family, icmp_error};
use crate::route::decision::Outcome;
use crate::route::{deliver, egress};
use crate::state::maps::{self, FLOWS, OPENING};
use crate::state::scratch::{Scratch, scratch};
use crate::state::shared::{Shared, field};

const INGRESS: u8 = Origin::Ingress as u8;
const DIRECT: u8 = Origin::Direct as u8;
const PUBLISHED: u8 = Origin::Published as u8;
const ENDPOINT: u8 = Delivery::Endpoint as u8;
const TUNNEL: u8 = Delivery::Tunnel as u8;
const UPLINK: u8 = Delivery::Uplink as u8;

/// Delivers a packet by the flow with the key `scratch.key`. An ICMP error is delivered by the flow
/// for replies to the packet that it quotes. `None` if there is no flow, or if the packet needs a
/// new decision, for example because its backend is gone. `way` is the decision about an earlier
/// packet of the same connection, if [`crate::conntrack::recent`] remembers one.
#[inline(always)]
pub fn follow(packet: &Packet, scratch: &mut Scratch, way: Option<&Way>) -> Option<Outcome> {
    follow_from(packet, scratch, &Address::UNSPECIFIED, Tag::NONE, way)
}

/// Delivers a packet that the host `node` sent through the tunnel, by the flow with the key
/// `scratch.key`. `None` if there is no flow, or if the packet needs a new decision, as in
/// [`follow`].
#[inline(always)]
pub fn follow_from(
    packet: &Packet,
    scratch: &mut Scratch,
    node: &Address,
    tag: Tag,
    way: Option<&Way>,
) -> Option<Outcome> {
    if way.is_none() && packet.kind == Kind::IcmpError {
        return icmp_error::follow(packet, scratch);
    }
    if way.is_none() && !packet.has_flow() {
        return None;
    }
    let (mut entry, mut proven) = flow::look_up(scratch)?;
    if !flow::came_through(&scratch.forward, node) {
        if !ingress::take_over(packet, scratch, entry, node) {
            return None;
        }
        (entry, proven) = flow::look_up(scratch)?;
        if !flow::came_through(&scratch.forward, node) {
            return Some(Err(DropReason::IngressCollision));
        }
    }
    if tag.is_some() && floating::must_learn(packet, &scratch.forward, tag) {
        return None;
    }
    scratch.lacks_room = false;
    if !goes_on(packet, scratch, entry, proven, way) {
        return None;
    }
    // The server must not accept a connection that the next burst could evict.
    if scratch.lacks_room && packet.is_stateful() && !packet.closes() {
        return Some(Err(DropReason::FlowTableFull));
    }
    if !proven && retry::hides(packet, scratch, entry) {
        return Some(Ok(TC_ACT_SHOT));
    }
    let flow = &scratch.forward;
    if let Some(task) = way.map(|way| &way.endpoint)
        && task.ifindex != 0
        && !family::changes(packet, flow)
    {
        return Some(deliver::to_known(packet, flow, task));
    }
    let verdict = deliver::by_flow(packet, flow, way.map(|way| &way.endpoint));
    if flow.origin == REPLY || !deliver::lacks_task(verdict) {
        return Some(Ok(verdict));
    }
    if may_move(packet) {
        return None;
    }
    if floating::is_leftover(flow) {
        return Some(Ok(TC_ACT_SHOT));
    }
    Some(refusal::refuse(packet, scratch, flow.service))
}

/// Whether another backend could take over the conversation. This is so for the first packet of a
/// TCP or SCTP connection, and for every packet of other protocols, which have no connections.
#[inline(always)]
fn may_move(packet: &Packet) -> bool {
    packet.opens() || !packet.is_stateful()
}

/// Whether the packet may be delivered as its flow `scratch.forward` says; `false` if it needs a
/// new decision, for example because its backend is gone. Also counts the packet in `entry`, the
/// same flow in the connection table, and keeps the state of the conversation up to date.
///
/// For most packets of a connection, this needs no other data than the flow, because [`note`] is
/// called only once a second, and for packets that may prove or end the conversation. If `way` is
/// given, another packet of the connection has passed this check in the same clock tick, so the
/// clock need not be read.
#[inline(always)]
pub fn goes_on(
    packet: &Packet,
    scratch: &mut Scratch,
    entry: Shared<Flow>,
    proven: bool,
    way: Option<&Way>,
) -> bool {
    if way.is_none()
        && scratch.forward.origin != REPLY
        && may_move(packet)
        && (!proven && packet.opens() && retry::gives_up(scratch)
            || scratch.forward.is_closing()
            || !frontend::still_serves(packet.config, scratch, entry))
    {
        return false;
    }
    let flow = &scratch.forward;
    // The packet is counted before the call of `note`, because `note` may copy the flow with its
    // counters from the table `OPENING` to `FLOWS`. The copy would lack a later count.
    count(packet, entry, flow.service);
    let may_prove = if packet.is_stateful() {
        !packet.opens()
    } else {
        flow.origin == REPLY
    };
    let closes = packet.closes() && (flow.flags & Flow::ENDED == 0 || packet.aborts());
    let is_settled = !closes && (proven || !may_prove);
    if is_settled && (way.is_some() || flow.last_seen == now()) {
        return true;
    }
    let (skb, config, headers) = packet.raw();
    scratch.lend();
    update_flows(skb, config, headers, entry.as_ptr(), proven)
}

/// Calls [`note`]. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn update_flows(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    entry: *mut Flow,
    proven: bool,
) -> bool {
    // SAFETY: `goes_on` passes the result of `Packet::raw` for a packet that stays borrowed, and
    // the pointer of a `Shared`.
    match unsafe {
        (
            Packet::from_raw(skb, config, headers),
            Shared::from_raw(entry),
            scratch(),
        )
    } {
        (Some(packet), Some(entry), Ok(scratch)) => note(&packet, scratch, entry, proven),
        _ => false,
    }
}

/// Records in the flows of both directions that the conversation is active, and in which phase it
/// is. Once a second is enough if the conversation is `proven`: both sides are known to take part,
/// and its flows are in the table `FLOWS`.
///
/// `false` if the packet needs a new decision. There are five reasons: the packet must not leave
/// by the old way any more, see [`egress::keeps_way`]; the client's address has another owner; a
/// published port has shut the client out; the packet is the client's, and the flow for its replies
/// is gone or belongs to another conversation; or an outside client's flow was closed a while ago.
///
/// Both flows expire together, so a conversation without replies keeps its source port.
///
/// Other CPUs may write the same fields at the same time. At worst, a phase is wrong and the flows
/// expire too early or too late, or replies leave by the previous device until the next second. No
/// flag is lost, because only [`Flow::ENDED`] changes after the first reply.
#[inline(always)]
fn note(packet: &Packet, scratch: &mut Scratch, entry: Shared<Flow>, proven: bool) -> bool {
    if has_other_client(packet, &scratch.forward)
        || (scratch.forward.origin == PUBLISHED && clients::is_in_doubt(scratch))
        || floating::is_outdated(&scratch.forward)
    {
        return false;
    }
    if scratch.forward.delivery == UPLINK
        && scratch.forward.origin == DIRECT
        && !egress::keeps_way(packet, scratch, entry)
    {
        return false;
    }
    let is_reply = scratch.forward.origin == REPLY;
    let now = now();
    set_other_key(scratch);
    let other = if proven {
        Shared::of_table(&FLOWS, &scratch.reply_key)
    } else {
        Shared::of_table(&OPENING, &scratch.reply_key)
    };
    let Some(other) = other else {
        // The flow of the other direction is missing. A reply can be delivered without it. A packet
        // of the client cannot, because the answer to it would have no flow.
        return is_reply;
    };
    if !is_other(scratch, other) {
        return is_reply;
    }
    if scratch.forward.origin == INGRESS
        && scratch.forward.is_over(TCP, now)
        && field!(other.flags).get() & Flow::ENDED != 0
    {
        return false;
    }
    field!(entry.last_seen).set(now);
    // The flow of the other direction is marked as last used in the previous second, not in the
    // current one. A flow's route is checked only once a second, so the current second would make
    // that direction skip its check. A steady stream of replies would then hide a changed route
    // from a client that sends little.
    let last_seen = field!(other.last_seen);
    last_seen.set(last_seen.get().max(now.saturating_sub(1)));
    if scratch.forward.origin == PUBLISHED && field!(other.delivery).get() == UPLINK {
        // From now on, replies leave by the device by which this packet of the client arrived. That
        // device can change, for example when a VPN device is removed and created again.
        field!(other.ifindex).set(packet.skb.ifindex());
    }
    if packet.kind == Kind::Tcp && scratch.forward.service != 0 {
        match is_reply {
            true => targets::follow(packet, &scratch.key, entry, true),
            false => targets::follow(packet, &scratch.reply_key, other, false),
        }
    }
    if proven && packet.closes() && !scratch.forward.is_closing() {
        table::expect_end(&scratch.key);
    }
    advance_phase(packet, &scratch.forward, entry, other);
    if !proven && proves(packet, &scratch.forward, other) {
        promote(scratch, entry, other);
    }
    true
}

/// Records what a packet of `flow`, a copy of `entry`, means for the phase of its conversation.
#[inline(always)]
fn advance_phase(packet: &Packet, flow: &Flow, entry: Shared<Flow>, other: Shared<Flow>) {
    if packet.closes() {
        field!(entry.flags).set(flow.flags | Flow::ENDED);
        let phase = flow::phase_after_end(packet, flow, field!(other.flags).get());
        field!(entry.phase).set(phase as u8);
        field!(other.phase).set(phase as u8);
    } else if flow.phase == Phase::Opening as u8 {
        field!(entry.phase).set(Phase::Established as u8);
        if packet.kind == Kind::Tcp && !packet.synchronizes() && flow.is_to_outside() {
            field!(entry.flags).set(flow.flags | Flow::PORT_BUSY);
        }
    }
}

/// Whether the address of the flow's client belongs to another client by now. There are two cases:
///
/// - The flow treats it as an outside client, but it is now known as a task. That happens if the
///   address was not known yet when the flow was opened.
/// - It was a task of this host, and a task of another host has got its address. Flows outlast
///   their tasks, and would rewrite the replies that the new task gets from tasks of this host.
#[inline(never)]
fn has_other_client(packet: &Packet, flow: &Flow) -> bool {
    let client = match flow.origin {
        REPLY if matches!(flow.delivery, TUNNEL | ENDPOINT) => flow.destination,
        INGRESS => flow.source,
        _ => return false,
    };
    let key = EndpointKey {
        vni: flow.vni,
        address: client,
    };
    let was_task = flow.origin == REPLY && flow.delivery == ENDPOINT;
    maps::endpoint(&key).is_some_and(|task| !was_task || !task.node.is(&packet.config.node))
}

/// Whether a packet proves that both sides take part in the conversation. For TCP and SCTP, this
/// takes a packet of the client after a reply. For other protocols, any reply is enough. With
/// direct return, replies from a task of another host do not pass the ingress host. So on the
/// ingress host, any packet of the client proves a TCP or SCTP connection, unless it opens the
/// connection. Conversations of other protocols are proven there only if the task runs there too.
#[inline(always)]
fn proves(packet: &Packet, flow: &Flow, other: Shared<Flow>) -> bool {
    if !packet.is_stateful() {
        return flow.origin == REPLY;
    }
    let answered = field!(other.phase).get() == Phase::Established as u8
        || flow.flags & Flow::DIRECT_RETURN != 0;
    flow.origin != REPLY && !packet.opens() && answered
}

/// Copies both flows of a conversation from the table `OPENING` to the table `FLOWS`. The old
/// entries are not deleted, because other CPUs may be using them. Look-ups search `FLOWS` first and
/// do not use them any more, so the kernel evicts them when `OPENING` needs room. If other CPUs
/// count packets in the old entries during the copying, the new entries lack these packets.
#[inline(always)]
fn promote(scratch: &mut Scratch, entry: Shared<Flow>, other: Shared<Flow>) {
    entry.copy_to(&mut scratch.forward);
    other.copy_to(&mut scratch.reply);
    if scratch.reply.phase == Phase::Opening as u8 {
        scratch.reply.phase = Phase::Established as u8;
    }
    scratch.lend();
    scratch.lacks_room = !table::add_conversation();
}

/// Whether the flow `other` leads back to the source of `scratch.key`, and so belongs to the other
/// direction of the same conversation.
#[inline(always)]
fn is_other(scratch: &Scratch, other: Shared<Flow>) -> bool {
    let key = &scratch.key;
    field!(other.vni).get() == key.vni
        && field!(other.destination).get().is(&key.source)
        && field!(other.destination_port).get() == key.source_port
        // A connection to another address or published port may have taken the replies over.
        && (scratch.forward.origin != PUBLISHED
            || field!(other.source).get().is(&key.destination)
                && field!(other.source_port).get() == key.destination_port)
}
