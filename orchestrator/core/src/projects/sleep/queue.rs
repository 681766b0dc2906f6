//! Gives memory in turn to the groups that wake, and to those that are being deployed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::activity::Records;
use super::memory::{Footprint, footprint, needed_memory};
use super::{TICK, WAKE_TIMEOUT, deployments, eviction, unready_service};
use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::control::begin_phase;
use crate::objects::sleep::Shortage;
use crate::objects::{Service, SleepGroup, SleepPhase};
use crate::store::{State, Tx};

/// The groups that start at once. Programs often need the most CPU and memory while they start.
const MAX_STARTING: usize = 4;
/// A group that takes longer to start is probably broken, and must not hold up the others.
const TURN: Duration = Duration::from_secs(30);
/// How long a group waits for the clients of others to leave.
const ROOM_TIMEOUT: Duration = Duration::from_secs(15);
/// Once a group has waited this long, later ones no longer overtake it on its nodes.
const SENIORITY: Duration = Duration::from_secs(10);

/// A group that is queued, or whose new tasks lack memory.
struct Waiter {
    group: Arc<SleepGroup>,
    /// When its wait began, on the wall clock.
    since: Timestamp,
    age: Duration,
}

/// Starts at most one group, because the next one must see the memory of its tasks.
pub(super) fn advance(tx: &mut Tx<'_>, records: &mut Records, now: Timestamp) {
    let waiters = waiters(tx, records, now);
    // Dry runs are expensive, and every report and commit leads here.
    let was_tried = |Waiter { group, .. }: &Waiter| {
        let tried_at = records.get(&group.name).and_then(|record| record.tried_at);
        tried_at.is_some_and(|tried_at| now.since(tried_at) < TICK)
    };
    if waiters.iter().all(was_tried) {
        return;
    }
    let starting = tx.sleep_groups().filter(|group| {
        group.phase == SleepPhase::Waking
            && age_of_phase(records, group, now) < TURN
            && unready_service(tx, &group.name).is_some()
    });
    let is_crowded = starting.count() >= MAX_STARTING;
    let mut reserved = BTreeSet::new();
    for Waiter { group, age, .. } in waiters {
        let (name, is_late) = (&group.name, age >= WAKE_TIMEOUT);
        let lacks_turn = is_crowded && group.phase == SleepPhase::Queued;
        let Footprint {
            nodes,
            full,
            helpful,
        } = if lacks_turn {
            Footprint::default()
        } else {
            footprint(tx, &group)
        };
        let is_too_large = !full.is_empty() && helpful.is_empty();
        if is_too_large && start_for_a_fix(tx, &group) {
            return;
        }
        // A deployment that has been refused must not go on evicting others.
        let is_stuck = !full.is_empty()
            && (is_late || is_too_large || !eviction::make_room(tx, records, name, &helpful, now));
        let record = records.entry(name.clone()).or_default();
        record.tried_at = Some(now);
        let is_refused = record.time_stuck(is_stuck, now) >= ROOM_TIMEOUT || is_late;
        let reason = if lacks_turn {
            format!("{MAX_STARTING} other stacks are waking")
        } else if !full.is_empty() {
            if !is_refused && age >= SENIORITY {
                reserved.extend(nodes.union(&full).cloned());
            }
            describe_shortage(tx, &group, &full, is_refused)
        } else if !nodes.is_disjoint(&reserved) {
            "another stack has waited longer for memory".to_owned()
        } else if group.phase == SleepPhase::Queued {
            return wake(tx, name);
        } else if deployments::release(tx, name) {
            return;
        } else {
            continue;
        };
        if explain(tx, &group, reason, is_refused)
            && let Some(node) = full.into_iter().next()
        {
            let refusal = Shortage {
                at: tx.now(),
                node,
                is_eviction: false,
            };
            eviction::note_shortage(tx, name, refusal);
        }
    }
}

/// Starts a group whose peaks can never fit, if it is being deployed. Otherwise nothing could fix
/// the leak that has caused them. Its tasks are on probation, so the kernel spares the others.
fn start_for_a_fix(tx: &mut Tx<'_>, group: &SleepGroup) -> bool {
    let is_deployed = tx
        .unfinished_plans()
        .any(|stored| stored.stack == group.name && stored.plan.is_deployment());
    if !is_deployed {
        return false;
    } else if group.phase == SleepPhase::Queued {
        wake(tx, &group.name);
        return true;
    }
    deployments::forget_peaks(tx, &group.name) && deployments::release(tx, &group.name)
}

/// The oldest come first.
fn waiters(tx: &Tx<'_>, records: &Records, now: Timestamp) -> Vec<Waiter> {
    let mut waiters = Vec::from_iter(tx.sleep_groups().filter_map(|group| {
        let (since, age) = if group.phase == SleepPhase::Queued {
            (group.since, age_of_phase(records, group, now))
        } else {
            let since = deployments::waiting_since(tx, group)?;
            (since, tx.now().since(since))
        };
        let group = Arc::clone(group);
        Some(Waiter { group, since, age })
    }));
    waiters.sort_by_key(|waiter| waiter.since);
    waiters
}

fn age_of_phase(records: &Records, group: &SleepGroup, now: Timestamp) -> Duration {
    now.since(records.get(&group.name).map_or(now, |record| record.since))
}

/// Stores why a group waits. Returns whether it has just been refused.
fn explain(tx: &mut Tx<'_>, group: &SleepGroup, reason: String, is_refused: bool) -> bool {
    if group.phase != SleepPhase::Queued {
        return deployments::explain(tx, &group.name, &reason, is_refused);
    }
    let setback = Some(reason);
    if is_refused {
        begin_phase(tx, &group.name, SleepPhase::Refused, setback);
    } else if setback != group.setback {
        tx.put(SleepGroup {
            setback,
            ..group.clone()
        });
    }
    is_refused
}

/// The scheduled times that a group has slept through are not made up.
fn wake(tx: &mut Tx<'_>, group: &str) {
    begin_phase(tx, group, SleepPhase::Waking, None);
    let scheduled = tx.sleepers(group).filter(|service| service.runs.is_some());
    for mut service in Vec::from_iter(scheduled.map(|service| Service::clone(service))) {
        if let Some(runs) = &mut service.runs {
            runs.handled = runs.handled.max(tx.now());
        }
        tx.put(service);
    }
}

fn describe_shortage(
    state: &State,
    group: &SleepGroup,
    full: &BTreeSet<NodeId>,
    is_refused: bool,
) -> String {
    /// The nodes that the message names.
    const NAMED: usize = 3;
    let nodes = full.iter().filter_map(|id| Some(state.node(id)?.name()));
    let outlook = match is_refused {
        true => "no idle stack there can make room: add memory, or move its volumes",
        false => "another stack has to fall asleep first",
    };
    let bytes = if group.phase == SleepPhase::Queued {
        needed_memory(state, &group.name)
    } else {
        deployments::needed_memory(state, &group.name)
    };
    let need = match bytes >> 20 {
        0 => String::new(),
        mebibytes => format!("it needs {mebibytes} MiB, but "),
    };
    let nodes = Vec::from_iter(nodes.take(NAMED)).join(", ");
    format!("{need}memory is short on {nodes}, and {outlook}")
}
