//! Begins the moves that drains, constraints and users ask for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::operations::retry_delay;
use super::record::{Need, Waits, change, find, unreadable};
use super::replacement::Initiator;
use super::switch::{Source, Switch};
use crate::base::ids::{CopyId, NodeId};
use crate::base::planted::{self, Fault};
use crate::base::refusal::ControlError;
use crate::objects::node::Availability;

use crate::objects::options::volumes::Policy;
use crate::objects::volume::{OperationKind, Retry};
use crate::objects::{Node, Service, Volume};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::drain_order;
use crate::tasks::schedule::{self, may_run_on};
use crate::volumes::volume_binding::{Group, other_slot_is_moving, path_anchor};

/// Automatic moves in which one node takes part at a time. They share its disk and its link.
const MOVES_PER_NODE: usize = 2;

/// Moves a volume with its group if its tasks must leave its node, and another one can run them.
pub(super) fn consider(tx: &mut Tx<'_>, name: &String, waits: &mut Waits) {
    // During a backup or a restore, the move waits for its turn, and the tasks keep running.
    let is_moving = |volume: &Volume| {
        let mut operation = volume.operation.iter().filter_map(|id| tx.operation(id));
        operation
            .any(|own| own.kind() == OperationKind::Move || planted::is(Fault::StopDuringBackup))
    };
    let Some(volume) = tx.volume(name).filter(|volume| !is_moving(volume)).cloned() else {
        return;
    };
    let Some(owner) = volume.owner().and_then(|id| tx.node(id)).cloned() else {
        return;
    };
    let group = may_have_to_leave(tx, &volume, &owner).then(|| Group::of(tx, [name]));
    let Some(group) = group.filter(|group| should_move(tx, group, &owner)) else {
        return change(tx, name, |_, volume| {
            (volume.retry, volume.is_queued) = (None, false)
        });
    };
    let retry = group.volumes().find_map(|volume| volume.retry.clone());
    match retry.as_ref().map(|retry| retry.at) {
        Some(None) => return,
        Some(Some(at)) if at > tx.now() => return waits.alarm.set(at),
        Some(Some(_)) | None => {}
    }
    waits.needs.push(Need::Target);
    let mut targets = targets(tx, &group);
    targets.retain(|(node, obstacle)| *node != owner.id && obstacle.is_none());
    let failed = Vec::from_iter(retry.iter().flat_map(Retry::targets));
    let last_failure = |node: &NodeId| failed.iter().position(|target| *target == node);
    targets.sort_by_key(|(node, _)| (last_failure(node), moves_of(tx, node)));
    let Some((target, _)) = targets.first() else {
        let at = retry.map(|retry| tx.now() + retry_delay(retry.failures));
        return group.volumes().for_each(|volume| {
            change(tx, &volume.name, |_, volume| {
                volume.retry.iter_mut().for_each(|retry| retry.at = at);
                volume.is_queued = false;
            });
        });
    };
    let is_full = |node| moves_of(tx, node) >= MOVES_PER_NODE;
    let is_busy = is_full(&owner.id) || is_full(target);
    let must_wait = (is_busy && !drain_order::inherits_turn(tx, &group))
        || other_slot_is_moving(tx, &group)
        || group.has_requests();
    let mut placed = group.volumes().filter(|volume| volume.current.is_some());
    let is_ready = placed.all(|volume| unreadable(tx, volume).is_none());
    let mut is_queued = !is_ready || must_wait;
    if !is_queued {
        let switch = switch(&group, &owner.id, target.clone(), Initiator::Placement);
        let id = CopyId::from_random(tx.random());
        is_queued = switch.begin(tx, id).is_err();
    }
    change(tx, name, |_, volume| volume.is_queued = is_queued);
}

/// A cheap test that spares most volumes the search for their group.
fn may_have_to_leave(state: &State, volume: &Volume, owner: &Node) -> bool {
    let services = volume.users.iter();
    let services = services.filter_map(|user| state.service(&user.service));
    let mut members = services.flat_map(|of| state.group_of(of).chain([of]));
    volume.policy == Policy::Move
        && !volume.users.is_empty()
        && (owner.spec.availability == Availability::Drain
            || members.any(|service| !may_run_on(&service.spec.task.placement, owner)))
}

/// In an update, a constraint counts once the update has reached the group's replicas.
pub(super) fn should_move(state: &State, group: &Group, owner: &Node) -> bool {
    let mut tasks = group.tasks(state);
    tasks.retain(|task| task.is_wanted() && !task.is_done());
    let is_excluded = |service: &&Arc<Service>| {
        let mut own = tasks
            .iter()
            .filter(|task| task.service() == Some(&service.id));
        !may_run_on(&service.spec.task.placement, owner)
            && own.any(|task| !may_run_on(&task.spec.placement, owner))
    };
    let is_movable = |volume: &Arc<Volume>| {
        volume.policy == Policy::Move && volume.owner().is_none_or(|node| *node == owner.id)
    };
    group.volumes().all(is_movable)
        && !tasks.iter().any(|task| path_anchor(state, task).is_some())
        && match owner.spec.availability {
            Availability::Drain => true,
            Availability::Pause => false,
            Availability::Active => group.services(state).iter().any(is_excluded),
        }
}

