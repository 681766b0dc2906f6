//! Brings a changed task spec to the slots, a few at a time, and watches the new tasks.
//!
//! Everything is derived from the tasks and the service's update status, so nothing is lost when
//! the leader changes.

use std::sync::Arc;
use std::time::Duration;

use super::monitoring::{
    config, decisive_failure, first_failure, is_abandoned, is_made_by, is_rollback, monitor,
    rolling_since, stops_first,
};
use super::predicates::{is_drained, is_settled, is_up_to_date, lost_node, takes_tasks};
use super::sleep::version::delays_update;
use super::slots::{Slot, Slots};
use super::trial::pace;
use super::wish::{Request, Successor, Wish};
use crate::base::alarm::Alarm;
use crate::base::time::Timestamp;
use crate::networking::primary;
use crate::objects::service::{FailureAction, UpdateState, UpdateStatus};
use crate::objects::{Reason, Service, SlotId, Task, TaskSpec};
use crate::store::{Object, State, Tx};
use crate::tasks::schedule;
use crate::tasks::task_state::{DesiredState, TaskState};

pub(super) fn put(tx: &mut Tx<'_>, service: Service) -> Arc<Service> {
    let service = Arc::new(service);
    tx.put(Object::Service(Arc::clone(&service)));
    service
}

/// Gives a new placement to the tasks that differ in nothing else and whose nodes fit it, so that
/// they need not be replaced. Tasks without a node are replaced.
pub(super) fn keep_in_place(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots) {
    let wanted = &service.spec.task;
    let in_place = |state: &State, task: &Task| {
        if !task.is_wanted() || task.spec.placement == wanted.placement {
            return None;
        }
        let node = state.node(task.node.as_ref()?)?;
        let spec = TaskSpec {
            placement: wanted.placement.clone(),
            ..TaskSpec::clone(&task.spec)
        };
        let stays = spec.is_equivalent(wanted) && schedule::may_run_on(&wanted.placement, node);
        stays.then(|| Task {
            spec: Arc::new(spec),
            spec_version: service.spec_version,
            ..task.clone()
        })
    };
    for slot in slots.0.values_mut() {
        slot.change(tx, in_place);
    }
}

/// Stops the predecessor of a new task that fits nowhere because every node has the maximum number
/// of the service's tasks. The old task must stop first then, whatever the order is. Only one at a
/// time, so that the others continue.
pub(super) fn make_room(tx: &Tx<'_>, service: &Service, slots: &Slots) -> Option<(SlotId, Wish)> {
    let comes_up = |task: &Arc<Task>| task.node.is_some() && !is_settled(tx, task);
    if service.spec.task.placement.max_replicas == 0
        || slots.0.values().flat_map(Slot::wanted).any(comes_up)
    {
        return None;
    }
    let waits_for_place = schedule::waits_for_place(tx, &service.id);
    slots.0.iter().find_map(|(id, slot)| {
        let waiting = slot
            .wanted()
            .find(|task| task.status.state == TaskState::Pending)?;
        let old = slot.wanted().find(|task| task.is_serving())?;
        let request =
            Request::new(Reason::Update, Some(old)).stopping([old], DesiredState::Shutdown);
        waits_for_place(waiting, old.node.as_ref()?).then(|| (id.clone(), request.into()))
    })
}

