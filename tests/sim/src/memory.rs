//! The memory that hosts measure, and the moves that a leader begins because of it.

use std::time::Duration;

use orch_core::objects::Service;
use orch_core::store::State;
use orch_core::usage::{Fill, NodeSample, TaskSample};

use super::clockwork::moving;
use super::host::Host;
use super::user::options;
use super::{Check, Violation, ensure};

/// How long a node is under pressure before a task leaves it.
pub(super) const RELIEF_DELAY: Duration = Duration::from_secs(5);
/// The memory of each host, in bytes.
pub(super) const TOTAL: u64 = 8 << 30;
const OF_TASK: u64 = 512 << 20;
const OF_SYSTEM: u64 = 256 << 20;
/// With one task, this puts a host under pressure.
const OF_LEAK: u64 = 7 << 30;

/// What a host measures, in the clusters that rebalance. On every third host, another program
/// leaks once a task has started there.
pub(super) fn sample(state: &State, index: usize, host: &Host) -> Option<NodeSample> {
    if !options::are_used(state) {
        return None;
    }
    let task = TaskSample {
        memory: Some(OF_TASK),
        ..TaskSample::default()
    };
    let tasks = Vec::from_iter(host.running().map(|id| (id.clone(), task)));
    let leaks = index.is_multiple_of(3) && !host.containers.is_empty();
    let other = if leaks { OF_LEAK } else { OF_SYSTEM };
    Some(NodeSample {
        memory: Some(Fill {
            used: TOTAL.min(other + OF_TASK * tasks.len() as u64),
            total: TOTAL,
        }),
        tasks: tasks.into_iter().collect(),
        ..NodeSample::default()
    })
}

/// Checks a move that nobody has asked for: the service allows it, and it is the slot's first.
pub(super) fn relief_moves_a_slot_once(
    state: &State,
    old: &Service,
    new: &Service,
) -> Result<(), Violation> {
    let is_asked = new.balance.iter().any(|balance| balance.is_asked);
    let begun = moving(new).filter(|begun| !is_asked && moving(old) != Some(begun));
    let Some(slot) = begun.and_then(|begun| state.task(&begun.old)?.slot()) else {
        return Ok(());
    };
    let has_moved = old.balance.iter().any(|known| known.moved.contains(slot));
    ensure!(
        Check::ReliefIsAllowed,
        new.spec.labels.contains_key("orch.rebalance") && !has_moved,
        "a task leaves a full node against its rules: {new:#?}"
    );
    Ok(())
}
