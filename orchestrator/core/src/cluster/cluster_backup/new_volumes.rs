//! Plans an extra backup when the cluster tracks a new volume. A state that lacks a volume also
//! lacks its services and its repository, so nothing would bring its data back.

use std::sync::Arc;
use std::time::Duration;

use super::record;
use crate::base::time::Timestamp;
use crate::objects::backup_schedule::ExtraBackup;
use crate::objects::{BackupSchedule, Task, Volume};
use crate::store::{State, Tx};

/// The least time between two extra backups.
const INTERVAL: Duration = Duration::from_hours(1);
/// A deployment is over when it has done nothing for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(15);
/// How many such periods a backup waits at most. A service may never come up.
const MAX_DELAYS: u32 = 20;

/// Plans a backup if a volume has got its first node or its first user since `before`.
pub(crate) fn note_new_volumes(tx: &mut Tx<'_>, before: &State) {
    let Some(known) = record(tx).filter(|known| known.extra.is_none()) else {
        return;
    };
    let is_used = |volume: &Arc<Volume>| volume.current.is_some() && !volume.users.is_empty();
    let has_new_volume = tx
        .changed_volumes(before)
        .any(|change| change.new.is_some_and(is_used) && !change.old.is_some_and(is_used));
    if has_new_volume {
        let (mut record, now) = (known.clone(), tx.now());
        let limit = record
            .last_extra_at
            .and_then(|last| last.awaited(INTERVAL, now));
        plan(&mut record, limit.unwrap_or(now).max(now + QUIET_PERIOD));
        tx.put(record);
    }
}

pub(super) fn plan(record: &mut BackupSchedule, due_at: Timestamp) {
    record.extra = Some(ExtraBackup { due_at, delays: 0 });
}

/// Lets the first extra backup with new settings begin without waiting for the interval.
pub(super) fn lift_limit(record: &mut BackupSchedule, now: Timestamp) {
    record.last_extra_at = None;
    if record.extra.is_some() {
        plan(record, now + QUIET_PERIOD);
    }
}

/// Delays the planned backup during a deployment. Returns whether it must begin now.
pub(super) fn advance(tx: &Tx<'_>, record: &mut BackupSchedule) -> bool {
    let (Some(extra), now) = (&mut record.extra, tx.now()) else {
        return false;
    };
    // The clock may have been set back.
    extra.due_at = extra.due_at.min(now + INTERVAL);
    if extra.due_at > now || record.attempt.is_some() || record.settings.is_none() {
        return false;
    }
    if extra.delays < MAX_DELAYS && is_deploying(tx, now) {
        (extra.due_at, extra.delays) = (now + QUIET_PERIOD, extra.delays + 1);
        return false;
    }
    record.last_extra_at = Some(now);
    true
}

/// `compose up` creates a service only when those that it depends on are healthy or complete.
fn is_deploying(state: &State, now: Timestamp) -> bool {
    let is_within = |time: Timestamp, span| time.awaited(span, now).is_some();
    let is_awaited = |task: &Arc<Task>| {
        let is_live = task.is_wanted() && !task.status.state.is_terminal();
        is_within(task.status.since, QUIET_PERIOD)
            || (is_live && (task.runs_once || !task.is_serving()))
    };
    state.services().any(|service| {
        let created_at = service.meta.created_at;
        is_within(created_at, QUIET_PERIOD)
            || (is_within(created_at, INTERVAL)
                && state.tasks_of(Some(&service.id)).any(is_awaited))
    })
}
