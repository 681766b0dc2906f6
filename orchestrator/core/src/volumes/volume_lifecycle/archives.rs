//! Has nodes upload the copies that restores have replaced, and read them back.
//!
//! Like a check, that occupies no volume. An undo may take the copy back meanwhile.

use std::collections::BTreeSet;

use super::record::change;
use super::{backups, operations, replaced};
use crate::base::alarm::Alarm;
use crate::base::ids::CopyId;
use crate::objects::Level;
use crate::objects::backups::Stamp;
use crate::objects::disk::DiskState;
use crate::objects::operation::{OperationEvent, Work};
use crate::objects::replaced::{Archive, Replaced, SPARED};
use crate::objects::volume::{Fate, OldCopy};
use crate::objects::{Operation, Volume};
use crate::store::{State, Tx};

/// Begins the next upload of a volume, if it has none in progress.
pub(super) fn follow(tx: &mut Tx<'_>, name: &String, alarm: &mut Alarm) {
    let volume = tx
        .volume(name)
        .filter(|it| it.old_copies.iter().any(awaits_upload));
    let Some(volume) = volume.cloned() else {
        return;
    };
    // An older manager could not read the operation.
    let may_begin = tx.level() >= Level::CURRENT
        && !tx.is_rehearsal()
        && !volume.is_unverified
        && tx.operations_of(name).all(|it| it.archive().is_none());
    if !may_begin {
        return;
    }
    let Some(repository) = repository(tx, &volume) else {
        return;
    };
    let now = tx.now();
    for old in volume.old_copies.iter().filter(|old| awaits_upload(old)) {
        let Some(replaced) = &old.replaced else {
            continue;
        };
        if !is_set_aside(tx, name, old) {
            continue;
        }
        let delay = operations::retry_delay(replaced.failures);
        if replaced.failures > 0 && !alarm.has_elapsed(replaced.failed_at, delay, now) {
            continue;
        }
        match begin(tx, name, old, &replaced.stamp, &repository) {
            Ok(()) => return,
            Err(error) => {
                edit(tx, name, &old.id, |it| it.fail(Some(error), now));
                alarm.set(now + operations::retry_delay(replaced.failures + 1));
            }
        }
    }
}

fn awaits_upload(old: &OldCopy) -> bool {
    old.fate == Fate::Kept && old.replaced.as_ref().is_some_and(|it| !it.is_saved)
}

/// The one that its services name, or have named last. A restore may have read from another one,
/// which orchd is not meant to write to.
fn repository(state: &State, volume: &Volume) -> Option<String> {
    if volume.users.is_empty() {
        return Some(volume.backups.first.as_ref()?.repository.clone());
    }
    Some(backups::method(state, volume).repository).filter(|name| !name.is_empty())
}

/// Whether its node has reported that no task can write to the copy any more.
fn is_set_aside(state: &State, name: &str, old: &OldCopy) -> bool {
    let node = state
        .node(&old.place.node)
        .filter(|it| it.provides_volumes());
    let on_disk = node.and_then(|node| node.disk_volume(name)?.copy(&old.id));
    on_disk.is_some_and(|copy| copy.state == DiskState::Retired)
}

fn begin(
    tx: &mut Tx<'_>,
    name: &str,
    old: &OldCopy,
    stamp: &Stamp,
    repository: &str,
) -> Result<(), String> {
    let writer = tx.cluster().ok_or("there is no cluster")?.writer();
    let work = Work::Archive(Box::new(Archive {
        volume: name.to_owned(),
        copy: old.id.clone(),
        secret: backups::find_repository(tx, repository)?,
        stamp: Stamp {
            writer,
            ..stamp.clone()
        },
        time: old.since,
        spared_until: tx.now() + SPARED,
    }));
    let id = CopyId::from_random(tx.random());
    operations::begin(tx, id, work, BTreeSet::new(), (None, &old.place.node));
    Ok(())
}

/// Whether the copy is still the one that the upload began with.
fn is_wanted(state: &State, archive: &Archive) -> bool {
    let volume = state.volume(&archive.volume);
    let mut old_copies = volume.into_iter().flat_map(|it| &it.old_copies);
    old_copies.any(|old| old.id == archive.copy && old.since == archive.time && awaits_upload(old))
}

/// Ends an upload that has lost its copy or its node.
pub(super) fn advance(tx: &mut Tx<'_>, operation: &Operation, archive: &Archive) {
    if !is_wanted(tx, archive) || tx.node(&operation.worker).is_none_or(|it| it.is_lost()) {
        operations::withdraw(tx, operation);
    }
}

pub(super) fn report(
    tx: &mut Tx<'_>,
    operation: &Operation,
    archive: &Archive,
    event: OperationEvent,
) {
    let (name, now) = (&archive.volume, tx.now());
    match event {
        _ if !is_wanted(tx, archive) => {}
        OperationEvent::Failed(error) => {
            edit(tx, name, &archive.copy, |it| it.fail(Some(error), now));
        }
        OperationEvent::Saved { snapshots, .. } => {
            if let Some(snapshot) = snapshots.get(name) {
                edit(tx, name, &archive.copy, |it| {
                    (it.is_saved, it.error) = (true, None)
                });
                replaced::note_snapshot(tx, archive, snapshot);
            }
        }
        OperationEvent::Progress(_)
        | OperationEvent::Done(_)
        | OperationEvent::Reached(_)
        | OperationEvent::Surveyed(_)
        | OperationEvent::Verified { .. } => return,
    }
    operations::withdraw(tx, operation);
}

fn edit(tx: &mut Tx<'_>, name: &str, id: &CopyId, edit: impl FnOnce(&mut Replaced)) {
    change(tx, name, |_, volume| {
        let old = volume.old_copies.iter_mut().find(|old| old.id == *id);
        if let Some(replaced) = old.and_then(|old| old.replaced.as_deref_mut()) {
            edit(replaced);
        }
    });
}
