//! Chooses the backend for a new conversation: one of the tasks that serve a frontend, that is, a
//! virtual address or a published port.

use orch_ebpf_common::headers::TCP;
use orch_ebpf_common::{
    Address, Affinity, Algorithm, Be16, DropReason, Frontend, Maglev, MaglevKey, MemberKey,
};

use crate::kernel::clock::now;
use crate::kernel::numbers::opaque;
use crate::lb::search::{self, search_backends};
use crate::parse::packet::Packet;
use crate::state::maps;
use crate::state::scratch::{Scratch, copy, scratch};
use crate::state::shared::field;

/// Results of [`choose_directly`]: `scratch.backend` is set, the set of backends has just been
/// replaced, or a search is needed, in turn or by least connections.
const CHOSEN: u32 = 0;
const REPLACED: u32 = 1;
const IN_TURN: u32 = 2;
const LEAST: u32 = 3;

/// Chooses a backend of the frontend `scratch.frontend` for the client `scratch.client`, and writes
/// it to `scratch.backend`. With session affinity, the choice is also remembered. `false` if the
/// frontend has no backend. An error if the set of backends is replaced during both of two tries.
#[inline(always)]
pub fn choose(
    packet: &Packet,
    scratch: &mut Scratch,
    frontend: &Frontend,
) -> Result<bool, DropReason> {
    copy(&mut scratch.choice.frontend, frontend);
    for _ in 0..2 {
        if scratch.choice.frontend.count == 0 {
            return Ok(false);
        }
        let is_mid_stream = packet.is_stateful() && !packet.opens();
        let is_node = is_for_node(packet);
        scratch.lend();
        let is_chosen = match choose_directly(is_node, is_mid_stream) {
            CHOSEN => true,
            REPLACED => false,
            search => search_backends(search == LEAST),
        };
        if is_chosen {
            if scratch.choice.frontend.affinity != 0 {
                remember(scratch);
            }
            return Ok(true);
        }
        let Some(replaced) = maps::frontend(&scratch.frontend) else {
            return Ok(false);
        };
        copy(&mut scratch.choice.frontend, replaced);
    }
    Err(DropReason::NoBackend)
}

/// Whether a packet goes to the node's own address. Not inlined, to save stack.
#[inline(never)]
fn is_for_node(packet: &Packet) -> bool {
    packet.ip.destination.is(packet.config.local())
}

/// Chooses by affinity or by hash, or else prepares a search. `is_node` says whether the packet
/// goes to the node's own address. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn choose_directly(is_node: bool, is_mid_stream: bool) -> u32 {
    let Ok(scratch) = scratch() else {
        return REPLACED;
    };
    scratch.choice.are_all_ejected = false;
    if scratch.choice.frontend.affinity != 0 && recall(scratch) {
        return CHOSEN;
    }
    let (choice, to) = (&mut scratch.choice, &scratch.key.destination);
    choice.search.now = now();
    choice.backend.frontend = scratch.frontend;
    choice.backend.generation = choice.frontend.generation;
    let may_move = !(is_node || to.is(&Address::MESH) || to.is(&Address::MESH_V6));
    match choice
        .frontend
        .algorithm(may_move, scratch.key.protocol == TCP)
    {
        _ if is_mid_stream && choice.frontend.flags & Frontend::MAGLEV != 0 => {}
        Algorithm::Hash if choice.retry.attempts != 0 => return IN_TURN,
        Algorithm::Hash => {}
        Algorithm::RoundRobin => return IN_TURN,
        Algorithm::LeastConnections => return LEAST,
    }
    match by_hash(scratch) {
        false => REPLACED,
        true if !is_mid_stream && search::is_ejected(scratch) => IN_TURN,
        true => CHOSEN,
    }
}

/// Writes the backend that the client had last to `scratch.backend`, for session affinity. `false`
/// if no backend is remembered for the client, if the time for which the client keeps its backend
/// has run out, or if that backend is not in the frontend's set any more.
#[inline(never)]
fn recall(scratch: &mut Scratch) -> bool {
    let frontend = &scratch.choice.frontend;
    copy(&mut scratch.choice.affinity_key.frontend, &scratch.frontend);
    copy(&mut scratch.choice.affinity_key.client, &scratch.client);
    let Some(last) = maps::affinity(&scratch.choice.affinity_key) else {
        return false;
    };
    let is_over = now().saturating_sub(field!(last.last_used).get()) > frontend.affinity;
    scratch.backend = field!(last.backend).get();
    copy(&mut scratch.choice.member.frontend, &scratch.frontend);
    copy(&mut scratch.choice.member.backend, &scratch.backend);
    !is_over && is_current(&scratch.choice.member, frontend)
}

/// Remembers `scratch.backend` under the key that [`recall`] has set.
#[inline(never)]
fn remember(scratch: &mut Scratch) {
    let choice = &mut scratch.choice;
    choice.affinity = Affinity {
        backend: scratch.backend,
        last_used: now(),
    };
    maps::remember_affinity(&choice.affinity_key, &choice.affinity);
}

/// Whether a backend is in the current set of its frontend.
#[inline(always)]
pub fn is_current(member: &MemberKey, frontend: &Frontend) -> bool {
    maps::member(member).is_some_and(|generation| *generation >= frontend.generation)
}

/// Writes the backend that the frontend's Maglev table names to `scratch.backend`. `false` if the
/// set has just been replaced.
#[inline(never)]
fn by_hash(scratch: &mut Scratch) -> bool {
    let (choice, key) = (&mut scratch.choice, &scratch.key);
    choice.maglev = MaglevKey {
        frontend: scratch.frontend,
        generation: choice.frontend.generation,
    };
    let Some(table) = maps::maglev(&choice.maglev) else {
        return false;
    };
    // With session affinity, all conversations of a client must have the same hash.
    let (port, protocol) = match choice.frontend.affinity {
        0 => (key.source_port, key.protocol),
        _ => (Be16::ZERO, 0),
    };
    // The verifier does not know the range of a remainder.
    let entry = opaque(Maglev::entry(&scratch.client, port, protocol));
    table
        .0
        .get(entry)
        .is_some_and(|slot| search::take(scratch, (*slot).into()))
}