/// The slots whose turn it is, as many as the service allows. Slots that an earlier update left
/// without a running task come first: otherwise they would be missing in addition to those that
/// this update stops.
pub(super) fn turns(
    tx: &mut Tx<'_>,
    service: &mut Arc<Service>,
    slots: &Slots,
    alarm: &mut Alarm,
) -> Vec<(SlotId, Wish)> {
    let dirty = concerned(tx, slots).filter(|(_, slot)| is_dirty(service, slot));
    let mut dirty = Vec::from_iter(dirty.map(|(id, _)| id.clone()));
    if dirty.is_empty() {
        return Vec::new();
    }
    let primary = primary::of(tx, service).and_then(|task| task.slot().cloned());
    let is_primary = |id: &SlotId| primary.as_ref() == Some(id);
    dirty.sort_by_cached_key(|id| match is_primary(id) {
        true => Turn::Primary,
        false => turn(tx, &slots.0[id]),
    });
    let Some(since) = begin(tx, service) else {
        return Vec::new();
    };
    let (config, pause) = (config(service), pace(tx, service, slots));
    let mut busy = concerned(tx, slots)
        .filter(|(_, slot)| is_busy(tx, since, service, slot, pause, alarm))
        .count();
    let mut free = match config.parallelism {
        0 => dirty.len(),
        parallelism => usize::try_from(parallelism)
            .unwrap_or(usize::MAX)
            .saturating_sub(busy),
    };
    let mut wishes = Vec::new();
    for id in dirty {
        if is_primary(&id) && busy > 0 {
            break;
        }
        let slot = &slots.0[&id];
        // A slot that has failed has had its turn, and is retried beside the others.
        let turns = usize::from(first_failure(service, slot).is_none());
        if let Some(left) = free.checked_sub(turns) {
            free = left;
            busy += turns;
            if !delays_update(tx, service, slot, since) {
                wishes.push((id, wish(tx, service, slot)));
            }
        }
    }
    wishes
}

/// Marks an update as begun, unless one is running, or is paused and waits for the user.
/// Returns when it began, if slots may be replaced.
fn begin(tx: &mut Tx<'_>, service: &mut Arc<Service>) -> Option<Timestamp> {
    use UpdateState as S;
    match service.update_status.as_ref().map(|s| s.state) {
        Some(S::Paused | S::RollbackPaused | S::Updating | S::RollbackStarted) => {}
        // A node has missed the update of a global service, and catches up. If that were a new
        // update, a failure on this one node would roll back all the others.
        Some(S::Completed | S::RollbackCompleted) if service.spec.replicas().is_none() => {
            return service.update_status.as_ref().map(|s| s.started_at);
        }
        None | Some(S::Completed | S::RollbackCompleted) => {
            Arc::make_mut(service).update_status = Some(UpdateStatus::updating(tx.now()));
            tx.put(Object::Service(Arc::clone(service)));
        }
    }
    rolling_since(service)
}

/// The slots that an update concerns: those where a new task could start.
pub(super) fn concerned<'a>(
    state: &State,
    slots: &'a Slots,
) -> impl Iterator<Item = (&'a SlotId, &'a Slot)> {
    slots.live().filter(|(id, _)| takes_tasks(state, id))
}

/// Whether a slot still has to be updated: nothing in it was made from the current task spec. A
/// rollback also revives slots whose restart policy had given up, but no task that has completed.
pub(super) fn is_dirty(service: &Service, slot: &Slot) -> bool {
    let current = slot.wanted().any(|t| is_up_to_date(service, t));
    let wanted = slot.wanted().next().is_some();
    let rollback = rolling_since(service).filter(|_| is_rollback(service));
    let is_final = |task: &Arc<Task>| {
        let has_completed = task.status.state == TaskState::Complete;
        is_up_to_date(service, task)
            && (has_completed || rollback.is_none_or(|since| task.meta.created_at >= since))
    };
    let finished = || slot.newest().is_some_and(is_final);
    !current && (wanted || !finished())
}

/// When a slot's turn in an update is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// One of its tasks does not run: replacing it stops nothing.
    First,
    /// All of its tasks run.
    Then,
    /// It has the primary, and waits until the others can take over, whatever the parallelism is.
    Primary,
    /// It waits for room, and no update is the reason, as on a node that is too small for a task of
    /// a global service. The new task may wait as well, and must not hold up the other slots.
    Last,
}

fn turn(state: &State, slot: &Slot) -> Turn {
    let serves = slot.wanted().next().is_some() && slot.wanted().all(|task| task.is_serving());
    match serves {
        true => Turn::Then,
        false if is_homeless(state, slot) => Turn::Last,
        false => Turn::First,
    }
}

/// Whether a slot's task has no place because the node of the last one that ran is lost or drained,
/// or because none ever ran.
fn is_homeless(state: &State, slot: &Slot) -> bool {
    let waits = slot.wanted().any(|t| t.status.state <= TaskState::Pending);
    let mut ran = slot.history().rev().filter(|t| t.running_since.is_some());
    let left = |task: &Arc<Task>| lost_node(state, task) || is_drained(state, task);
    waits && ran.next().is_none_or(left)
}

