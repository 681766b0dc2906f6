//! Keeps what a restore replaces: as a restore point, first on its node and then in the repository.

use std::collections::BTreeSet;
use std::time::Duration;

use super::record::change;
use super::{backups, history};
use crate::base::alarm::Alarm;
use crate::base::ids::{CopyId, PlanId};
use crate::base::time::Timestamp;
use crate::objects::backups::{BackupSet, ProjectStamp, Purpose, Stamp};
use crate::objects::project_data::{DataInput, ReplacedCopy, RestorePoint};
use crate::objects::replaced::{Archive, Archived, Replaced};
use crate::objects::volume::{Fate, OldCopy};
use crate::objects::{Stack, Volume};
use crate::store::{State, Tx};

/// How often a copy is looked at whose expiry waits for a restore.
const RECALL_POLL: Duration = Duration::from_mins(1);

/// What the snapshots of a restore point record, if that begins now.
pub(crate) fn stamp(tx: &mut Tx<'_>, stack: Option<&str>) -> Option<Stamp> {
    let set = BackupSet {
        id: PlanId::from_random(tx.random()),
        name: None,
        volumes: 0,
    };
    let project = stack.map(|stack| ProjectStamp {
        set: Some(set),
        ..tx.project_stamp(stack)
    });
    history::stamp(tx, Purpose::Replaced, project)
}

/// Adds the current copies of these volumes to a restore point, unless it has earlier ones.
pub(crate) fn note_copies(state: &State, point: &mut RestorePoint, names: &BTreeSet<String>) {
    for name in names {
        let current = state.volume(name).and_then(|it| it.current.as_ref());
        let copy = current.map(|copy| ReplacedCopy {
            id: copy.id.clone(),
            node: copy.place.node.clone(),
            archived: None,
            is_outdated: false,
        });
        point.copies.entry(name.clone()).or_insert(copy);
    }
}

/// Lets the nodes upload the copies of a restore point, now that those are replaced.
pub(crate) fn order_upload(tx: &mut Tx<'_>, point: &RestorePoint) {
    let Some(mut stamp) = point.stamp.clone() else {
        return;
    };
    let mut copies = Vec::from_iter(tx.kept_copies(point));
    copies.retain(|(_, old)| old.replaced.is_none());
    let copies = Vec::from_iter(
        copies
            .into_iter()
            .map(|(name, old)| (name.clone(), old.id.clone())),
    );
    if let Some(set) = stamp.project.as_mut().and_then(|it| it.set.as_mut()) {
        set.volumes = copies.len();
    }
    let replaced = Replaced {
        stamp,
        is_saved: false,
        failures: 0,
        failed_at: Timestamp::default(),
        error: None,
    };
    for (name, id) in copies {
        change(tx, &name, |_, volume| {
            for old in volume.old_copies.iter_mut().filter(|old| old.id == id) {
                old.replaced = Some(Box::new(replaced.clone()));
            }
        });
    }
}

/// The restore point of a `volume restore` that is about to be committed.
pub(super) fn point_of_volumes(tx: &mut Tx<'_>, names: &BTreeSet<String>) -> RestorePoint {
    let mut volumes = names.iter().filter_map(|name| tx.volume(name));
    let stack = volumes.find_map(|it| Some(backups::project_of(tx, it)?.name.clone()));
    let mut point = RestorePoint {
        stamp: stamp(tx, stack.as_deref()),
        ..RestorePoint::default()
    };
    note_copies(tx, &mut point, names);
    point
}

/// Stores such a point after the commit. An unfinished restore of the project keeps its own.
pub(super) fn add_point(tx: &mut Tx<'_>, point: RestorePoint) {
    order_upload(tx, &point);
    let stack = point.stamp.as_ref().and_then(|stamp| project(tx, stamp));
    if let Some(mut stack) = stack.filter(|stack| !stack.is_held())
        && tx.kept_copies(&point).next().is_some()
    {
        let last = stack.last_restore.replace(Box::new(point));
        stack.earlier_points.extend(last.map(|last| *last));
        // A user may be looking at the preview of an undo.
        stack.version += 1;
        tx.put(stack);
    }
}

fn project(state: &State, stamp: &Stamp) -> Option<Stack> {
    let stack = state.stack(&stamp.project.as_ref()?.stack)?;
    Some(Stack::clone(stack))
}

/// Tasks are about to write to a copy again, so its restore point keeps only its snapshot. A point
/// ends when a user has returned to all its copies.
pub(super) fn forget_copy(tx: &mut Tx<'_>, name: &String, id: &CopyId) {
    let mut old_copies = tx.volume(name).into_iter().flat_map(|it| &it.old_copies);
    let old = old_copies.find(|old| old.id == *id);
    let Some(mut stack) = old.and_then(|old| project(tx, &old.replaced.as_ref()?.stamp)) else {
        return;
    };
    stack.retain_points(|point| {
        point.copies.retain(|own, copy| match copy {
            Some(copy) if own == name && copy.id == *id => {
                copy.is_outdated = true;
                copy.archived.is_some()
            }
            Some(_) | None => true,
        });
        point.is_holding || point.intact_copies().next().is_some()
    });
    tx.put(stack);
}

/// Records in a copy's restore point where its snapshot is.
pub(super) fn note_snapshot(tx: &mut Tx<'_>, archive: &Archive, snapshot: &str) {
    let (stack, secret) = (project(tx, &archive.stamp), tx.file(&archive.secret));
    let Some((mut stack, secret)) = stack.zip(secret) else {
        return;
    };
    let archived = Archived {
        repository: secret.spec.name.clone(),
        snapshot: snapshot.to_owned(),
        time: archive.time,
        spared_until: archive.spared_until,
    };
    stack.retain_points(|point| {
        let copy = point
            .copies
            .get_mut(&archive.volume)
            .and_then(Option::as_mut);
        if let Some(copy) = copy.filter(|copy| copy.id == archive.copy && !copy.is_outdated) {
            copy.archived = Some(archived.clone());
        }
        true
    });
    tx.put(stack);
}

/// Orders the deletion of the replaced copies that a snapshot has, and for which `is_due` holds.
/// Their nodes check that the snapshot is still there.
pub(super) fn expire(state: &State, volume: &mut Volume, mut is_due: impl FnMut(&OldCopy) -> bool) {
    let owner = volume.owner().and_then(|id| state.node(id));
    let is_safe = volume.is_present()
        && !volume.is_unverified
        && owner.is_some_and(|node| node.may_serve() && node.unfit.is_none())
        && !is_being_recalled(state, &volume.name);
    for old in &mut volume.old_copies {
        if old.expires_at().is_some() && is_due(old) && is_safe {
            old.fate = Fate::Deleted;
        }
    }
}

/// The same for those whose time has come.
pub(super) fn expire_in_time(tx: &mut Tx<'_>, name: &str, alarm: &mut Alarm) {
    let now = tx.now();
    change(tx, name, |state, volume| {
        expire(state, volume, |old| old.expires_at() <= Some(now));
        for at in volume.old_copies.iter().filter_map(OldCopy::expires_at) {
            if at > now {
                alarm.set(at);
            } else if is_being_recalled(state, name) {
                alarm.set(now + RECALL_POLL);
            }
        }
    });
}

/// Whether a plan that has begun counts on one of a volume's old copies.
fn is_being_recalled(state: &State, name: &str) -> bool {
    state.plan_inputs().any(|input| {
        matches!(input.data.as_deref(), Some(DataInput::Restore(restore))
            if restore.volumes.contains(name) && !restore.fetched().contains(name))
    })
}
