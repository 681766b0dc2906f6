//! Chooses the backend for a new conversation: one of the tasks that serve a frontend, that is, a
//! virtual address or a published port.

use orch_ebpf_common::{
    Affinity, AffinityKey, BackendKey, Be16, DropReason, Frontend, Maglev, MaglevKey, MemberKey,
    SourceKey,
};

use crate::kernel::clock::now;
use crate::kernel::numbers;
use crate::parse::packet::Packet;
use crate::state::maps;
use crate::state::scratch::Scratch;
use crate::state::shared::field;

/// The result of [`try_choose`] if it has written a backend to `scratch.backend`. `NO_BACKEND`
/// means that the frontend has no backend, and `DROPPED` that the choice failed twice.
const CHOSEN: u32 = 0;
const NO_BACKEND: u32 = 1;
const DROPPED: u32 = 2;

/// Chooses a backend of the frontend `scratch.frontend` for the client `scratch.client`, and writes
/// it to `scratch.backend`. With session affinity, the choice is also remembered. `false` if the
/// frontend has no backend. An error if the set of backends is replaced during both of two tries.
#[inline(always)]
pub fn choose(
    packet: &Packet,
    scratch: &mut Scratch,
    frontend: &Frontend,
) -> Result<bool, DropReason> {
    match try_choose(packet, scratch, frontend) {
        CHOSEN => {
            if frontend.affinity != 0 {
                remember(scratch);
            }
            Ok(true)
        }
        NO_BACKEND => Ok(false),
        _ => Err(DropReason::NoBackend),
    }
}

#[inline(never)]
fn try_choose(packet: &Packet, scratch: &mut Scratch, frontend: &Frontend) -> u32 {
    if frontend.count == 0 {
        return NO_BACKEND;
    }
    if frontend.affinity != 0 && recall(scratch, frontend) {
        return CHOSEN;
    }
    if !pick(packet, scratch, frontend) {
        // The daemon has replaced the frontend's set of backends in the maps while this program was
        // using the old one. Read the frontend again, and choose from the new set.
        let Some(frontend) = maps::frontend(&scratch.frontend) else {
            return NO_BACKEND;
        };
        if frontend.count == 0 {
            return NO_BACKEND;
        }
        if !pick(packet, scratch, frontend) {
            return DROPPED;
        }
    }
    CHOSEN
}

/// Writes the backend that the client had last to `scratch.backend`, for session affinity. `false`
/// if no backend is remembered for the client, if the time for which the client keeps its backend
/// has run out, or if that backend is not in the frontend's set any more.
#[inline(always)]
fn recall(scratch: &mut Scratch, frontend: &Frontend) -> bool {
    scratch.choice.affinity_key = AffinityKey {
        frontend: scratch.frontend,
        client: scratch.client,
    };
    let Some(last) = maps::affinity(&scratch.choice.affinity_key) else {
        return false;
    };
    let is_over = now().saturating_sub(field!(last.last_used).get()) > frontend.affinity;
    scratch.backend = field!(last.backend).get();
    scratch.choice.member = MemberKey {
        frontend: scratch.frontend,
        backend: scratch.backend,
    };
    !is_over && is_current(&scratch.choice.member, frontend)
}

/// Remembers `scratch.backend` as the last backend of the client `scratch.client`.
#[inline(never)]
fn remember(scratch: &mut Scratch) {
    let choice = &mut scratch.choice;
    choice.affinity_key = AffinityKey {
        frontend: scratch.frontend,
        client: scratch.client,
    };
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

/// Chooses a backend by the frontend's Maglev table, or at random if the frontend uses no such
/// table, and writes it to `scratch.backend`. `false` if the daemon has meanwhile removed the table
/// or the chosen backend's entry from the maps.
#[inline(always)]
fn pick(packet: &Packet, scratch: &mut Scratch, frontend: &Frontend) -> bool {
    let generation = frontend.generation;
    let slot = if frontend.flags & Frontend::MAGLEV != 0 {
        scratch.choice.maglev = MaglevKey {
            frontend: scratch.frontend,
            generation,
        };
        let Some(table) = maps::maglev(&scratch.choice.maglev) else {
            return false;
        };
        // With session affinity, the client's port and protocol are left out of the hash. So all
        // conversations of a client lead to the same backend while the set of backends stays the
        // same.
        let entry = if frontend.affinity != 0 {
            Maglev::entry(&scratch.client, Be16::ZERO, 0)
        } else {
            Maglev::entry(&scratch.client, packet.source_port, scratch.key.protocol)
        };
        // `entry` is the remainder of a division by the table's size, so the compiler would see
        // that the bounds check always succeeds, and remove it. But the verifier does not know the
        // range of a remainder and requires the check. `black_box` keeps it.
        match table.0.get(core::hint::black_box(entry)) {
            Some(slot) => u32::from(*slot),
            None => return false,
        }
    } else {
        numbers::random() % frontend.count
    };
    scratch.choice.backend = BackendKey {
        frontend: scratch.frontend,
        generation,
        slot,
    };
    match maps::backend(&scratch.choice.backend) {
        Some(backend) => {
            scratch.backend = *backend;
            true
        }
        None => false,
    }
}

/// Whether the frontend's rules for source addresses allow the client `scratch.client`. `true` if
/// the frontend has no such rules. `scratch.frontend` is the frontend's key.
#[inline(always)]
pub fn takes(scratch: &Scratch, frontend: &Frontend) -> bool {
    frontend.flags & Frontend::SOURCES == 0 || names(scratch, frontend)
}

#[inline(never)]
fn names(scratch: &Scratch, frontend: &Frontend) -> bool {
    let found = maps::source(SourceKey {
        frontend: scratch.frontend,
        client: scratch.client,
    });
    match found {
        Some(SourceKey::ALLOW) => true,
        Some(_) => false,
        None => frontend.flags & Frontend::SOURCES_ONLY == 0,
    }
}
