//! Opens conversations: writes the flows of both directions, and chooses a source port that
//! distinguishes the replies from those of other conversations.

use aya_ebpf::bindings::{__sk_buff, BPF_ANY, BPF_NOEXIST};
use orch_ebpf_common::headers::{Part, TCP};
use orch_ebpf_common::share::port_of_client;
use orch_ebpf_common::{
    Be16, Config, Decision, Delivery, DropReason, EndpointKey, Flow, FlowKey, Origin, Phase,
};

use crate::conntrack::flow;
use crate::conntrack::{find_socket, floating, recent, share, table};
use crate::kernel::clock::now;
use crate::kernel::numbers;
use crate::kernel::skb::Skb;
use crate::lb::{retry, targets};
use crate::parse::packet::Packet;
use crate::route::decision::{FORWARD, OPEN, Outcome, verdict};
use crate::route::exit::ReplyPath;
use crate::state::event;
use crate::state::maps::{self, FLOWS, OPENING};
use crate::state::scratch::Scratch;
use crate::state::shared::{Shared, field};

/// The number of source ports that are tried for a new conversation. If none of them is free, the
/// packet is dropped.
const PORT_ATTEMPTS: u32 = 16;
/// After this many failed attempts to find a source port, free ports count as scarce. Then any port
/// from 1024 on may be tried, also one that the host may give to a new socket. And a conversation
/// that is over keeps its port only for [`Flow::OVER_IDLE_SECONDS`].
const ATTEMPTS_UNTIL_SCARCE: u32 = 5;

/// For a packet that goes directly from one task to another: whether the connection tables already
/// have a flow with the key of the replies to this packet. Such a flow belongs to a conversation
/// between the same two tasks and ports, but through a virtual address. It would rewrite the
/// replies to this packet by mistake. Not inlined, to save stack.
#[inline(never)]
pub fn has_way_back(scratch: &mut Scratch) -> bool {
    scratch.reply_key = scratch.key.reversed(scratch.key.vni);
    flow::find(&scratch.reply_key).is_some()
}

/// Prepares a conversation with the task that has the packet's destination address, without
/// translating that address: sets `scratch.forward` and `scratch.reply_path`. Always returns the
/// decision [`OPEN`]. The flows are written later, by [`open`].
#[inline(always)]
pub fn direct(scratch: &mut Scratch, reply_path: ReplyPath) -> Outcome {
    let key = &scratch.key;
    scratch.forward = Flow {
        source: key.source,
        destination: key.destination,
        destination_port: key.destination_port,
        vni: key.vni,
        delivery: Delivery::Endpoint as u8,
        origin: Origin::Direct as u8,
        ..Flow::default()
    };
    scratch.reply_path = reply_path;
    Ok(OPEN)
}

/// Writes the flows of both directions of a new conversation. Returns the decision [`FORWARD`], by
/// which the packet is then delivered, or the reason to drop the packet.
///
/// Before the call, the caller sets `scratch.key` to the packet's key, `scratch.forward` to the
/// packet's flow, and `scratch.reply_path` to how the replies are delivered. This function adds the
/// source port and the times to the flow.
#[inline(never)]
pub fn open(packet: &Packet, scratch: &mut Scratch) -> i32 {
    verdict(try_open(packet, scratch))
}

