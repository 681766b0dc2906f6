//! Decides when the cluster's state is backed up, and what follows from each attempt.
//!
//! The state names the attempt that the leader has to make, so a new leader repeats an unfinished
//! one, and no other manager writes to the repository.

mod new_volumes;
pub mod separation;
pub mod snapshots;
#[cfg(test)]
mod tests;

pub(crate) use new_volumes::note_new_volumes;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::ids::BackupId;
use crate::base::time::Timestamp;
use crate::objects::artifact::Digest;
use crate::objects::backup_schedule::{Attempt, BackupSettings, Outcome, Purpose, SavedCluster};
use crate::objects::timetable::Timetable;
use crate::objects::{BackupSchedule, Repository};
use crate::store::{State, Tx};
use crate::tasks::artifacts;

/// A backup is late this long after its time, or at the next time if that is earlier.
const MAX_DELAY: Duration = Duration::from_secs(6 * 3600);
/// A failed backup is repeated after this time, unless the next one is earlier.
const RETRY_DELAY: Duration = Duration::from_secs(600);

/// Revocations within this time share a backup.
const REVOCATION_DELAY: Duration = Duration::from_secs(5);

/// What the leader has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// The attempt.
    pub id: BackupId,
    /// Its settings.
    pub settings: BackupSettings,
    /// See [`BackupSchedule::series`].
    pub series: Timestamp,
    /// Why it is taken.
    pub purpose: Purpose,
    /// Whether the cluster has never saved to this repository. Only then may it be created.
    pub is_new_repository: bool,
}

/// The cluster's record, even if no settings have taken effect.
pub fn record(state: &State) -> Option<&BackupSchedule> {
    state.backup_schedules().next().map(AsRef::as_ref)
}

/// The backup that is in progress.
pub fn job(state: &State) -> Option<Job> {
    let record = record(state)?;
    let attempt = record.attempt.as_ref()?;
    let settings = attempt.new_settings.as_ref().or(record.settings.as_ref())?;
    let place = |settings: &BackupSettings| {
        let repository = Repository::parse(&settings.repository.0).ok()?;
        Some(separation::place(&repository))
    };
    Some(Job {
        id: attempt.id.clone(),
        settings: settings.clone(),
        series: record.series,
        purpose: attempt.purpose,
        is_new_repository: record.settings.as_ref().and_then(place) != place(settings),
    })
}

fn next_time(state: &State, record: &BackupSchedule, after: Timestamp) -> Option<Timestamp> {
    let timetable = Timetable::parse(&record.settings.as_ref()?.schedule).ok()?;
    timetable.after(after, &state.cluster()?.spec.options().cron_zone)
}

/// The time from which the last successful backup is too old.
pub fn deadline(state: &State) -> Option<Timestamp> {
    let record = record(state)?;
    let since = record.last.as_ref()?.taken_at.max(record.series);
    let due = next_time(state, record, since)?;
    let next = next_time(state, record, due);
    Some(next.map_or(due + MAX_DELAY, |next| next.min(due + MAX_DELAY)))
}

/// What is wrong with the backups, in words for every user: they quote no error.
pub fn problem(state: &State, now: Timestamp) -> Option<&'static str> {
    let record = record(state)?;
    let last = record.last.as_ref()?;
    if deadline(state).is_some_and(|deadline| deadline < now) {
        Some("the last successful backup is too old")
    } else if record.error.is_some() {
        Some("the last attempt has failed")
    } else if !last.missing.is_empty() {
        Some("the last backup lacks images or files")
    } else if last.retention_error.is_some() {
        Some("old snapshots could not be removed")
    } else {
        None
    }
}

/// Begins a backup that is due; times that were missed are made up once. Returns when the next one
/// is due.
pub(crate) fn follow_schedule(tx: &mut Tx<'_>) -> Option<Timestamp> {
    let (old, now) = (record(tx)?.clone(), tx.now());
    let mut record = old.clone();
    let next = next_time(tx, &record, now);
    // The planned time also moves forward if it is from before the clock was set back.
    record.next_at = record.next_at.into_iter().chain(next).min();
    if record.attempt.is_none() && record.next_at.is_some_and(|at| at <= now) {
        begin(&mut record, attempt(tx, Purpose::Schedule));
        record.next_at = next;
    }
    if new_volumes::advance(tx, &mut record) {
        begin(&mut record, attempt(tx, Purpose::NewVolume));
    }
    let times = [record.next_at, record.extra.map(|extra| extra.due_at)];
    let wake_at = times.into_iter().flatten().filter(|at| *at > now).min();
    if record != old {
        tx.put(record);
    }
    wake_at
}