/// All nodes, the best one for a group first, each with the reason why it cannot run the group.
pub(super) fn targets(tx: &Tx<'_>, group: &Group) -> Vec<(NodeId, Option<String>)> {
    let mut slots = BTreeMap::<_, BTreeSet<_>>::new();
    for task in group.tasks(tx) {
        if task.is_wanted() && !task.is_done() {
            slots.entry(task.service()).or_default().insert(task.slot());
        }
    }
    let services = group.services(tx).into_iter();
    let demand = services.map(|of| (&**of, slots.get(&Some(&of.id)).map_or(0, BTreeSet::len)));
    schedule::rank_for_group(tx, &Vec::from_iter(demand))
}

fn moves_of(state: &State, node: &NodeId) -> usize {
    let operations = state.operations_on(node);
    operations
        .filter(|operation| operation.kind() == OperationKind::Move)
        .count()
}

fn restores_on(state: &State, node: &NodeId) -> usize {
    let operations = state.operations_on(node);
    let restores = operations.filter(|operation| operation.kind() == OperationKind::Restore);
    restores.filter(|restore| restore.worker == *node).count()
}

/// By node: how many volumes of the other replicas of a group's services it is restoring. Those
/// replicas may be unable to share a node.
fn sibling_restores(state: &State, group: &Group) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for service in group.services(state) {
        for volume in state.volumes_of(&service.id) {
            let operation = volume.operation.as_ref().and_then(|id| state.operation(id));
            if let Some(restore) = operation.filter(|own| own.kind() == OperationKind::Restore) {
                *counts.entry(restore.worker.clone()).or_default() += 1;
            }
        }
    }
    counts
}

/// The move of those volumes of a group that are on the node `from`.
fn switch(group: &Group, from: &NodeId, to: NodeId, by: Initiator) -> Switch {
    let volumes = group.volumes().filter(|of| of.owner() == Some(from));
    let names = volumes.map(|volume| volume.name.clone()).collect();
    Switch {
        by,
        source: Source::Own { names, to },
    }
}

/// Moves a volume with its group to a node, or to the best one.
pub(super) fn move_volume(
    tx: &mut Tx<'_>,
    id: CopyId,
    name: &String,
    to: Option<&NodeId>,
) -> Result<(), ControlError> {
    let volume = find(tx, name)?;
    let refuse =
        |why: String| ControlError::FailedPrecondition(format!("cannot move {name}: {why}"));
    let group = Group::of(tx, [name]);
    let mut together = group.volumes().filter(|of| of.owner() == volume.owner());
    if let Some(reason) = together.find_map(|volume| unreadable(tx, volume)) {
        return Err(refuse(reason));
    }
    let owner = volume
        .owner()
        .ok_or_else(|| refuse("it has no node".to_owned()))?;
    if to == Some(owner) {
        return Err(refuse("it is on that node already".to_owned()));
    }
    let tasks = group.tasks(tx);
    let mut anchors = tasks.iter().filter_map(|task| path_anchor(tx, task));
    if let Some(anchor) = anchors.find(|anchor| anchor.place.node == *owner) {
        return Err(refuse(format!("its tasks also write to {}", anchor.reason)));
    }
    if other_slot_is_moving(tx, &group) {
        return Err(refuse(
            "another replica is being moved: wait until it runs".to_owned(),
        ));
    }
    let target = choose(tx, &group, |node| to.map_or(node != owner, |to| node == to));
    let switch = switch(&group, owner, target.map_err(refuse)?, Initiator::User);
    switch.begin(tx, id).map_err(refuse)
}

/// The best of the `allowed` nodes that can run a group, or why none can.
pub(super) fn choose(
    tx: &Tx<'_>,
    group: &Group,
    allowed: impl Fn(&NodeId) -> bool,
) -> Result<NodeId, String> {
    /// Nodes that an error message names.
    const NAMED: usize = 5;
    let mut reasons = Vec::new();
    let mut targets = targets(tx, group);
    // The ranking does not count tasks that wait for their restores, as all do after a disaster.
    let siblings = sibling_restores(tx, group);
    targets.sort_by_key(|(node, _)| (siblings.get(node), restores_on(tx, node)));
    for (node, obstacle) in targets.into_iter().filter(|(id, _)| allowed(id)) {
        let Some(obstacle) = obstacle else {
            return Ok(node);
        };
        reasons.extend(
            tx.node(&node)
                .map(|node| format!("{}: {obstacle}", node.name())),
        );
    }
    reasons.truncate(NAMED);
    Err(match reasons.is_empty() {
        true => "there is no other node".to_owned(),
        false => format!("no suitable node ({})", reasons.join("; ")),
    })
}
