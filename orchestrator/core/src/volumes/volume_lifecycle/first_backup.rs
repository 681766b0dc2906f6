//! Checks a volume's new repository, and takes the first backup of a schedule.
//!
//! Otherwise a wrong password would show only at the first scheduled time, and a service that has
//! started without its backed-up data would never show at all.

use std::sync::Arc;
use std::time::Duration;

use super::backups::{self, Order};
use super::eligibility::last_backup;
use super::record::{Need, Waits, change, unreadable};
use super::{checks, history, operations, repositories};
use crate::base::ids::{CopyId, ServiceId};
use crate::base::time::Timestamp;
use crate::objects::backups::{FirstBackup, FirstStep, FoundSnapshot, Purpose};
use crate::objects::lineage::Origin;
use crate::objects::operation::{Check, Expectation, Goal, RestoreRequest};
use crate::objects::options::volumes::{BACKUP, Consistency};
use crate::objects::{Operation, Volume};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::{Group, unavailability};

/// A database without a health check counts as running before it can serve a hook's dump.
const HOOK_DELAY: Duration = Duration::from_secs(15);

/// Begins again when the repository, the schedule or the timeline is new.
pub(super) fn plan(tx: &mut Tx<'_>, name: &String) {
    let wanted = tx.volume(name).and_then(|volume| wanted(tx, volume));
    let known = tx
        .volume(name)
        .and_then(|volume| volume.backups.first.as_ref());
    if wanted.is_some() && wanted.as_ref() == known {
        return;
    }
    let is_outdated = |operation: &&Arc<Operation>| {
        let is_first = operation.purpose() == Some(Purpose::First);
        // One that creates a repository must end before the next may begin.
        is_first || (is_survey(operation) && !repositories::may_create(operation))
    };
    for operation in Vec::from_iter(tx.operations_of(name).filter(is_outdated).cloned()) {
        operations::withdraw(tx, &operation);
    }
    if wanted.is_some() && !is_being_surveyed(tx, name) {
        change(tx, name, |_, volume| volume.backups.first = wanted);
    }
}

fn is_survey(operation: &Operation) -> bool {
    matches!(operation.goal(), Some(Goal::Survey(_)))
}

fn is_being_surveyed(state: &State, name: &str) -> bool {
    state
        .operations_of(name)
        .any(|operation| is_survey(operation))
}

/// `None` if the volume gets no backups now.
fn wanted(state: &State, volume: &Volume) -> Option<FirstBackup> {
    let repository = backups::method(state, volume).repository;
    let is_off = state.is_rehearsal() || repository.is_empty();
    if is_off || backups::has_driver_options(state, volume) {
        return None;
    }
    let (timeline, known) = (volume.timeline()?.id.clone(), volume.backups.first.as_ref());
    let is_scheduled = backups::schedule(state, volume, BACKUP).is_some();
    let has_same_settings = known
        .is_some_and(|known| known.repository == repository && known.is_scheduled == is_scheduled);
    if has_same_settings && known?.timeline == timeline {
        return known.cloned();
    }
    let last = last_backup(volume).filter(|last| last.repository == repository);
    let is_done = last.is_some_and(|last| match known {
        // A restore has just read the repository.
        Some(_) => has_same_settings && last.timeline.as_ref() == Some(&timeline),
        // The schedule is from before the upgrade.
        None => volume.backups.plan.is_some(),
    });
    let was_new = match known {
        Some(known) => known.is_new_volume,
        None => volume.backups.last.is_none(),
    };
    Some(FirstBackup {
        repository,
        timeline,
        is_scheduled,
        is_new_volume: was_new && !volume.is_forgotten && volume.old_copies.is_empty(),
        is_saved: false,
        step: if is_done {
            FirstStep::Done
        } else {
            FirstStep::Check
        },
        failures: 0,
        failed_at: Timestamp::default(),
    })
}

/// The first backup that a volume is waiting for.
fn pending<'a>(state: &State, volume: &'a Volume) -> Option<&'a FirstBackup> {
    let first = volume.backups.first.as_ref()?;
    (first.step != FirstStep::Done && wanted(state, volume)? == *first).then_some(first)
}

