//! Keeps in a volume's record what its backups and restores have done.

use std::time::Duration;

use super::record::change;
use super::{backups, repositories};
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::backups::{
    Anchor, FirstStep, FoundSnapshot, ProjectStamp, Purpose, Snapshot, Stamp,
};
use crate::objects::lineage::Origin;
use crate::objects::operation::{Fetched, OperationKind, RestoreRequest, SnapshotChoice, Work};
use crate::objects::writer::{Beginning, Position, RemovedVolume};
use crate::objects::{Cluster, Operation, Volume};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::Group;

/// If a removal is forgotten, its volume's backups are only offered once more.
const MAX_REMOVED_VOLUMES: usize = 256;

/// The present point in the cluster's history.
fn position(state: &State) -> Option<Position> {
    let writer = state.cluster()?.writer();
    Some(Position {
        writer: writer.id().clone(),
        sequence: state.version() + 1,
    })
}

/// For the record of a volume that is made now.
pub(super) fn beginning(state: &State, name: &str) -> Option<Beginning> {
    let mut removed = state.cluster()?.removed_volumes.iter();
    let namesake = removed.find(|removed| removed.name == name);
    Some(Beginning {
        position: position(state)?,
        removed_by: namesake.map(|removed| removed.writer.clone()),
    })
}

/// The stamp of a backup that begins now.
pub(super) fn stamp(
    state: &State,
    purpose: Purpose,
    project: Option<ProjectStamp>,
) -> Option<Stamp> {
    Some(Stamp {
        writer: state.cluster()?.writer(),
        sequence: position(state)?.sequence,
        purpose,
        project: project.map(Box::new),
    })
}

/// An automatic recovery restores the recorded snapshot, and must not depend on the repository of
/// a one-off backup.
fn may_record(state: &State, volume: &Volume, repository: &str) -> bool {
    let usual = repositories::default_repository(state, volume);
    volume.lease.is_none() || usual.is_none_or(|usual| usual == repository)
}

/// Records the snapshot that a backup has made.
pub(super) fn saved(
    state: &State,
    volume: &mut Volume,
    operation: &Operation,
    snapshot: &str,
    pause: Option<Duration>,
) {
    let Work::Backup(backup) = &operation.work else {
        return;
    };
    let repository = &backup.method.repository;
    if !may_record(state, volume, repository) {
        return;
    }
    let method = backups::method(state, volume);
    let timeline = volume.timeline().map(|timeline| timeline.id.clone());
    let record = &mut volume.backups;
    (record.error, record.pause) = (None, pause);
    record.last = Some(Snapshot {
        id: snapshot.to_owned(),
        repository: repository.clone(),
        taken_at: operation.meta.created_at,
        timeline,
    });
    if method.keep.is_empty() && operation.purpose() != Some(Purpose::Scheduled) {
        record.retention_error = None;
    }
    if method.repository != *repository {
        return;
    }
    record.keep = method.keep;
    let stamp = backup.stamp.as_ref().filter(|stamp| stamp.sequence > 0);
    record.anchor = stamp.map(|stamp| Anchor {
        snapshot: snapshot.to_owned(),
        position: Position {
            writer: backup.writer.clone(),
            sequence: stamp.sequence,
        },
        is_restore: false,
    });
    if let Some(first) = &mut record.first {
        (first.failures, first.is_saved) = (0, true);
        if first.step == FirstStep::Save {
            first.step = FirstStep::Done;
        }
    }
}

/// Records the snapshot that a volume's new copy was made from.
pub(super) fn restored(
    state: &State,
    volume: &mut Volume,
    choice: &SnapshotChoice,
    fetched: Option<&Fetched>,
    now: Timestamp,
) {
    if choice.volume != volume.name {
        return;
    }
    let id = fetched
        .map(|fetched| fetched.snapshot.id.clone())
        .or(choice.id.clone());
    // A cluster that takes its predecessor's newest snapshot has made no choice to remember.
    let is_inherited_default = fetched.is_some_and(|fetched| {
        let writer = fetched
            .snapshot
            .position
            .as_ref()
            .map(|position| &position.writer);
        let mut forks = choice
            .writer
            .iter()
            .flat_map(|own| own.line().rev().skip(1));
        fetched.is_default && forks.any(|predecessor| Some(predecessor) == writer)
    });
    volume.backups.anchor = match is_inherited_default {
        true => choice.anchor.clone(),
        false => id.zip(position(state)).map(|(snapshot, position)| Anchor {
            snapshot,
            position,
            is_restore: true,
        }),
    };
    // Only a new backup lets a user's choice of an older snapshot outlive the cluster's state.
    let timeline = volume.timeline().map(|timeline| timeline.id.clone());
    if let Some((first, timeline)) = volume.backups.first.as_mut().zip(timeline)
        && fetched.is_some_and(|fetched| !fetched.is_default)
    {
        (first.timeline, first.step, first.failures) = (timeline, FirstStep::Save, 0);
        (first.is_saved, first.is_new_volume) = (false, false);
    }
    let Some((Fetched { snapshot, .. }, secret)) = fetched.zip(state.file(&choice.secret)) else {
        return;
    };
    let is_known = (volume.backups.last.iter()).any(|last| snapshot.id.starts_with(&last.id));
    if may_record(state, volume, &secret.spec.name) {
        let taken_at = match &volume.backups.last {
            Some(last) if is_known => last.taken_at,
            Some(_) | None => snapshot.time.min(now),
        };
        volume.backups.last = Some(Snapshot {
            id: snapshot.id.clone(),
            repository: secret.spec.name.clone(),
            taken_at,
            timeline: volume.timeline().map(|timeline| timeline.id.clone()),
        });
    }
}

