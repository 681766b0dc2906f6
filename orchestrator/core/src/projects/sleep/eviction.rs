//! Makes room by putting idle groups to sleep, and notes when that hurts their users.

use std::collections::BTreeSet;
use std::time::Duration;

use super::activity::Records;
use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::control::begin_phase;
use crate::objects::sleep::Shortage;
use crate::objects::{SleepGroup, SleepPhase};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::sleep_obstacle;

/// A group with a later client is still in use. The client of a waking one may wait this long.
const LEAST_IDLE: Duration = Duration::from_secs(30);
/// After this time without a client, a group is worth waiting for. Shorter than the time after
/// which the queue gives up.
const QUIET: Duration = Duration::from_secs(10);
/// A group that takes longer to wake is not worth waiting for.
const SLOW_WAKING: Duration = Duration::from_secs(60);
/// The users of a group that has been idle for less will probably return.
const EARLY: Duration = Duration::from_mins(5);
/// The shortages that a group stores.
const MAX_SHORTAGES: usize = 10;

/// Closes the longest-idle group on the `full` nodes, unless one is leaving them already. Returns
/// whether memory may become free for the group `waiting`.
pub(super) fn make_room(
    tx: &mut Tx<'_>,
    records: &Records,
    waiting: &str,
    full: &BTreeSet<NodeId>,
    now: Timestamp,
) -> bool {
    let state = State::clone(tx);
    let (mut candidates, mut is_hopeful) = (Vec::new(), has_guesses(tx, full));
    for group in state.sleep_groups() {
        let Some(node) = node_among(&state, &group.name, full) else {
            continue;
        };
        if group.phase == SleepPhase::Closing || group.phase.is_stopped() {
            return true;
        }
        let Some(record) = records.get(&group.name).filter(|_| group.name != waiting) else {
            continue;
        };
        if group.phase == SleepPhase::Waking {
            is_hopeful |= now.since(record.since) < SLOW_WAKING;
        } else if !record.is_in_use() {
            let idle = now.since(record.used_at);
            is_hopeful |= idle >= QUIET;
            if idle >= LEAST_IDLE && !is_busy(&state, &group.name) {
                candidates.push((record.used_at, &group.name, node));
            }
        }
    }
    let Some((used_at, name, node)) = candidates.into_iter().min() else {
        return is_hopeful;
    };
    begin_phase(tx, name, SleepPhase::Closing, None);
    if now.since(used_at) < EARLY {
        let eviction = Shortage {
            at: tx.now(),
            node: node.clone(),
            is_eviction: true,
        };
        note_shortage(tx, name, eviction);
    }
    true
}

/// Stores a shortage of a group, and forgets its old ones.
pub(super) fn note_shortage(tx: &mut Tx<'_>, name: &str, shortage: Shortage) {
    let Some(group) = tx.sleep_group(&name.to_owned()).cloned() else {
        return;
    };
    let mut shortages = Vec::from_iter(group.recent_shortages(tx.now()).cloned());
    if shortages.len() >= MAX_SHORTAGES {
        shortages.remove(0);
    }
    shortages.push(shortage);
    tx.put(SleepGroup {
        shortages,
        ..SleepGroup::clone(&group)
    });
}

/// Between two steps of a command, a project has no work that would keep it awake.
fn is_busy(state: &State, group: &str) -> bool {
    state.has_plan(group) || sleep_obstacle(state, group).is_some()
}

/// Whether one of the nodes has new tasks that count for a guessed size until their first samples.
fn has_guesses(tx: &Tx<'_>, nodes: &BTreeSet<NodeId>) -> bool {
    let usage = tx.usage();
    nodes.iter().filter_map(|id| tx.node(id)).any(|node| {
        let memory = usage.memory(node);
        memory.is_measured && memory.demand.unknown > 0
    })
}

/// One of these nodes on which a group would free memory by falling asleep.
fn node_among<'a>(state: &'a State, group: &str, nodes: &BTreeSet<NodeId>) -> Option<&'a NodeId> {
    state
        .sleeper_tasks(group)
        .filter(|task| task.occupies_node() && !task.runs_once)
        .filter_map(|task| task.node.as_ref())
        .find(|node| nodes.contains(*node))
}
