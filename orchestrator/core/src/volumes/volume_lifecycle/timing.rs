//! Begins the backups that are due, and says when one is late.

use std::collections::BTreeMap;
use std::time::Duration;

use super::backups::{self, Order, schedule};
use super::record::{Need, Waits, change, unreadable};
use super::repositories::is_being_created;
use super::{checkpoints, history};
use crate::base::ids::CopyId;
use crate::base::time::Timestamp;
use crate::objects::Volume;
use crate::objects::backups::Purpose;
use crate::objects::options::volumes::BACKUP;
use crate::objects::timetable::Timetable;
use crate::objects::volume::BackupPlan;
use crate::store::{State, Tx};
use crate::volumes::volume_binding::Group;

/// A backup is late this long after its time, or at the next time if that is earlier.
const MAX_DELAY: Duration = Duration::from_secs(6 * 3600);
/// The share of the time that backups may freeze a task for without a warning.
const MAX_PAUSE_PERCENT: u32 = 2;

fn next_time(state: &State, timetable: &Timetable, after: Timestamp) -> Option<Timestamp> {
    timetable.after(after, &state.cluster()?.spec.options().cron_zone)
}

/// The time from which the last successful backup of a volume with a schedule is too old.
pub fn backup_deadline(state: &State, volume: &Volume) -> Option<Timestamp> {
    let (_, timetable) = schedule(state, volume, BACKUP)?;
    let last = volume.backups.last.as_ref().map(|last| last.taken_at);
    let scheduled_at = volume.backups.plan.as_ref()?.since;
    let since = match history::restored_at(volume) {
        Some(restored_at) => restored_at.max(scheduled_at),
        None => last.unwrap_or(scheduled_at),
    };
    let due = next_time(state, &timetable, since)?;
    let next = next_time(state, &timetable, due);
    Some(next.map_or(due + MAX_DELAY, |next| next.min(due + MAX_DELAY)))
}

/// Says so if scheduled backups freeze a volume's tasks for too much of the time.
pub fn pause_warning(state: &State, volume: &Volume) -> Option<String> {
    let pause = volume.backups.pause?;
    let (_, timetable) = schedule(state, volume, BACKUP)?;
    let next = volume.backups.plan.as_ref()?.next_at;
    let interval = next_time(state, &timetable, next)?.since(next);
    (pause > interval / 100 * MAX_PAUSE_PERCENT).then(|| {
        format!(
            "its last backup paused its tasks for {:.1}s, over {MAX_PAUSE_PERCENT}% of the \
             interval: back up less often, or use a file system with reflinks, such as XFS",
            pause.as_secs_f64()
        )
    })
}

/// Begins a backup that is due. One that was missed, as while the node was down, is made up once.
pub(super) fn follow_schedule(tx: &mut Tx<'_>, name: &String, waits: &mut Waits) {
    let now = tx.now();
    change(tx, name, |state, volume| {
        volume.backups.plan = plan(state, volume, BACKUP, volume.backups.plan.as_ref(), now);
    });
    let Some(volume) = tx.volume(name).cloned() else {
        return;
    };
    if is_due(&volume, now)
        && unreadable(tx, &volume).is_none()
        && backups::is_settled(tx, &Group::of(tx, [name]))
    {
        let results = begin(tx, &volume);
        if !results.contains_key(name) {
            waits.needs.push(Need::Repository);
        }
        for (name, result) in results {
            change(tx, &name, |state, volume| {
                volume.backups.error = result.err().or(volume.backups.error.take());
                let next =
                    schedule(state, volume, BACKUP).and_then(|(_, of)| next_time(state, &of, now));
                volume.backups.plan = (volume.backups.plan.take().zip(next))
                    .map(|(plan, next_at)| BackupPlan { next_at, ..plan });
            });
        }
    }
    let planned = tx.volume(name).and_then(|of| of.backups.plan.as_ref());
    if let Some(plan) = planned.filter(|plan| plan.next_at > now) {
        waits.alarm.set(plan.next_at);
    }
}

fn is_due(volume: &Volume, now: Timestamp) -> bool {
    volume.backups.plan.iter().any(|plan| plan.next_at <= now)
}

/// Returns the operation of each volume that is saved with this one, or why it has none. Returns
/// nothing while it has to wait.
fn begin(tx: &mut Tx<'_>, volume: &Volume) -> BTreeMap<String, Result<CopyId, String>> {
    let (method, now) = (backups::method(tx, volume), tx.now());
    if is_being_created(tx, &method.repository) {
        return BTreeMap::new();
    }
    if let Some(stack) = backups::project_of(tx, volume).cloned() {
        let names = checkpoints::scheduled_with(tx, &stack, volume, |it| is_due(it, now));
        return match names.filter(|names| checkpoints::has_room(tx, names)) {
            Some(names) => checkpoints::begin_scheduled(tx, &stack, &names),
            None => BTreeMap::new(),
        };
    }
    // An automatic recovery needs backups of one instant.
    let together = backups::companions(tx, volume, |it| is_due(it, now) || it.lease.is_some());
    let id = CopyId::from_random(tx.random());
    let order = Order {
        volume,
        names: &together,
        method,
        purpose: Purpose::Scheduled,
        project: None,
    };
    let result = backups::begin_backup(tx, id.clone(), order).map(|()| id);
    together
        .into_iter()
        .map(|name| (name, result.clone()))
        .collect()
}

/// A planned time also moves forward if it is from before the clock was set back.
pub(super) fn plan(
    state: &State,
    volume: &Volume,
    label: &str,
    known: Option<&BackupPlan>,
    now: Timestamp,
) -> Option<BackupPlan> {
    schedule(state, volume, label).and_then(|(text, timetable)| {
        let next = next_time(state, &timetable, now)?;
        let kept = known.filter(|plan| plan.schedule == *text);
        Some(BackupPlan {
            schedule: text.clone(),
            since: known.map_or(now, |plan| plan.since),
            next_at: kept.map_or(next, |plan| plan.next_at.min(next)),
        })
    })
}