#[inline(always)]
fn try_open(packet: &Packet, scratch: &mut Scratch) -> Outcome {
    // A later fragment cannot open a conversation. Its ports are unknown, or the datagram's first
    // fragment was refused.
    if packet.ip.part == Part::Later {
        return Err(DropReason::Fragment);
    }
    let now = now();
    if !share::take(scratch, now) {
        return Err(DropReason::FlowTableFull);
    }
    scratch.is_mid_stream = packet.is_stateful() && !packet.opens();
    prepare_flows(scratch, now);
    targets::mark(packet, scratch);
    if scratch.reply.flags & Flow::SAW_SYN != 0 {
        retry::prepare(scratch);
    }
    claim_source_port(packet, scratch)?;
    if scratch.forward.source_port != scratch.key.source_port {
        // Another node could not translate the port back.
        scratch.forward.flags &= !(Flow::FLOATING | Flow::DIRECT_RETURN);
    }
    scratch.forward.packets = 1;
    scratch.forward.bytes = packet.frame_len().into();
    maps::count_packet(scratch.forward.service, scratch.forward.bytes);
    write_forward(packet, scratch)?;
    recent::note_begin(&scratch.key);
    recent::note_begin(&scratch.reply_key);
    targets::begin(packet, scratch);
    maps::count_conversation();
    if let Some(counters) = maps::service_counters(scratch.forward.service) {
        counters.flows += 1;
    }
    event::emit(packet, scratch, Decision::Opened, scratch.forward.service);
    Ok(FORWARD)
}

/// Sets the times of `scratch.forward`, and derives `scratch.reply` from it.
#[inline(always)]
fn prepare_flows(scratch: &mut Scratch, now: u32) {
    let forward = &mut scratch.forward;
    forward.last_seen = now;
    forward.opened = now;
    let path = &scratch.reply_path;
    let straight = path.published != Be16::ZERO;
    let key = &scratch.key;
    scratch.reply = Flow {
        source: if straight {
            scratch.way.source
        } else {
            key.destination
        },
        destination: key.source,
        source_port: if straight {
            path.published
        } else {
            key.destination_port
        },
        destination_port: key.source_port,
        vni: key.vni,
        node: path.node,
        last_seen: now,
        opened: now,
        delivery: path.delivery,
        ifindex: path.ifindex,
        flags: flag(straight, Flow::DIRECT_RETURN) | flag(key.branch != Be16::ZERO, Flow::BRANCH),
        service: forward.service,
        phase: forward.phase,
        ..Flow::default()
    };
    scratch.reply.generation = match forward.origin == Origin::Ingress as u8 {
        true => forward.addressed().0,
        false => floating::hint().0,
    };
    scratch.reply.set_tag(forward.tag());
}

/// Whether the new flows continue a connection that was proven on another path.
#[inline(always)]
const fn is_proven(scratch: &Scratch) -> bool {
    scratch.reply.phase != Phase::Opening as u8
}

#[inline(always)]
fn write_forward(packet: &Packet, scratch: &mut Scratch) -> Result<(), DropReason> {
    let (any, full) = (BPF_ANY.into(), |_| DropReason::FlowTableFull);
    if is_proven(scratch) {
        scratch.forward.phase = scratch.reply.phase;
        if packet.closes() {
            // Otherwise, a handover would restore this connection over the next one from its port.
            let phase = flow::phase_after_end(packet, &scratch.forward, scratch.reply.flags) as u8;
            (scratch.forward.phase, scratch.reply.phase) = (phase, phase);
            scratch.forward.flags |= Flow::ENDED;
        }
        if scratch.forward.is_closing() {
            table::expect_end(&scratch.key);
        }
        _ = FLOWS.insert(&scratch.reply_key, &scratch.reply, any);
        return FLOWS
            .insert(&scratch.key, &scratch.forward, any)
            .map_err(full);
    }
    if packet.aborts() {
        // Nothing answers a reset, so no later packet would close these flows. While they look
        // open, the next connection from their port is translated, and then cannot move.
        scratch.forward.phase = Phase::Closed as u8;
        scratch.reply.phase = Phase::Closed as u8;
        write_reply(scratch, BPF_ANY);
    }
    // A full table first evicts the entries that were never looked up, however new they are
    // (`kernel/bpf/bpf_lru_list.c`). In a busy one, these two may be the only such entries.
    _ = OPENING.get_ptr(&scratch.reply_key);
    OPENING
        .insert(&scratch.key, &scratch.forward, any)
        .map_err(full)?;
    _ = OPENING.get_ptr(&scratch.key);
    // An earlier conversation may have left a flow with the same key in the table `FLOWS`. It is
    // removed, because look-ups search that table first and would find the old flow. A guess found
    // none there, and must not remove the flow that another CPU has just learned.
    if !(scratch.is_mid_stream && scratch.forward.origin == Origin::Published as u8) {
        _ = FLOWS.remove(&scratch.key);
    }
    Ok(())
}