/// Begins the next step when it is possible.
pub(super) fn follow(tx: &mut Tx<'_>, name: &String, waits: &mut Waits) {
    let Some(volume) = tx.volume(name).cloned() else {
        return;
    };
    let Some(first) = pending(tx, &volume) else {
        return;
    };
    let (now, delay) = (tx.now(), operations::retry_delay(first.failures));
    if first.failures > 0 && !waits.alarm.has_elapsed(first.failed_at, delay, now) {
        return;
    }
    let result = match first.step {
        FirstStep::Check => survey(tx, &volume, first, waits),
        FirstStep::Save => save(tx, &volume, waits),
        FirstStep::Done => Ok(()),
    };
    if let Err(error) = result {
        change(tx, name, |_, volume| fail(volume, &error, now));
    }
}

fn survey(
    tx: &mut Tx<'_>,
    volume: &Volume,
    first: &FirstBackup,
    waits: &mut Waits,
) -> Result<(), String> {
    let Some(owner) = volume.owner() else {
        return Ok(());
    };
    if unavailability(tx, volume).is_some() || is_being_surveyed(tx, &volume.name) {
        return Ok(());
    }
    if repositories::is_being_created(tx, &first.repository) {
        waits.needs.push(Need::Repository);
        return Ok(());
    }
    let request = RestoreRequest {
        name: volume.name.clone(),
        ..RestoreRequest::default()
    };
    let subject = backups::choice(tx, &request)?;
    let goal = Goal::Survey(if repositories::is_known(tx, &subject.secret) {
        Expectation::Exists
    } else if first.is_scheduled {
        Expectation::Create
    } else {
        Expectation::Optional
    });
    checks::begin(tx, Check { subject, goal }, owner);
    Ok(())
}

fn save(tx: &mut Tx<'_>, volume: &Volume, waits: &mut Waits) -> Result<(), String> {
    let mut method = backups::method(tx, volume);
    // It displaces no snapshot, because the user may be trying one after the other.
    method.keep.clear();
    // Only a backup lets a restore or its undo outlive the cluster, which is worth a stop.
    let is_replaced = volume.backups.last.is_some() && !volume.old_copies.is_empty();
    let is_restored = volume.timeline().is_some_and(|it| it.parent().is_some());
    let is_unsaved = is_restored || (is_replaced && last_backup(volume).is_none());
    if method.consistency == Consistency::Stop && !is_unsaved {
        change(tx, &volume.name, |_, volume| skip(volume));
        return Ok(());
    }
    let group = Group::of(tx, [&volume.name]);
    let mut checks = group.volumes().filter_map(|member| pending(tx, member));
    let awaits_check = checks.any(|first| first.step == FirstStep::Check && first.failures == 0);
    if awaits_check || !backups::is_settled(tx, &group) || unreadable(tx, volume).is_some() {
        return Ok(());
    }
    let mut tasks = Vec::from_iter(tx.tasks_mounting(&volume.name));
    tasks.retain(|task| task.is_wanted() && !task.status.state.is_terminal());
    let Some(starts) = Option::<Vec<_>>::from_iter(tasks.iter().map(|task| task.running_since))
    else {
        return Ok(());
    };
    if method.consistency == Consistency::Hook {
        let last_start = starts.into_iter().max();
        if !last_start.is_some_and(|start| waits.alarm.has_elapsed(start, HOOK_DELAY, tx.now())) {
            return Ok(());
        }
    }
    let names = backups::companions(tx, volume, |other| {
        let belongs = other.lease.is_some() || !other.users.is_disjoint(&volume.users);
        pending(tx, other).is_some_and(|first| first.step == FirstStep::Save)
            || (belongs && last_backup(other).is_some())
    });
    let order = Order {
        volume,
        names: &names,
        method,
        purpose: Purpose::First,
        project: None,
    };
    let id = CopyId::from_random(tx.random());
    backups::begin_backup(tx, id, order)
}

