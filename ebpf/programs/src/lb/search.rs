//! Least connections and round robin: draws a group of backends by weight, and searches it for a
//! healthy one. The functions are exported so that the verifier checks each loop only once.

use aya_ebpf::bindings::BPF_NOEXIST;
use aya_ebpf::macros::map;
use aya_ebpf::maps::LruHashMap;
use orch_ebpf_common::headers::TCP;
use orch_ebpf_common::{Be16, FrontendKey, Group, Load, Target};

use crate::kernel::numbers::random;
use crate::lb::quota;
use crate::state::maps::{self, TARGETS};
use crate::state::scratch::{Best, Scratch, scratch};
use crate::state::shared::{Shared, field};

/// In a group of up to this many backends, all are compared.
const ALL_UP_TO: u32 = 16;
/// In a larger one, this many healthy ones are. Their entries are seldom in the CPU's cache.
const WINDOW: u32 = 8;
/// The most backends of a group that one search looks at, ejected ones included.
const STEPS: u32 = 64;
/// Steps of this length reach every number below [`Group::TOTAL_WEIGHT`]. It is the golden section
/// of that, so each group has its share in short runs of connections too.
const DRAW_STEP: u32 = 6181;
/// The connections that a backend counts as having when it is over its quota.
const OVER_QUOTA: u32 = u32::MAX - 1;

/// Whose turn it is at one port of a frontend. CPUs that race here choose the same backend.
#[repr(C)]
#[derive(Clone, Copy)]
struct Turn {
    /// For each group, the position at which its next search starts.
    next: [u32; 3],
    /// For each group, the clock of its quotas.
    clock: [u32; 3],
    /// Selects the group of the next connection.
    draw: u32,
    /// Alternates whenever long-lived connections would change the choice.
    ignores_long_lived: u32,
}

#[map]
static TURNS: LruHashMap<FrontendKey, Turn> = LruHashMap::with_max_entries(8192, 0);

/// Writes the backend in `slot` to `scratch.backend`. `false` if the set has just been replaced.
#[inline(always)]
pub fn take(scratch: &mut Scratch, slot: u32) -> bool {
    scratch.choice.backend.slot = slot;
    let Some(backend) = maps::backend(&scratch.choice.backend) else {
        return false;
    };
    scratch.backend = *backend;
    true
}

/// What is known about the port of `scratch.backend` that the packet would go to.
#[inline(always)]
fn target(scratch: &mut Scratch) -> Option<Shared<Target>> {
    if scratch.key.protocol != TCP {
        return None;
    }
    set_member(scratch);
    Shared::of_table(&TARGETS, &scratch.choice.member.backend)
}

#[inline(always)]
fn set_member(scratch: &mut Scratch) {
    let key = &mut scratch.choice.member.backend;
    *key = scratch.backend;
    if key.port == Be16::ZERO {
        key.port = scratch.key.destination_port;
    }
}

/// Whether `scratch.backend` is ejected for this packet's port.
#[inline(always)]
pub fn is_ejected(scratch: &mut Scratch) -> bool {
    let now = scratch.choice.search.now;
    target(scratch).is_some_and(|target| field!(target.health).get().is_ejected(now))
}

/// Writes a backend of `scratch.choice.frontend` to `scratch.backend`: the next healthy one, or
/// with `compares` the one with the fewest connections among those within their quota. If none is
/// healthy, it is the next one. `false` if the search must be repeated, for example because the set
/// has just been replaced.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn search_backends(compares: bool) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let Some(turn) = turn(scratch) else {
        return take(
            scratch,
            random()
                .checked_rem(scratch.choice.frontend.count)
                .unwrap_or(0),
        );
    };
    let draw = field!(turn.draw).get() % Group::TOTAL_WEIGHT;
    field!(turn.draw).set(draw + DRAW_STEP);
    let drawn = scratch.choice.frontend.group_of(draw);
    // The other groups are fallbacks: first the near backends, and last the canary.
    let tries = |group| search_group(turn.as_ptr(), group, compares);
    let falls_back = |group| group != drawn && tries(group);
    scratch.lend();
    if tries(drawn) || falls_back(1) || falls_back(2) || falls_back(0) {
        return true;
    }
    // A task that has only missed this SYN is a better choice than an ejected one.
    if core::mem::take(&mut scratch.choice.retry.avoids) {
        return false;
    }
    scratch.choice.are_all_ejected = true;
    take_ejected(scratch, turn, drawn).is_some()
}

#[inline(never)]
fn turn(scratch: &mut Scratch) -> Option<Shared<Turn>> {
    let key = &mut scratch.choice.member.frontend;
    *key = scratch.frontend;
    (key.port, key.protocol) = (scratch.key.destination_port, scratch.key.protocol);
    if let Some(turn) = Shared::of_table(&TURNS, key) {
        return Some(turn);
    }
    // At random, or the first connections of all nodes would go to the same backend.
    let start = random();
    let first = Turn {
        next: [start; 3],
        clock: [start; 3],
        draw: start,
        ignores_long_lived: 0,
    };
    _ = TURNS.insert(&*key, &first, BPF_NOEXIST.into());
    Shared::of_table(&TURNS, key)
}