/// When a volume was restored, if it has not been saved since.
pub(super) fn restored_at(volume: &Volume) -> Option<Timestamp> {
    let (timeline, last) = (volume.timeline()?, volume.backups.last.as_ref()?);
    let Origin::Restored { snapshot: Some(id) } = &timeline.origin else {
        return None;
    };
    last.id.starts_with(id).then_some(timeline.began_at)
}

/// Keeps retention from the snapshots that a request names.
pub(super) fn pin(tx: &mut Tx<'_>, request: &RestoreRequest) {
    if planted::is(Fault::ExpireNamedSnapshot) {
        return;
    }
    let lead = request.snapshot.iter().map(|id| (&request.name, id));
    for (name, id) in lead.chain(&request.companions) {
        change(tx, name, |_, volume| {
            volume.backups.requested = Some(id.to_ascii_lowercase());
        });
    }
}

/// Ends the pins of a restore that has succeeded.
pub(super) fn unpin(tx: &mut Tx<'_>, operation: &Operation) {
    for choice in operation.choices() {
        let id = choice.id.as_deref().unwrap_or_default();
        change(tx, &choice.volume, |_, volume| {
            volume
                .backups
                .requested
                .take_if(|pinned| pinned.eq_ignore_ascii_case(id));
        });
    }
}

/// Tells a volume's node whether its retention must wait.
pub(super) fn follow_readers(tx: &mut Tx<'_>, name: &String) {
    change(tx, name, |state, volume| {
        let mut choices = state
            .operations_of(name)
            .flat_map(|operation| operation.choices());
        // A queued restore may take other volumes of its group along.
        let is_queued = || {
            let group = Group::of(state, [name]);
            let mut queued = group.volumes().flat_map(|member| &member.queue);
            queued.any(|queued| queued.request.kind() == OperationKind::Restore)
        };
        volume.backups.is_being_read = volume.backups.last.is_some()
            && !planted::is(Fault::ExpireNamedSnapshot)
            && (choices.any(|choice| choice.volume == *name) || is_queued());
    });
}

/// Call this before a user removes a volume's record. See [`was_removed`].
pub(super) fn note_removal(tx: &mut Tx<'_>, name: &String) {
    let Some((volume, cluster)) = tx.volume(name).zip(tx.cluster()) else {
        return;
    };
    let (backups, writer) = (&volume.backups, cluster.writer().id().clone());
    if backups.first.is_none() && backups.last.is_none() {
        return;
    }
    let mut cluster = Cluster::clone(cluster);
    let removed = &mut cluster.removed_volumes;
    removed.retain(|known| known.name != *name);
    removed.push(RemovedVolume {
        name: name.clone(),
        writer,
    });
    if removed.len() > MAX_REMOVED_VOLUMES {
        removed.remove(0);
    }
    tx.put(cluster);
}

/// Whether a user has given up the volume whose best snapshot this is, given that no record has its
/// data. A volume has a record during its backup, and only a user ends that record. So a state that
/// includes the backup needs no entry for the removal.
pub(super) fn was_removed(state: &State, name: &str, snapshot: &FoundSnapshot) -> bool {
    let Some(cluster) = state.cluster() else {
        return false;
    };
    let (writer, position) = (cluster.writer(), snapshot.position.as_ref());
    let generation = position.and_then(|position| writer.generation_of(&position.writer));
    position.is_some_and(|position| writer.remembers(position, snapshot.time))
        || cluster.removed_volumes.iter().any(|removed| {
            removed.name == name && generation < writer.generation_of(&removed.writer)
        })
}
