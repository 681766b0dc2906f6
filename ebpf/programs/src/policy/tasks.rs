//! Applies network policy to the packets that tasks send.
//!
//! Rules are about the client and the server of a connection, so each packet needs a direction. A
//! TCP connection is checked at its SYN. For other protocols, `CONVERSATIONS` remembers who began,
//! on the hosts of both ends. Packets in either direction are checked against the current rules for
//! that client, so removing a rule ends such a conversation at once. The daemon adds the TCP
//! connections that it wants to end to the same map.

use aya_ebpf::macros::map;
use aya_ebpf::maps::LruHashMap;
use orch_ebpf_common::headers::Part;
use orch_ebpf_common::policy::{CONVERSATION_ENTRIES, Id, Identity, REPLY_SECONDS};
use orch_ebpf_common::{Address, Be16, Config, DropReason, EndpointKey, FlowKey, FrontendKey, Vni};

use crate::conntrack::flow::{self, REPLY};
use crate::kernel::clock::now;
use crate::parse::packet::{Kind, Packet};
use crate::policy::rules::{identity, policy_allows, port_of};
use crate::route::decision::{Outcome, REFUSED};
use crate::route::gateway;
use crate::state::scratch::{Scratch, copy, scratch};
use crate::state::shared::{Shared, field};
use crate::state::{event, maps};

#[map]
static CONVERSATIONS: LruHashMap<FlowKey, u32> = LruHashMap::pinned(CONVERSATION_ENTRIES, 0);

/// Results of [`check_policy`].
const ALLOWED: u32 = 0;
const DENIED: u32 = 1;
/// The identity of one end has not reached this host yet. The packet is dropped without a refusal,
/// so that its sender tries again.
const UNKNOWN: u32 = 2;

/// What happens to a packet with the key `scratch.key` if policy denies it; otherwise `None`.
#[inline(always)]
pub fn denial(packet: &Packet, scratch: &mut Scratch) -> Option<Outcome> {
    if packet.config.flags & Config::POLICY == 0 || packet.kind == Kind::IcmpError {
        return None;
    }
    scratch.lend();
    let begins = packet.opens() || packet.kind == Kind::EchoRequest;
    match check_policy(packet.kind == Kind::Tcp, packet.has_ports(), begins) {
        ALLOWED => None,
        // The other task may not know yet that its connection was ended.
        DENIED if packet.kind == Kind::Tcp && packet.aborts() && is_inside(scratch) => None,
        DENIED if is_refusable(packet) => {
            maps::count_drop(DropReason::Policy as u32);
            event::emit_drop(packet.skb, DropReason::Policy as u32);
            Some(Ok(REFUSED))
        }
        _ => Some(Err(DropReason::Policy)),
    }
}

/// Whether the server of the connection that was just checked is a task or container.
#[inline(always)]
fn is_inside(scratch: &Scratch) -> bool {
    scratch.attempt.server.service != Id::NONE
}

/// An SCTP association is not aborted: its entry may only have been evicted, and the client's next
/// heartbeat restores that.
#[inline(always)]
fn is_refusable(packet: &Packet) -> bool {
    packet.ip.part != Part::Later
        && (packet.opens() || matches!(packet.kind, Kind::Tcp | Kind::Udp | Kind::EchoRequest))
}

/// Checks the packet with the key `scratch.key`. `begins` says that it cannot be a reply. Exported,
/// so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn check_policy(is_tcp: bool, has_ports: bool, begins: bool) -> u32 {
    let Ok(scratch) = scratch() else {
        return UNKNOWN;
    };
    let (vni, now) = (scratch.key.vni, now());
    if vni.get() <= Vni::TRIAL.get() {
        return ALLOWED;
    }
    let is_mid_stream = is_tcp && !begins;
    // Flows outlast their tasks, so having one does not allow a packet that may open a connection.
    let mut is_new = begins || !is_tcp;
    if let Some(flow) = flow::find(&scratch.key).filter(|_| !begins) {
        let is_active = now.saturating_sub(field!(flow.last_seen).get()) <= REPLY_SECONDS;
        if is_tcp || (is_active && field!(flow.origin).get() == REPLY) {
            return ALLOWED;
        }
        is_new = !is_active;
    }
    is_new &= !orient(scratch, is_tcp, begins, now);
    let attempt = &mut scratch.attempt;
    let key = &attempt.key;
    let server = identity_of(vni, &key.destination);
    match server {
        Some(_) if is_mid_stream && Shared::of_table(&CONVERSATIONS, key).is_none() => {
            return ALLOWED;
        }
        Some(server) => (attempt.server, attempt.seen.address) = (*server, Address::UNSPECIFIED),
        None => match without_identity(key) {
            Some(result) if is_mid_stream || result == ALLOWED => return ALLOWED,
            Some(result) => return result,
            None => (attempt.server, attempt.seen.address) = (Identity::default(), key.destination),
        },
    }
    let Some(client) = identity_of(vni, &key.source) else {
        return UNKNOWN;
    };
    attempt.client = *client;
    attempt.seen.protocol = key.protocol;
    attempt.seen.port = port_of(has_ports, key.destination_port);
    scratch.lend();
    if !policy_allows(vni.get(), is_new) {
        if !is_tcp {
            // The entry may name the wrong end as the client, if the stream is older than it.
            _ = CONVERSATIONS.remove(&scratch.attempt.key);
        }
        return DENIED;
    }
    if !is_tcp && server.is_some() {
        remember(&scratch.attempt.key, now);
    }
    ALLOWED
}