#[inline(always)]
fn take_ejected(scratch: &mut Scratch, turn: Shared<Turn>, group: u32) -> Option<()> {
    let (first, count) = scratch.choice.frontend.slots(group);
    let next = field!(turn.next).element(group)?;
    let position = next.get().checked_rem(count)?;
    // A larger group may have healthy backends beyond those that were searched.
    next.set(position + if count > STEPS { STEPS } else { 1 });
    take(scratch, first + position).then_some(())?;
    if count <= STEPS
        && let Some(target) = target(scratch)
    {
        let mut health = field!(target.health).get();
        health.shorten(scratch.choice.search.now);
        field!(target.health).set(health);
    }
    Some(())
}

/// Writes a healthy backend of `group` to `scratch.backend`; `false` if none was found.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn search_group(turn: *mut Turn, group: u32, compares: bool) -> bool {
    // SAFETY: `search_backends` passes the pointer of a `Shared`.
    match (unsafe { Shared::from_raw(turn) }, scratch()) {
        (Some(turn), Ok(scratch)) => try_search(scratch, turn, group, compares).is_some(),
        _ => false,
    }
}

#[inline(always)]
fn try_search(scratch: &mut Scratch, turn: Shared<Turn>, group: u32, compares: bool) -> Option<()> {
    let (next, search) = (
        field!(turn.next).element(group)?,
        &mut scratch.choice.search,
    );
    (search.first, search.count) = scratch.choice.frontend.slots(group);
    search.position = next.get().checked_rem(search.count)?;
    search.steps = search.count;
    let clock = field!(turn.clock).element(group)?;
    search.clock = clock.get();
    clock.set(search.clock.wrapping_add(quota::DRAIN));
    search.has_quota = compares && search.count > 1;
    (search.avoided, search.counts_healthy) = (0, false);
    search.candidates = match search.count {
        _ if !compares => 1,
        ..=ALL_UP_TO => ALL_UP_TO,
        _ => WINDOW,
    };
    (search.by_total.connections, search.by_recent.connections) = (u32::MAX, u32::MAX);
    scratch.lend();
    _ = (0..STEPS).all(|_| compare_next_backend());
    let search = &scratch.choice.search;
    if search.by_total.connections == u32::MAX {
        return None;
    }
    // A new task has the fewest connections for as long as the others hold long-lived ones. It gets
    // every second connection for that, out of turn.
    let (mut position, ignores) = (search.by_recent.position, field!(turn.ignores_long_lived));
    let differs = search.by_total.position != position;
    if differs && ignores.get() == 0 {
        position = search.by_total.position;
    } else {
        next.set(position + 1);
    }
    ignores.set(ignores.get() ^ u32::from(differs));
    let slot = search.first + position;
    (slot == scratch.choice.backend.slot || take(scratch, slot)).then_some(())?;
    scratch.lend();
    charge_backend().then_some(())
}

/// Counts the connection against the quota of `scratch.backend`, which the search has chosen.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn charge_backend() -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let search = &scratch.choice.search;
    if search.has_quota {
        let healthy = match search.candidates {
            // A full window is a sample of a large group.
            0 => search.count * WINDOW / (WINDOW + search.avoided).max(1),
            _ => search.count - search.avoided,
        };
        set_member(scratch);
        quota::charge(&scratch.choice, healthy);
    }
    true
}

/// Compares one backend with the best so far, and returns whether the search continues.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn compare_next_backend() -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let position = scratch.choice.search.position;
    if !take(scratch, scratch.choice.search.first + position) {
        return false;
    }
    let target = target(scratch);
    let choice = &mut scratch.choice;
    let level = if choice.search.has_quota {
        quota::level(choice)
    } else {
        0
    };
    let floor = u32::from(level >= quota::capacity(choice)) * OVER_QUOTA;
    let search = &mut choice.search;
    search.counts_healthy |= level != 0;
    // The last 32 bits tell a service's tasks apart, and need less stack than all 128.
    let (retry, task) = (&choice.retry, scratch.backend.address.v4().raw());
    let has_failed = retry.failed.v4().raw() == task || retry.failed_before == task;
    let is_avoided = retry.avoids && has_failed
        || target.is_some_and(|target| field!(target.health).get().is_ejected(search.now));
    search.avoided += u32::from(is_avoided);
    if !is_avoided {
        let load = Load::at(
            target.map_or(0, |target| field!(target.load).get()),
            search.now,
        );
        keep_better(&mut search.by_total, position, load.total().max(floor));
        keep_better(&mut search.by_recent, position, load.recent().max(floor));
        search.candidates -= 1;
    }
    search.position = if position + 1 < search.count {
        position + 1
    } else {
        0
    };
    search.steps -= 1;
    // Nothing beats an idle backend.
    let is_decided = search.by_total.connections == 0 && !search.counts_healthy;
    search.steps != 0 && search.candidates != 0 && !is_decided
}

#[inline(always)]
fn keep_better(best: &mut Best, position: u32, connections: u32) {
    if connections < best.connections {
        *best = Best {
            position,
            connections,
        };
    }
}