/// Records the result of a check. `earlier` is the best backup from before the volume's timeline.
pub(super) fn surveyed(state: &State, volume: &mut Volume, earlier: Option<FoundSnapshot>) {
    let Some(mut first) = pending(state, volume).cloned() else {
        return;
    };
    let cluster = state.cluster().map(|cluster| &cluster.id);
    let is_directory = backups::has_mount(state, volume, |mount| mount.files().is_some());
    let later = earlier
        .clone()
        .filter(|snapshot| is_outdated_by(state, volume, snapshot));
    let lacked = earlier.filter(|snapshot| match volume.timeline().map(|own| &own.origin) {
        Some(Origin::Empty) => true,
        // A project's directory begins with the project's files, and is tracked once it changes.
        Some(Origin::Existing) => {
            first.is_new_volume && (is_directory || snapshot.cluster.as_ref() == cluster)
        }
        Some(Origin::Restored { .. }) | None => false,
    });
    let is_removed = |snapshot: &FoundSnapshot| {
        first.is_new_volume && history::was_removed(state, &volume.name, snapshot)
    };
    let lacked = lacked.filter(|snapshot| !is_removed(snapshot));
    // A backup of the empty volume would become the one that a restore takes.
    let would_hide_backup = later.is_some() || (lacked.is_some() && last_backup(volume).is_none());
    if std::mem::take(&mut first.is_new_volume) {
        volume.backups.passed_over = lacked;
    }
    volume.backups.passed_over = later.or(volume.backups.passed_over.take());
    first.step = match first.is_scheduled && !first.is_saved && !would_hide_backup {
        true => FirstStep::Save,
        false => FirstStep::Done,
    };
    first.failures = 0;
    if first.is_scheduled {
        volume.backups.error = None;
    }
    volume.backups.first = Some(first);
}

/// Whether a restored cluster has found a volume's copy on a disk, although its predecessor went on
/// saving another timeline. A rehearsal without the flag leaves such copies.
fn is_outdated_by(state: &State, volume: &Volume, snapshot: &FoundSnapshot) -> bool {
    let Some((cluster, timeline)) = state.cluster().zip(volume.timeline()) else {
        return false;
    };
    let writer = cluster.writer();
    let mut positions = snapshot.position.iter();
    positions.any(|position| writer.generation_of(&position.writer).is_some())
        && writer
            .forks
            .last()
            .is_some_and(|fork| timeline.began_at < fork.at)
        && timeline.began_at < snapshot.time
        && volume.backups.anchor.is_none()
}

/// Counts a failed attempt of the current step.
pub(super) fn fail(volume: &mut Volume, error: &str, now: Timestamp) {
    if let Some(first) = &mut volume.backups.first {
        (first.failures, first.failed_at) = (first.failures.saturating_add(1), now);
        if first.is_scheduled {
            volume.backups.error = Some(error.to_owned());
        }
    }
}

/// Leaves the first backup to the schedule.
pub(super) fn skip(volume: &mut Volume) {
    if let Some(first) = &mut volume.backups.first
        && first.step == FirstStep::Save
    {
        first.step = FirstStep::Done;
    }
}

/// Names the backup that a volume's tasks have started without, and the ways out.
pub fn describe_passed_over(state: &State, volume: &Volume) -> Option<String> {
    let FoundSnapshot { id, time, .. } = volume.backups.passed_over.as_ref()?;
    let service = volume
        .users
        .iter()
        .find_map(|user| state.service(&user.service))?;
    Some(format!(
        "its repository has other data, from {}: bring that back with \"orchctl volume restore \
         --snapshot {id:.8} {}\", or continue without it with \"orchctl volume \
         accept {}\"",
        time.to_utc_text(),
        volume.name,
        service.spec.name
    ))
}

/// Lets a service, or one of its slots, continue without the backups that it has passed over.
/// Returns whether there were any.
pub(crate) fn accept_without_backup(tx: &mut Tx<'_>, id: &ServiceId, slot: Option<u64>) -> bool {
    let mut volumes = Vec::from_iter(tx.volumes_of(id).cloned());
    volumes.retain(|volume| {
        let mut users = volume.users.iter().filter(|user| user.service == *id);
        volume.backups.passed_over.is_some()
            && users.any(|user| slot.is_none() || user.slot.is_none() || user.slot == slot)
    });
    for volume in &volumes {
        change(tx, &volume.name, |_, volume| {
            volume.backups.passed_over = None;
            if let Some(first) = &mut volume.backups.first
                && first.is_scheduled
                && !first.is_saved
            {
                first.step = FirstStep::Save;
            }
        });
    }
    !volumes.is_empty()
}