#[inline(always)]
const fn flag(set: bool, flag: u8) -> u8 {
    if set { flag } else { 0 }
}

/// Finds a source port that distinguishes the replies from those of other conversations, and writes
/// the flow for the replies.
///
/// The first attempt is the client's own port. The exception is a packet that leaves to the outside
/// and has a source port from the host's ephemeral range. Then the first attempt is the result of
/// [`port_before`], unless that result is zero.
///
/// A port is free if no other conversation uses it with the same remote address and port. That
/// includes conversations without flows, see [`is_used_without_flow`].
///
/// All attempts after the first one use random ports. At first, these are ports that the host gives
/// to its own new sockets last or never, see [`Config::port_for_task`].
#[inline(always)]
fn claim_source_port(packet: &Packet, scratch: &mut Scratch) -> Result<(), DropReason> {
    let config = packet.config;
    let leaves = scratch.forward.delivery == Delivery::Uplink as u8;
    let own = scratch.key.source_port;
    let keeps = !leaves || !config.is_ephemeral(own.get());
    let first = if keeps { own } else { port_before(scratch) };
    for attempt in 0..PORT_ATTEMPTS {
        let are_short = attempt >= ATTEMPTS_UNTIL_SCARCE;
        let wanted = if attempt == 0 { first.get() } else { 0 };
        if propose_port(packet.skb.as_raw(), config, scratch, wanted, are_short)
            && claim(scratch, are_short)
        {
            if leaves && config.is_ephemeral(scratch.forward.source_port.get()) {
                maps::note_lent_port();
            }
            return Ok(());
        }
        if scratch.is_mid_stream && scratch.forward.origin == Origin::Ingress as u8 {
            // The missing tag tells the holder that its guess has met another connection.
            scratch.reply.flags &= !Flow::FLOATING;
        }
    }
    Err(DropReason::NoPortLeft)
}

/// Sets the source port of `scratch.forward` to `wanted`, or to a random port if that is zero, and
/// sets `scratch.reply_key` to match. `false` if a conversation without flows uses that port.
/// Exported, so that the verifier does not check it again for each attempt.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn propose_port(
    skb: *mut __sk_buff,
    config: *const Config,
    scratch: *mut Scratch,
    wanted: u16,
    are_short: bool,
) -> bool {
    // SAFETY: the only caller, `claim_source_port`, passes the kernel's pointer to the packet. It
    // makes the other pointers from references, and does not use `scratch` during this call.
    let arguments = unsafe { (Skb::from_raw(skb), config.as_ref(), scratch.as_mut()) };
    let (skb, Some(config), Some(scratch)) = arguments else {
        return false;
    };
    scratch.forward.source_port = Be16::new(match wanted {
        0 if are_short => port_of_client(Config::any_port(numbers::random()), scratch.owner),
        0 => port_of_client(config.port_for_task(numbers::random()), scratch.owner),
        wanted => wanted,
    });
    scratch.reply_key = FlowKey {
        vni: scratch.forward.vni,
        source: scratch.forward.destination,
        destination: scratch.forward.source,
        source_port: scratch.forward.destination_port,
        destination_port: scratch.forward.source_port,
        protocol: scratch.key.protocol,
        reserved: 0,
        branch: Be16::ZERO,
    };
    !is_used_without_flow(skb, scratch)
}