/// Brings the next backup forward after a change that a restore must not undo: access was revoked,
/// or a network was encrypted.
pub(crate) fn save_soon(tx: &mut Tx<'_>) {
    let soon = tx.now() + REVOCATION_DELAY;
    let later = record(tx).filter(|known| known.next_at.is_none_or(|at| at > soon));
    if let Some(known) = later.filter(|known| known.settings.is_some()).cloned() {
        tx.put(BackupSchedule {
            next_at: Some(soon),
            ..known
        });
    }
}

/// An attempt that begins now.
pub(crate) fn attempt(tx: &mut Tx<'_>, purpose: Purpose) -> Attempt {
    Attempt {
        id: BackupId::from_random(tx.random()),
        began_at: tx.now(),
        new_settings: None,
        purpose,
    }
}

/// Replaces the attempt in progress. New settings may fail, so what was due stays due with them.
pub(crate) fn begin(record: &mut BackupSchedule, attempt: Attempt) {
    let canceled = record.attempt.take();
    match canceled.filter(|canceled| canceled.new_settings.is_none()) {
        Some(canceled) if canceled.purpose == Purpose::NewVolume => {
            new_volumes::plan(record, canceled.began_at);
        }
        Some(canceled) => record.next_at = Some(canceled.began_at),
        None => {}
    }
    if attempt.new_settings.is_none() {
        record.extra = None;
    }
    record.attempt = Some(attempt);
}

/// Records the end of an attempt, unless another one has replaced it.
pub fn finish(tx: &mut Tx<'_>, id: &BackupId, result: Result<SavedCluster, String>) {
    let Some(mut record) = record(tx).cloned() else {
        return;
    };
    let Some(attempt) = record.attempt.take_if(|attempt| attempt.id == *id) else {
        return;
    };
    record.outcome = Some(Outcome {
        id: attempt.id,
        error: result.as_ref().err().cloned(),
    });
    match (result, attempt.new_settings) {
        // The scheduled time stays.
        (Ok(saved), _) if attempt.purpose == Purpose::NewVolume => {
            (record.last, record.error) = (Some(saved), None);
        }
        (Err(error), _) if attempt.purpose == Purpose::NewVolume => {
            new_volumes::plan(&mut record, tx.now() + RETRY_DELAY);
            record.error = Some(error);
        }
        (Ok(saved), new_settings) => {
            if new_settings.is_some() {
                new_volumes::lift_limit(&mut record, tx.now());
            }
            let taken_at = saved.taken_at;
            (record.last, record.error) = (Some(saved), None);
            record.settings = new_settings.or(record.settings);
            // This backup may lack a revocation during it.
            let pending = record
                .next_at
                .filter(|at| *at > attempt.began_at && *at <= tx.now() + REVOCATION_DELAY);
            record.next_at = next_time(tx, &record, taken_at)
                .into_iter()
                .chain(pending)
                .min();
        }
        (Err(error), None) => {
            let retry_at = tx.now() + RETRY_DELAY;
            record.next_at = Some(record.next_at.map_or(retry_at, |next| next.min(retry_at)));
            record.error = Some(error);
        }
        // The old settings stay, and nothing is wrong with them.
        (Err(_), Some(_)) => {}
    }
    tx.put(record);
}

/// For a cluster that has gone back to an earlier state. Its retention must spare the snapshots of
/// later states, and those of the original cluster if that still runs.
pub(crate) fn begin_series(tx: &mut Tx<'_>) {
    if let Some(record) = record(tx).cloned() {
        tx.put(BackupSchedule {
            series: tx.now(),
            next_at: next_time(tx, &record, tx.now()),
            attempt: None,
            extra: None,
            ..record
        });
    }
}

/// The images and files that have a name or a user, and of which a blob is not `present`.
pub fn missing(state: &State, present: &BTreeSet<Digest>) -> BTreeSet<String> {
    let lacking = state.artifacts().filter(|artifact| {
        let mut blobs = artifact.blobs.iter();
        blobs.any(|blob| !present.contains(&blob.digest))
    });
    let lacking = Vec::from_iter(lacking);
    let unused = artifacts::unused(state, lacking.iter().map(|artifact| artifact.id).collect());
    let described = lacking.into_iter().filter_map(|artifact| {
        match (artifact.names.first(), &artifact.platform) {
            (Some(name), _) => Some(format!("image {name}")),
            (None, _) if unused.contains(&artifact.id) => None,
            (None, Some(_)) => Some(format!("image {}", artifact.id)),
            (None, None) => Some(format!("files {}", artifact.id)),
        }
    });
    described.collect()
}
