//! The end of every [switch](super::switch): the record names another copy as the current one.

use super::record::change;
use super::{eligibility, history, recovery, replaced};
use crate::base::ids::PlanId;
use crate::base::planted::{self, Fault};
use crate::objects::lineage::Origin;
use crate::objects::operation::{Restore, Work};
use crate::objects::volume::{CopyStatus, CurrentCopy};
use crate::objects::{Operation, VolumeCopy};
use crate::store::Tx;
use crate::volumes::volume_binding;

/// Who wants a switch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Initiator {
    User,
    /// A drain or a constraint. The switch ends if that is taken back.
    Placement,
    /// An automatic recovery. The switch ends if the volumes' node returns.
    Lease,
    /// A project's plan, which commits all its switches at once.
    Plan(PlanId),
}

impl Initiator {
    pub(super) fn plan(&self) -> Option<&PlanId> {
        let Self::Plan(plan) = self else {
            return None;
        };
        Some(plan)
    }

    fn of(restore: &Restore) -> Self {
        match &restore.plan {
            Some(plan) => Self::Plan(plan.clone()),
            None if restore.is_automatic => Self::Lease,
            None => Self::User,
        }
    }
}

/// Gives a volume other data, or none. What it had becomes an old copy.
pub(super) fn replace(tx: &mut Tx<'_>, name: &String, next: Option<CurrentCopy>, by: &Initiator) {
    if *by != Initiator::Lease {
        recovery::start_failed_users(tx, name);
    }
    let now = tx.now();
    change(tx, name, |_, volume| {
        volume.current.take_if(|former| match &next {
            // What is in the engine's volume is the new copy, so the former ID names nothing else.
            Some(next) => {
                next.place.node == former.place.node
                    && (next.id == former.id || next.status == CopyStatus::Adopted)
            }
            // A copy that is missing on a running node cannot be kept.
            None => former.fault.is_some(),
        });
        if let Some(next) = &next {
            volume.old_copies.retain(|old| old.id != next.id);
        }
        volume.replace_copy(next, now);
    });
    follow_owner(tx, name);
}

/// Makes the copies that an operation has staged at `place` the current ones.
pub(super) fn install(tx: &mut Tx<'_>, operation: &Operation, place: VolumeCopy) {
    let (id, now) = (&operation.id, tx.now());
    let copy = CurrentCopy::new(id.clone(), place, CopyStatus::Staged);
    if let Work::Restore(restore) = &operation.work {
        return install_restored(tx, operation, restore, &copy);
    }
    for name in &operation.volumes {
        if matches!(operation.work, Work::Move { .. }) {
            change(tx, name, |_, volume| {
                volume.retire_copy(Some(copy.clone()), now)
            });
            follow_owner(tx, name);
        } else if !operation.is_clone_of(name) || planted::is(Fault::CommitCloneToSource) {
            let copy = copy.clone().beginning(id.clone(), Origin::Existing, now);
            replace(tx, name, Some(copy), &Initiator::User);
        }
    }
}

fn install_restored(tx: &mut Tx<'_>, operation: &Operation, restore: &Restore, copy: &CurrentCopy) {
    let (by, now) = (Initiator::of(restore), tx.now());
    // A plan has its own restore point, and a recovery leaves the lost copies to the user.
    let point = (by == Initiator::User && !recovery::is_any_lost(tx, &operation.volumes))
        .then(|| replaced::point_of_volumes(tx, &operation.volumes));
    for (name, choice) in &restore.snapshots {
        let fetched = operation
            .progress
            .as_ref()
            .and_then(|it| it.fetched.get(name));
        let snapshot = fetched
            .map(|it| &it.snapshot.id)
            .or(choice.id.as_ref())
            .cloned();
        let copy = copy
            .clone()
            .beginning(operation.id.clone(), Origin::Restored { snapshot }, now);
        let loss = if by == Initiator::Lease {
            tx.volume(name)
                .and_then(|volume| eligibility::loss(volume, now))
        } else {
            None
        };
        replace(tx, name, Some(copy), &by);
        change(tx, name, |state, volume| {
            volume.loss = loss;
            history::restored(state, volume, choice, fetched, now);
        });
    }
    if let Some(point) = point {
        replaced::add_point(tx, point);
    }
}

fn follow_owner(tx: &mut Tx<'_>, name: &String) {
    if let Some(volume) = tx.volume(name).cloned() {
        volume_binding::follow_owner(tx, &volume);
    }
}
