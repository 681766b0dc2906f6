//! The schedule of the cluster's own backups: what admins ask for, and the restore of a snapshot.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::manager::{Successor, restore};
use crate::base::ids::{BackupId, NodeId};
use crate::cluster::cluster_backup::{self, separation};
use crate::control::ControlError;
use crate::objects::artifact::Digest;
use crate::objects::backup_schedule::{Attempt, BackupSettings, Purpose, SavedCluster};
use crate::objects::timetable::Timetable;
use crate::objects::{BackupSchedule, Meta, Repository};
use crate::store::{ObjectKey, Tx};
use crate::tasks::artifacts;

const MAX_FILE_BYTES: usize = 64 << 10;

/// A change of the cluster's backups. Each one cancels a backup in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupCommand {
    /// Takes a backup with these settings, and keeps them if that succeeds.
    Set(BackupSettings),
    /// Takes a backup now.
    Run,
    /// Removes the schedule. The snapshots stay.
    Remove,
}

/// Runs a command; returns the attempt that it has begun.
pub(crate) fn run(
    tx: &mut Tx<'_>,
    command: BackupCommand,
) -> Result<Option<BackupId>, ControlError> {
    super::rehearsal::forbid(tx, "backup schedule")?;
    let known = cluster_backup::record(tx).cloned();
    let known = known.filter(|record| record.settings.is_some() || record.attempt.is_some());
    let is_being_set = |record: &BackupSchedule| {
        let mut attempts = record.attempt.iter();
        attempts.any(|attempt| attempt.new_settings.is_some())
    };
    let (mut record, new_settings) = match (command, known) {
        (BackupCommand::Set(settings), known) => {
            check_settings(tx, &settings).map_err(ControlError::InvalidArgument)?;
            (known.map_or_else(|| new_record(tx), Ok)?, Some(settings))
        }
        (BackupCommand::Run | BackupCommand::Remove, None) => {
            return Err(ControlError::FailedPrecondition(
                "this swarm has no backup schedule: see \"orchctl swarm backup-schedule set\""
                    .to_owned(),
            ));
        }
        (BackupCommand::Run, Some(record)) if is_being_set(&record) => {
            return Err(ControlError::FailedPrecondition(
                "the first backup with new settings is in progress: wait for it".to_owned(),
            ));
        }
        (BackupCommand::Run, Some(record)) => (record, None),
        (BackupCommand::Remove, Some(record)) => {
            tx.remove(ObjectKey::BackupSchedule(record.id));
            return Ok(None);
        }
    };
    let attempt = Attempt {
        new_settings,
        ..cluster_backup::attempt(tx, Purpose::Command)
    };
    let id = attempt.id.clone();
    cluster_backup::begin(&mut record, attempt);
    tx.put(record);
    Ok(Some(id))
}

fn check_settings(tx: &Tx<'_>, settings: &BackupSettings) -> Result<(), String> {
    let schedule = &settings.schedule;
    Timetable::parse(schedule)
        .map_err(|expected| format!("invalid schedule {schedule:?}: expected {expected}"))?;
    if settings.repository.0.len() > MAX_FILE_BYTES {
        return Err("the repository's file is larger than 64 KiB: is it the right one?".to_owned());
    }
    let stored = cluster_backup::record(tx).and_then(|record| record.settings.as_ref());
    if stored.is_none_or(|stored| stored.repository != settings.repository) {
        Repository::check_unambiguous(&settings.repository.0)
            .map_err(|error| format!("the repository's file cannot be used: {error}"))?;
    }
    separation::check_repository(tx, &separation::parse(&settings.repository.0)?)
}

fn new_record(tx: &Tx<'_>) -> Result<BackupSchedule, ControlError> {
    let cluster = tx.cluster();
    let cluster = cluster.ok_or_else(|| ControlError::not_found("swarm", "default"))?;
    Ok(BackupSchedule {
        id: cluster.id.clone(),
        meta: Meta::default(),
        settings: None,
        series: tx.now(),
        next_at: None,
        attempt: None,
        outcome: None,
        last: None,
        error: None,
        extra: None,
        last_extra_at: None,
    })
}

/// The snapshot from which a state comes.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    /// The snapshot.
    pub saved: SavedCluster,
    /// The blobs that the restoring host has got from it.
    pub blobs: BTreeSet<Digest>,
}

/// Like [`restore`], for the state in a snapshot. The host holds the restored images and files from
/// its first assignment on.
pub fn restore_snapshot(
    tx: &mut Tx<'_>,
    host: Successor,
    origin: &Origin,
) -> Result<NodeId, ControlError> {
    // The state was read during the attempt that made the snapshot.
    if let Some(job) = cluster_backup::job(tx) {
        cluster_backup::finish(tx, &job.id, Ok(origin.saved.clone()));
    }
    let node = restore(tx, host)?;
    artifacts::record_restored(tx, &node, &origin.blobs);
    Ok(node)
}