/// Whether a conversation without flows gets packets with the key `scratch.reply_key`. A flow with
/// that key would take them away. Only their sockets show such conversations. There are two kinds:
///
/// - Those of the host's processes. They matter if the packet leaves to the outside.
/// - A task's direct TCP connections to other tasks. Linux lets connections to different addresses
///   share a source port, but a virtual address may lead to one of those tasks. UDP sockets do not
///   share their ports.
#[inline(always)]
fn is_used_without_flow(skb: Skb, scratch: &mut Scratch) -> bool {
    let (key, reply) = (&scratch.key, &scratch.reply_key);
    if scratch.forward.delivery == Delivery::Uplink as u8 {
        return find_socket::of_host(skb, reply, &mut scratch.socket);
    }
    // A direct connection that keeps its port would find its own socket.
    let is_own =
        scratch.forward.origin == Origin::Direct as u8 && reply.destination_port == key.source_port;
    scratch.reply_path.delivery == Delivery::Endpoint as u8
        && key.protocol == TCP
        && !is_own
        && find_socket::connected_of_sender(skb, reply, &mut scratch.socket)
}

/// The port that replaced the client's source port when the client last used that source port for
/// the same outside server. Zero if there is no record of this, or if the packets had another
/// source address then.
///
/// The client gets that port again, because a server that has closed a TCP connection remembers it
/// for about a minute (`TIME_WAIT`). During this time, it accepts a new connection from the same
/// port only if the sequence numbers or timestamps are higher than before. They usually are if the
/// client is the same, but may not be if the port now stands for another client.
#[inline(always)]
fn port_before(scratch: &Scratch) -> Be16 {
    Be16::new(raw_port_before(scratch) as u16)
}

/// Looks up the old flow with the key `scratch.key` in `FLOWS`, and returns the source port that
/// this flow gives to packets. 0 if there is no such flow, or if its source address is not that of
/// `scratch.forward`. Not inlined, so that the copy of the key is on the stack only during this
/// call.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn raw_port_before(scratch: *const Scratch) -> u32 {
    // SAFETY: the only caller, `port_before`, makes the pointer from a reference that is valid
    // during this call.
    let Some(scratch) = (unsafe { scratch.as_ref() }) else {
        return 0;
    };
    // Before Linux 6.2, the verifier accepts a map's key only if it lies on the stack, in a packet
    // or in a map. So the key is copied to the stack.
    let key = scratch.key;
    match Shared::of_table(&FLOWS, &key) {
        Some(before) if field!(before.source).get() == scratch.forward.source => {
            field!(before.source_port).get().get().into()
        }
        _ => 0,
    }
}

/// Writes the flow `scratch.reply` with the key `scratch.reply_key`. `false` if an active
/// conversation already uses that key.
///
/// If two CPUs replace the same expired flow at the same time, the last one wins. The other
/// conversation is opened again as soon as its client's next packet finds a flow that belongs to
/// another conversation, see [`crate::conntrack::follow`].
#[inline(always)]
fn claim(scratch: &mut Scratch, are_short: bool) -> bool {
    if let Some(held) = Shared::of_table(&FLOWS, &scratch.reply_key) {
        if !gives_way(held.as_ptr(), scratch, scratch.key.protocol, are_short) {
            return false;
        }
        if is_proven(scratch) {
            // It is replaced in one step later, because the task may be sending.
            return true;
        }
        if FLOWS.remove(&scratch.reply_key).is_ok() {
            // An old flow with the key of the replies was just removed from the table `FLOWS`. The
            // table `OPENING` may still have a copy of it. So the new flow for the replies is
            // written with `BPF_ANY`, which replaces such a copy.
            return write_reply(scratch, BPF_ANY);
        }
    }
    if write_reply(scratch, BPF_NOEXIST) {
        return true;
    }
    // `gives_way` gets the protocol 0, so that the old flow expires after the short idle time. The
    // long idle time of TCP is only for established connections, and flows in the table `OPENING`
    // are not established.
    Shared::of_table(&OPENING, &scratch.reply_key)
        .is_some_and(|held| gives_way(held.as_ptr(), scratch, 0, are_short))
        && write_reply(scratch, BPF_ANY)
}