/// Sets `scratch.attempt.key` to the direction from the client to the server. Returns whether the
/// conversation is known.
#[inline(always)]
fn orient(scratch: &mut Scratch, is_tcp: bool, begins: bool, now: u32) -> bool {
    let is_known = |key: &FlowKey| {
        let seen = Shared::of_table(&CONVERSATIONS, key);
        seen.is_some_and(|seen| is_tcp || now.saturating_sub(seen.get()) <= REPLY_SECONDS)
    };
    let (key, from_client) = (&scratch.key, &mut scratch.attempt.key);
    reverse(from_client, key);
    if !begins && is_known(from_client) {
        return true;
    }
    copy(from_client, key);
    !is_tcp && is_known(from_client)
}

#[inline(always)]
fn reverse(reversed: &mut FlowKey, key: &FlowKey) {
    copy(reversed, key);
    copy(&mut reversed.source, &key.destination);
    copy(&mut reversed.destination, &key.source);
    (reversed.source_port, reversed.destination_port) = (key.destination_port, key.source_port);
}

#[inline(always)]
fn remember(key: &FlowKey, now: u32) {
    match Shared::of_table(&CONVERSATIONS, key) {
        Some(seen) => seen.set(now),
        None => _ = CONVERSATIONS.insert(key, &now, 0),
    }
}

#[inline(never)]
fn identity_of(vni: Vni, address: &Address) -> Option<&'static Identity> {
    let address = *address;
    identity(&EndpointKey { vni, address })
}

/// The result for a destination in the network that has no identity; `None` for one outside. The
/// gateway's own services and unused addresses are no concern of policy.
#[inline(always)]
fn without_identity(key: &FlowKey) -> Option<u32> {
    let (vni, address) = (key.vni, key.destination);
    if maps::endpoint(&EndpointKey { vni, address }).is_some()
        || maps::frontend(&FrontendKey::vip(vni, address)).is_some()
    {
        return Some(UNKNOWN);
    }
    let subnet = maps::subnet(vni, address)?;
    (!gateway::leads_to_host(key, subnet)).then_some(ALLOWED)
}

/// Records that a task has sent the packet with the key `scratch.key`, so that the receiver may
/// reply. This is done without any policy too, because the first one applies to running streams.
#[inline(always)]
pub fn note_datagram(packet: &Packet, scratch: &mut Scratch) {
    if !matches!(packet.kind, Kind::Tcp | Kind::IcmpError) {
        scratch.lend();
        note_conversation(packet.opens() || packet.kind == Kind::EchoRequest);
    }
}

/// Does the work of [`note_datagram`]. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn note_conversation(begins: bool) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let now = now();
    let is_known = orient(scratch, false, begins, now);
    remember(&scratch.attempt.key, now);
    is_known
}

/// Records which task is the server, if the packet with the key `scratch.key` is part of a TCP
/// handshake. Such connections have no flow, and a socket does not say which end has opened it.
/// This is done without any policy too, because the first one applies to the open connections.
#[inline(always)]
pub fn note_handshake(packet: &Packet, scratch: &mut Scratch) {
    if packet.synchronizes() && packet.kind == Kind::Tcp {
        scratch.lend();
        note_server(packet.opens());
    }
}

/// Does the work of [`note_handshake`]. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn note_server(is_from_client: bool) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let (key, from_client) = (&scratch.key, &mut scratch.attempt.key);
    match is_from_client {
        true => copy(from_client, key),
        false => reverse(from_client, key),
    }
    // One entry stands for all of the client's connections to this port.
    from_client.source_port = Be16::ZERO;
    remember(from_client, now());
    true
}
