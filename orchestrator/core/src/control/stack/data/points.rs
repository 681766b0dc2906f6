//! Finds the data of a restore point, on the nodes or in the repository, and returns to it.

use std::collections::BTreeMap;

use orch_project::Names;
use orch_project::data::SnapshotAddress;

use crate::base::ids::{CopyId, PlanId};
use crate::control::stack::retention;
use crate::objects::Stack;
use crate::objects::project_data::{ReplacedCopy, RestorePoint};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::Group;
use crate::volumes::volume_lifecycle::{self, Initiator, Source, Switch};

/// The snapshots that take the place of a point's copies, by the volume that gets each. A copy may
/// have expired, its node may be down, or the tasks may mount a later anonymous volume.
pub fn snapshots_of_point(
    state: &State,
    stack: &Stack,
    point: &RestorePoint,
) -> Result<BTreeMap<String, SnapshotAddress>, String> {
    let copies = point.copies.iter();
    let copies = copies.filter_map(|(name, copy)| Some((name, copy.as_ref()?)));
    let successor = |name| stack.record.successor(name, &stack.name);
    let is_out_of_reach = |(name, copy): &(_, &ReplacedCopy)| {
        successor(*name) != *name || (copy.archived.is_some() && !is_at_hand(state, name, copy))
    };
    let fetched = copies.clone().filter(is_out_of_reach);
    let group = Group::of(state, fetched.map(|(name, _)| successor(name)));
    let mut snapshots = BTreeMap::new();
    for (name, copy) in copies {
        // Snapshots go to the node that the tasks have now, and all their volumes must be there.
        let is_apart = group
            .volumes()
            .any(|it| it.name == *name && it.owner() != Some(&copy.node));
        if !is_apart && !is_out_of_reach(&(name, copy)) {
            continue;
        }
        let archived = copy.archived.as_ref().ok_or_else(|| {
            format!(
                "its tasks have left the replaced copy of {name}, which is not uploaded yet: try \
                 again later, or see \"orchctl volume inspect {name}\""
            )
        })?;
        let address = SnapshotAddress {
            repository: archived.repository.clone(),
            volume: name.clone(),
            id: archived.snapshot.clone(),
        };
        snapshots.insert(successor(name).clone(), address);
    }
    Ok(snapshots)
}

fn is_at_hand(state: &State, name: &str, copy: &ReplacedCopy) -> bool {
    !copy.is_outdated
        && state
            .node(&copy.node)
            .is_some_and(|node| node.provides_volumes())
        && state.volume_by_name(name).is_some_and(|volume| {
            volume.kept_copy(&copy.id).is_some() || volume.current.iter().any(|it| it.id == copy.id)
        })
}

/// Makes the copies of a point the current ones again, except for the volumes that are `fetched`.
pub(super) fn recall_copies(
    tx: &mut Tx<'_>,
    plan: &PlanId,
    stack: &Stack,
    point: &RestorePoint,
    fetched: &Names,
) -> Result<(), String> {
    for (name, copy) in &point.copies {
        if fetched.contains(stack.record.successor(name, &stack.name)) {
            continue;
        }
        volume_lifecycle::ensure_record(tx, name);
        let current = tx.volume(name).and_then(|volume| volume.current.as_ref());
        let is_replaced = |copy: &&ReplacedCopy| current.is_none_or(|own| own.id != copy.id);
        let Some(copy) = copy.as_ref().filter(is_replaced) else {
            continue;
        };
        if !tx
            .node(&copy.node)
            .is_some_and(|node| node.provides_volumes())
        {
            return Err(format!(
                "the node with the replaced copy of {name} is down: bring it back, or restore a \
                 backup"
            ));
        }
        volume_lifecycle::withdraw_unrequested_backups(tx, name);
        let copies = BTreeMap::from([(name.clone(), Some(copy.id.clone()))]);
        let switch = Switch {
            by: Initiator::Plan(plan.clone()),
            source: Source::Kept {
                copies,
                on: copy.node.clone(),
            },
        };
        let id = CopyId::from_random(tx.random());
        switch.begin(tx, id)?;
    }
    Ok(())
}

/// Whether a restore point has a copy or a snapshot left.
pub(super) fn has_data(state: &State, point: &RestorePoint) -> bool {
    state.kept_copies(point).next().is_some() || point.snapshots().next().is_some()
}

/// Ends the restore points that only snapshots had, once retention no longer spares those.
pub(in crate::control::stack) fn end_expired_points(tx: &Tx<'_>, stack: &mut Stack) {
    stack.retain_points(|point| {
        let end = point.snapshots().map(|(_, it)| it.spared_until).max();
        point.is_holding
            || end.is_none_or(|end| end > tx.now())
            || tx.kept_copies(point).next().is_some()
    });
}

/// Releases what a project keeps for a checkpoint that is being deleted.
pub(in crate::control::stack) fn forget_checkpoint(tx: &mut Tx<'_>, stack: &str, id: &PlanId) {
    retention::release_code(tx, stack, id);
    if let Some(mut stack) = tx.stack_by_name(stack).map(|it| Stack::clone(it)) {
        stack.retain_points(|point| point.is_holding || point.id() != Some(id));
        tx.put(stack);
    }
}