/// Writes the flow `scratch.reply` with the key `scratch.reply_key` to the table `OPENING`. `false`
/// if the table does not accept the entry, for example because the key exists and `flags` is
/// `BPF_NOEXIST`.
#[inline(always)]
fn write_reply(scratch: &Scratch, flags: u32) -> bool {
    let (key, reply) = (&scratch.reply_key, &scratch.reply);
    OPENING.insert(key, reply, flags.into()).is_ok()
}

/// Whether the flow `scratch.reply` may replace the existing flow `held`. It may if `held` belongs
/// to the same conversation, perhaps through another ingress node, or has expired. If free ports
/// are scarce (`are_short`), it also may if `held` belongs to a closed connection or an answered
/// DNS query, and has been idle for more than [`Flow::OVER_IDLE_SECONDS`]. Overwrites
/// `scratch.held` with a copy of `held`. A connection that has moved keeps its phase.
///
/// A translated connection cannot move. So a closed connection of an outside client gives way at
/// once to one whose address may move.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn gives_way(
    held: *mut Flow,
    scratch: *mut Scratch,
    protocol: u8,
    are_short: bool,
) -> bool {
    // SAFETY: the only caller, `claim`, makes the pointer `scratch` from a mutable reference that
    // it does not use during this call.
    let (false, Some(scratch)) = (held.is_null(), unsafe { scratch.as_mut() }) else {
        return false;
    };
    // SAFETY: `held` is not null, and `claim` got it from a connection table. So it points to a
    // `Flow` in a map, which consists of integers.
    unsafe { Shared::new(held) }.copy_to(&mut scratch.held);
    let (held, reply) = (&scratch.held, &scratch.reply);
    let (now, is_closed) = (reply.last_seen, held.phase == Phase::Closed as u8);
    if held.is_to_outside() && reply.is_to_outside() {
        // The task may have a socket in `TIME_WAIT` for this port, which neither accepts nor resets
        // what it gets. At another port, the task does one or the other.
        let is_busy = match scratch.is_mid_stream {
            true => {
                protocol == TCP
                    && is_closed
                    && held.flags & Flow::ENDED != 0
                    && is_local(&scratch.forward)
            }
            false => {
                protocol == 0
                    && !is_closed
                    && held.flags & Flow::PORT_BUSY != 0
                    && !held.is_stale(protocol, now)
            }
        };
        if is_busy {
            return false;
        }
        if is_closed && floating::is_movable() {
            return true;
        }
    }
    let is_same = held.source == reply.source
        && held.destination == reply.destination
        && held.source_port == reply.source_port
        && held.destination_port == reply.destination_port
        && held.vni == reply.vni
        && held.node == reply.node;
    if is_same || held.is_stale(protocol, now) || (are_short && held.is_over(protocol, now)) {
        return true;
    }
    if !has_moved(held, reply, scratch.is_mid_stream) {
        return false;
    }
    if scratch.is_mid_stream {
        scratch.reply.phase = held.phase;
        scratch.reply.flags |= held.flags & Flow::ENDED;
    }
    true
}

/// Whether a flow leads to a task of this node.
#[inline(always)]
fn is_local(flow: &Flow) -> bool {
    let (vni, address) = (flow.vni, flow.destination);
    maps::endpoint(&EndpointKey { vni, address }).is_some_and(|task| task.ifindex != 0)
}

/// Whether two flows for replies are of one conversation with an outside client, which now enters
/// the cluster at another node. Without a tag, only a packet from the middle of an open connection
/// shows that. Any other begins a second conversation.
#[inline(always)]
fn has_moved(held: &Flow, reply: &Flow, is_mid_stream: bool) -> bool {
    let is_to_outside = |flow: &Flow| flow.is_to_outside() && flow.flags & Flow::BRANCH == 0;
    is_to_outside(held)
        && is_to_outside(reply)
        && !(held.enters_here() && reply.enters_here())
        && held.destination.is(&reply.destination)
        && held.destination_port == reply.destination_port
        && held.tag() == reply.tag()
        && held.addressed().may_match_across_nodes(reply.addressed())
        && (held.tag().is_some() || (is_mid_stream && !held.is_closing()))
}
