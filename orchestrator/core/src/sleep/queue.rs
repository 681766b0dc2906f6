//! Lets queued groups wake in turn, and makes room for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::activity::Record;
use super::memory::{Footprint, footprint, needed_memory};
use super::{TICK, WAKE_TIMEOUT, unready_service};
use crate::control::begin_phase;
use crate::ids::NodeId;
use crate::objects::{Service, SleepGroup, SleepPhase};
use crate::orchestrate::sleep_obstacle;
use crate::store::{State, Tx};
use crate::time::Timestamp;

/// The groups that start at once. Programs often need the most CPU and memory while they start.
const MAX_STARTING: usize = 4;
/// A group that takes longer to start is probably broken, and must not hold up the others.
const TURN: Duration = Duration::from_secs(30);
/// How long a group waits for the clients of others to leave.
const ROOM_TIMEOUT: Duration = Duration::from_secs(15);
/// Once a group has waited this long, later ones no longer overtake it on its nodes.
const SENIORITY: Duration = Duration::from_secs(10);

type Records = BTreeMap<String, Record>;

/// Wakes at most one group, because the next one must see the memory of its tasks.
pub(super) fn advance(tx: &mut Tx<'_>, records: &mut Records, now: Timestamp) {
    let age = |records: &Records, group: &SleepGroup| {
        now.since(records.get(&group.name).map_or(now, |record| record.since))
    };
    let starting = in_phase(tx, SleepPhase::Waking)
        .filter(|group| age(records, group) < TURN && unready_service(tx, &group.name).is_some());
    let is_crowded = starting.count() >= MAX_STARTING;
    let mut queued = Vec::from_iter(in_phase(tx, SleepPhase::Queued).cloned());
    queued.sort_by_key(|group| group.since);
    // Dry runs are expensive, and every report and commit leads here.
    let was_tried = |group: &Arc<SleepGroup>| {
        let tried_at = records.get(&group.name).and_then(|record| record.tried_at);
        tried_at.is_some_and(|tried_at| now.since(tried_at) < TICK)
    };
    if queued.iter().all(was_tried) {
        return;
    }
    let mut reserved = BTreeSet::new();
    for group in queued {
        let (setback, is_stuck) = if is_crowded {
            (format!("{MAX_STARTING} other stacks are waking"), false)
        } else {
            let Footprint { nodes, full } = footprint(tx, &group.name);
            if !full.is_empty() {
                let is_stuck = !make_room(tx, records, &full, now);
                if !is_stuck && age(records, &group) >= SENIORITY {
                    reserved.extend(nodes.union(&full).cloned());
                }
                (
                    describe_shortage(tx, &group.name, &full, is_stuck),
                    is_stuck,
                )
            } else if nodes.is_disjoint(&reserved) {
                return wake(tx, &group.name);
            } else {
                (
                    "another stack has waited longer for memory".to_owned(),
                    false,
                )
            }
        };
        let record = records.entry(group.name.clone()).or_default();
        record.tried_at = Some(now);
        let setback = Some(setback);
        if record.duration_of(is_stuck, now) >= ROOM_TIMEOUT || age(records, &group) >= WAKE_TIMEOUT
        {
            begin_phase(tx, &group.name, SleepPhase::Refused, setback);
        } else if setback != group.setback {
            tx.put(SleepGroup {
                setback,
                ..SleepGroup::clone(&group)
            });
        }
    }
}

fn in_phase(state: &State, phase: SleepPhase) -> impl Iterator<Item = &Arc<SleepGroup>> {
    state
        .sleep_groups()
        .filter(move |group| group.phase == phase)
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

/// Closes the longest-idle group on the `full` nodes, unless one is leaving them already. Returns
/// whether memory may become free.
fn make_room(tx: &mut Tx<'_>, records: &Records, full: &BTreeSet<NodeId>, now: Timestamp) -> bool {
    let there = tx.sleep_groups().filter(|group| {
        let placed = tx
            .sleeper_tasks(&group.name)
            .filter(|task| task.occupies_node() && !task.runs_once);
        placed
            .filter_map(|task| task.node.as_ref())
            .any(|node| full.contains(node))
    });
    let there = Vec::from_iter(there.cloned());
    if there
        .iter()
        .any(|group| group.phase == SleepPhase::Closing || group.phase.is_stopped())
    {
        return true;
    }
    let idle = there.iter().filter_map(|group| {
        let record = records
            .get(&group.name)
            .filter(|record| !record.is_in_use())?;
        let may_close =
            group.phase == SleepPhase::Awake && sleep_obstacle(tx, &group.name).is_none();
        may_close.then_some((record.used_at, &group.name))
    });
    let Some((_, name)) = idle.min() else {
        let waking = there
            .iter()
            .filter(|group| group.phase == SleepPhase::Waking);
        let mut waking = waking.filter_map(|group| records.get(&group.name));
        return waking.any(|record| now.since(record.since) < 2 * TURN);
    };
    begin_phase(tx, name, SleepPhase::Closing, None);
    true
}

fn describe_shortage(
    state: &State,
    group: &str,
    full: &BTreeSet<NodeId>,
    is_stuck: bool,
) -> String {
    /// The nodes that the message names.
    const NAMED: usize = 3;
    let nodes = full.iter().filter_map(|id| Some(state.node(id)?.name()));
    let outlook = match is_stuck {
        true => "no idle stack there can make room: add memory, or move its volumes",
        false => "another stack has to fall asleep first",
    };
    format!(
        "it needs {} MiB, but memory is short on {}, and {outlook}",
        needed_memory(state, group) >> 20,
        Vec::from_iter(nodes.take(NAMED)).join(", ")
    )
}