/// Whether a slot's new task does not run yet, also if an earlier update to the same spec made it,
/// or has run for less than the `pause`. A failure that the update
/// tolerates holds it up only for its delay.
fn is_busy(
    tx: &Tx<'_>,
    since: Timestamp,
    service: &Service,
    slot: &Slot,
    pause: Duration,
    alarm: &mut Alarm,
) -> bool {
    if let Some(failed) = first_failure(service, slot) {
        let end = failed.status.since.awaited(config(service).delay, tx.now());
        return end.inspect(|end| alarm.set(*end)).is_some();
    }
    let is_new = |task: &&Arc<Task>| {
        task.is_successor() && is_up_to_date(service, task) && !is_abandoned(task, slot)
    };
    let Some(task) = slot.wanted().find(is_new) else {
        return false;
    };
    let is_own = is_made_by(since, service, task);
    match task.running_since.filter(|_| is_up(task)) {
        None => is_own || !is_homeless(tx, slot),
        Some(start) => match start.awaited(pause, tx.now()) {
            Some(end) if is_own => {
                alarm.set(end);
                true
            }
            Some(_) | None => false,
        },
    }
}

fn is_up(task: &Task) -> bool {
    task.status.state == TaskState::Running && !task.is_unhealthy()
}

/// The old task runs until the new one is prepared or, with start-first, until the new one runs.
fn wish(tx: &Tx<'_>, service: &Service, slot: &Slot) -> Wish {
    if service.restarted_from.is_some() {
        // The new task is prepared with the old one's container.
        return Request::new(Reason::Update, slot.wanted().next().or(slot.newest()))
            .stopping(slot.wanted(), DesiredState::Shutdown)
            .with(Some(Successor::After(tx.now())))
            .into();
    }
    let stop_first = stops_first(service);
    // Of the tasks that do not serve, one is enough as a fallback. Otherwise they would pile up.
    let active = slot.wanted().filter(|task| task.is_active());
    let best = active.min_by_key(|task| (!task.is_serving(), task.spec_version));
    let is_best = |task: &Task| best.is_some_and(|best| best.id == task.id);
    let (staying, stopping): (Vec<_>, Vec<_>) = slot
        .wanted()
        .partition(|task| task.is_serving() || is_best(task));
    let is_retry = slot
        .newest()
        .is_some_and(|task| is_up_to_date(service, task));
    let time = match is_retry && !staying.is_empty() {
        true => slot.retry_at(tx.now()),
        false => tx.now(),
    };
    let successor = match stop_first {
        true => Successor::TakesOver(time, Reason::Update),
        false => Successor::After(time),
    };
    Request::new(Reason::Update, staying.first().copied().or(slot.newest()))
        .stopping(stopping, DesiredState::Shutdown)
        .with(Some(successor))
        .into()
}

/// Ends an update once every slot is updated and the time for which its new tasks are watched is
/// over.
pub(super) fn finish(tx: &mut Tx<'_>, service: Arc<Service>, slots: &Slots, alarm: &mut Alarm) {
    let Some(since) = rolling_since(&service) else {
        return;
    };
    let config = config(&service);
    let must_be_judged = config.failure_action != FailureAction::Continue;
    if must_be_judged && decisive_failure(&service, slots).is_some() {
        // A task was abandoned in this pass.
        return;
    }
    let watched = monitor(&config);
    let now = tx.now();
    for (_, slot) in concerned(tx, slots) {
        if is_dirty(&service, slot) {
            return;
        }
        for task in slot.wanted() {
            match task.running_since.filter(|_| is_up(task)) {
                _ if !is_made_by(since, &service, task) || is_abandoned(task, slot) => {}
                None => return,
                Some(start) => {
                    if let Some(end) = start.awaited(watched, now) {
                        return alarm.set(end);
                    }
                }
            }
        }
    }
    let rollback = is_rollback(&service);
    let mut service = Arc::unwrap_or_clone(service);
    if let Some(status) = &mut service.update_status {
        status.completed_at = Some(now);
        (status.state, status.message) = match rollback {
            true => (
                UpdateState::RollbackCompleted,
                "rollback completed".to_owned(),
            ),
            false => (UpdateState::Completed, "update completed".to_owned()),
        };
    }
    tx.put(service);
}
