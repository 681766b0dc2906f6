//! Replicated services: as many slots as the service asks for.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::slots::{Slot, Slots};
use super::tasks::new_in_pass;
use super::trial::has_trials;
use crate::base::ids::NodeId;
use crate::networking::primary;
use crate::objects::{Service, SlotId};
use crate::store::{State, Tx};
use crate::tasks::task_state::{DesiredState, TaskState};

/// Fills free slots, or empties surplus ones. Also removes surplus slots that have only history.
pub(super) fn scale(tx: &mut Tx<'_>, service: &Service, replicas: u64, slots: &mut Slots) {
    let wanted = usize::try_from(replicas).unwrap_or(usize::MAX);
    let live: Vec<SlotId> = slots.live().map(|(id, _)| id.clone()).collect();
    if live.len() > wanted {
        let spared = primary::of(tx, service).filter(|_| wanted > 0);
        let spared = spared.and_then(|task| task.slot().cloned());
        let mut broken = broken_slots(service, slots);
        broken.truncate(live.len() - wanted);
        for id in &broken {
            remove(tx, slots, id);
        }
        for id in victims(slots, live.len() - wanted - broken.len(), spared.as_ref()) {
            remove(tx, slots, &id);
        }
    } else {
        let missing = new_in_pass(service, wanted - live.len());
        let recorded = tx
            .member(service)
            .map(|member| member.slots.clone())
            .unwrap_or_default();
        let all = preferred_slots(&recorded).map(SlotId::Number);
        let free = all.filter(|id| live.binary_search(id).is_err());
        for id in free.take(missing) {
            slots.create(tx, service, &id, None);
        }
    }
    let dead: Vec<SlotId> = slots
        .0
        .iter()
        .filter(|(id, slot)| **id > SlotId::Number(replicas) && slot.wanted().count() == 0)
        .filter(|(id, _)| live.binary_search(id).is_err())
        .map(|(id, _)| id.clone())
        .collect();
    for id in dead {
        remove(tx, slots, &id);
    }
}

/// The slots of a Compose service in which nothing serves, or only a version that has failed, the
/// highest first. They go before one that has a good task, unless they have data of their own.
fn broken_slots(service: &Service, slots: &Slots) -> Vec<SlotId> {
    let mut mounts = service.spec.task.container.mounts.iter();
    if !has_trials(service) || mounts.any(|it| it.holds_state() && service.is_per_slot(it)) {
        return Vec::new();
    }
    let has_failed = service.trial.is_some() && service.has_failed_update();
    let broken = slots.live().filter(|(_, slot)| {
        (has_failed || !is_running(slot)) && !slot.wanted().any(|task| service.is_stable(task))
    });
    let mut broken = Vec::from_iter(broken.map(|(id, _)| id.clone()));
    broken.reverse();
    broken
}

/// All slots in the order in which they are filled. Those in a project's record come first, because
/// volumes may be named after them.
fn preferred_slots(recorded: &BTreeSet<u64>) -> impl Iterator<Item = u64> {
    let others = (1..).filter(|slot| !recorded.contains(slot));
    recorded.iter().copied().chain(others)
}

/// The slots that a replicated service has or will fill.
pub(crate) fn replica_slots(
    state: &State,
    service: &Service,
    recorded: &BTreeSet<u64>,
) -> BTreeSet<u64> {
    let Some(replicas @ 1..) = service.spec.replicas() else {
        return BTreeSet::new();
    };
    let tasks = state
        .tasks_of(Some(&service.id))
        .filter(|task| task.desired != DesiredState::Remove);
    let mut slots = BTreeSet::from_iter(tasks.filter_map(|task| task.slot()?.number()));
    let mut next = preferred_slots(recorded);
    while (slots.len() as u64) < replicas {
        slots.extend(next.next());
    }
    slots
}

fn remove(tx: &mut Tx<'_>, slots: &mut Slots, id: &SlotId) {
    if let Some(slot) = slots.0.get_mut(id) {
        slot.stop(tx, DesiredState::Remove, |_| true);
    }
}

/// The slots to empty: first those without a node or with several tasks, then those on the node
/// with the most slots, among these first those that do not run, and then the highest numbers.
fn victims(slots: &Slots, count: usize, spared: Option<&SlotId>) -> Vec<SlotId> {
    let mut per_node = BTreeMap::<Option<NodeId>, Vec<(bool, &SlotId)>>::new();
    for (id, slot) in slots.live().filter(|(id, _)| Some(*id) != spared) {
        let on_node = per_node.entry(only_node(slot)).or_default();
        on_node.push((!is_running(slot), id));
    }
    let mut fullest = BinaryHeap::new();
    for (node, mut left) in per_node {
        left.sort_unstable();
        fullest.extend(next_victim(node.is_none(), left));
    }
    let mut victims = Vec::new();
    while victims.len() < count
        && let Some((is_without_node, _, (_, id), left)) = fullest.pop()
    {
        victims.push(id.clone());
        fullest.extend(next_victim(is_without_node, left));
    }
    victims
}

/// A slot and its rank among those of other nodes: whether it has no node, the number of other
/// slots there, and whether it does not run. The others follow it in the end.
type Victim<'a> = (bool, usize, (bool, &'a SlotId), Vec<(bool, &'a SlotId)>);

/// The next slot to empty on a node, whose slots are sorted.
fn next_victim<'a>(is_without_node: bool, mut left: Vec<(bool, &'a SlotId)>) -> Option<Victim<'a>> {
    let next = left.pop()?;
    let others = if is_without_node { 0 } else { left.len() };
    Some((is_without_node, others, next, left))
}

/// The node of the slot's only task; `None` when it has no node or there are several tasks.
fn only_node(slot: &Slot) -> Option<NodeId> {
    let mut wanted = slot.wanted();
    let task = wanted.next().or_else(|| slot.newest())?;
    if wanted.next().is_some() {
        None
    } else {
        task.node.clone()
    }
}

fn is_running(slot: &Slot) -> bool {
    slot.wanted().any(|t| t.status.state == TaskState::Running)
}
