//! Scheduled jobs: begins a run at each time of the schedule.
//!
//! A run is that of an ordinary job ([`jobs`]). Unlike there, an update begins none, and the ended
//! tasks of earlier runs stay as the history of their slots.

use std::sync::Arc;
use std::time::Duration;

use super::predicates::{is_drained, lost_node, node_of};
use super::slots::{Slot, Slots};
use super::{failover, jobs};
use crate::base::alarm::{Alarm, Clockwork};
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::cluster::outage;
use crate::objects::options::cron::Overlap;
use crate::objects::schedule::{Schedule, asks_for_runs};
use crate::objects::service::ServiceMode;
use crate::objects::timetable::Zone;
use crate::objects::{Hindrance, JobRun, LeftOut, Runs, Service, ServiceSpec, SlotId, Task};
use crate::store::{Object, State, Tx};
use crate::tasks::task_state::{DesiredState, TaskState};

/// If the clock goes back by more than this, it was wrong, and the schedule holds from the new time
/// on. After a smaller step, no time is handled twice. Vixie's cron has the same limit.
const CORRECTION: Duration = Duration::from_secs(3 * 3600);

/// The schedule on which orchd runs a service. `None` also while the add-on does that.
pub fn schedule_of(state: &State, spec: &ServiceSpec) -> Option<Schedule> {
    let schedule = Schedule::of(spec).ok()??;
    let is_left = schedule.timing.is_of_add_on && state.cron_add_on().is_some();
    (!is_left).then_some(schedule)
}

fn zone(state: &State) -> Zone {
    let options = state.cluster().map(|cluster| cluster.spec.options());
    options
        .map(|options| options.cron_zone.clone())
        .unwrap_or_default()
}

/// When a service runs next, if orchd runs it on a schedule.
pub fn next_run(state: &State, service: &Service, now: Timestamp) -> Option<Timestamp> {
    if state.is_stopped_for_rehearsal(&service.id) {
        return None;
    }
    let handled = service.runs.as_ref()?.handled;
    schedule_of(state, &service.spec)?
        .timing
        .after(handled.max(now), &zone(state))
}

/// Whether a task of the service works, or is about to. Tasks that wait for a host, or were given
/// up with theirs, do not count: they would keep all later runs from beginning.
pub(crate) fn still_works(state: &State, service: &Service) -> bool {
    state.tasks_of(Some(&service.id)).any(|task| {
        let is_placed = task.status.state >= TaskState::Assigned;
        let node = node_of(state, task).filter(|_| !task.is_given_up);
        is_placed && !task.status.state.is_terminal() && node.is_some()
    })
}

/// Lets a service run on its schedule from `now` on. A job finishes the run that it has.
pub(crate) fn adopt(state: &State, service: &mut Service, now: Timestamp) {
    let mut tasks = state.tasks_of(Some(&service.id));
    let has_run = service.job.is_some() && tasks.any(|task| task.is_wanted() && !task.is_done());
    let current = has_run.then_some(service.spec_version);
    service.runs.get_or_insert(Runs {
        current,
        ..Runs::from(now)
    });
    service.update_status = None;
}

/// Lets the schedules hold from now on, because the swarm has got another time zone: the times that
/// have passed in that zone were never due.
pub(crate) fn change_zone(tx: &mut Tx<'_>) {
    let scheduled = tx.services().filter(|service| service.runs.is_some());
    for mut service in scheduled.map(|s| Service::clone(s)).collect::<Vec<_>>() {
        if let Some(runs) = &mut service.runs {
            runs.handled = runs.handled.max(tx.now());
        }
        tx.put(service);
    }
}

/// Begins another run. Its tasks follow by reconciliation, and those of earlier runs are stopped.
pub(crate) fn begin(service: &mut Service, now: Timestamp) {
    service.spec_version += 1;
    service.job = Some(JobRun::begin(now));
    if let Some(runs) = &mut service.runs {
        runs.current = Some(service.spec_version);
        runs.left_out = None;
    }
}

/// Takes a scheduled job one step further.
pub(super) fn run(
    tx: &mut Tx<'_>,
    (known, schedule): (Arc<Service>, &Schedule),
    mut slots: Slots,
    (clockwork, alarm): (Clockwork, &mut Alarm),
) {
    let mut service = Arc::clone(&known);
    if service.runs.is_none() {
        adopt(tx, Arc::make_mut(&mut service), tx.now());
    }
    failover::give_up(tx, &service, &mut slots, alarm);
    if clockwork == Clockwork::Runs {
        keep_time(tx, &mut service, schedule, alarm);
    }
    if !Arc::ptr_eq(&known, &service) {
        tx.put(Object::Service(Arc::clone(&service)));
    }
    let current = service.runs.as_ref().and_then(|runs| runs.current);
    put_earlier_runs_aside(tx, &mut slots, current.unwrap_or(u64::MAX));
    let Some(version) = current else {
        failover::give_up(tx, &service, &mut slots, alarm);
        return;
    };
    let mut service = jobs::advance(
        tx,
        service,
        (version, schedule.mode.clone()),
        &mut slots,
        alarm,
    );
    // A run that stayed open would get a task on each host that joins later. So it does not wait
    // for the task of a host that is down.
    let is_down = |id: &SlotId, slot: &Slot| {
        id.number().is_none() && slot.wanted().all(|task| task.is_given_up)
    };
    if (slots.0.iter()).any(|(id, slot)| jobs::is_at_work(slot) && !is_down(id, slot)) {
        return;
    }
    let had_task = (slots.0.values().flat_map(|slot| &slot.0)).any(|t| t.spec_version >= version);
    let ended = Arc::make_mut(&mut service);
    if let (Some(runs), Some(job)) = (&mut ended.runs, &ended.job) {
        runs.current = None;
        if schedule.mode == ServiceMode::GlobalJob && !had_task && job.completed() == 0 {
            let (at, why) = (job.started_at, Hindrance::NoHost);
            runs.left_out = Some(LeftOut { at, why });
        }
    }
    tx.put(Object::Service(service));
    put_earlier_runs_aside(tx, &mut slots, u64::MAX);
}

/// Deals with the scheduled times that have come: of several, one run is begun at most.
fn keep_time(tx: &Tx<'_>, service: &mut Arc<Service>, schedule: &Schedule, alarm: &mut Alarm) {
    let (now, zone) = (tx.now(), zone(tx));
    let Some(mut runs) = service.runs.clone() else {
        return;
    };
    let ahead = runs.handled.since(now);
    if ahead > CORRECTION || (planted::is(Fault::RepeatRun) && !ahead.is_zero()) {
        runs.handled = now;
    }
    let due = |after| schedule.timing.after(after, &zone).filter(|at| *at <= now);
    let mut begins = false;
    if let Some(first) = due(runs.handled) {
        let window = u64::try_from(schedule.timing.window.as_nanos()).unwrap_or(u64::MAX);
        let earliest = Timestamp::from_nanos(now.as_nanos().saturating_sub(window));
        let in_time = due(runs.handled.max(earliest));
        let overlapped = in_time.is_some()
            && schedule.timing.overlap == Overlap::Skip
            && still_works(tx, service);
        let is_held = tx.project_of(service).is_some_and(|stack| stack.is_held());
        begins = in_time.is_some() && !overlapped && !is_held;
        let at = in_time.unwrap_or(first);
        let why = match overlapped {
            _ if is_held => Hindrance::Restore,
            true => Hindrance::Overlap,
            false => Hindrance::NoLeader,
        };
        runs.left_out = Some(LeftOut { at, why });
        runs.handled = now;
    }
    if let Some(next) = schedule.timing.after(runs.handled.max(now), &zone) {
        alarm.set(next);
    }
    if service.runs.as_ref() != Some(&runs) {
        let service = Arc::make_mut(service);
        service.runs = Some(runs);
        if begins {
            begin(service, now);
        }
    }
}

/// Takes the ended tasks from before `version` out of the slots, so that they count neither as done
/// work nor as restarts. Between runs, a task that the add-on has started may run to its end.
fn put_earlier_runs_aside(tx: &mut Tx<'_>, slots: &mut Slots, version: u64) {
    let state = State::clone(tx);
    let has_ended = |task: &Task| task.spec_version < version && task.status.state.is_terminal();
    let is_homeless = |task: &Task| {
        let is_of_host = task.slot().is_some_and(|slot| slot.number().is_none());
        is_of_host && node_of(&state, task).is_none()
    };
    let cannot_go_on = |task: &Task| {
        // Nothing starts a waiting task of an earlier run, and it would count as working for ever.
        let waits = task.desired == DesiredState::Ready;
        let is_lost = lost_node(&state, task) && !outage::is_awaited(&state, task);
        task.spec_version < version && (waits || is_lost || is_drained(&state, task))
    };
    for slot in slots.0.values_mut() {
        slot.stop(tx, DesiredState::Remove, is_homeless);
        slot.stop(tx, DesiredState::Shutdown, |task| {
            has_ended(task) || cannot_go_on(task)
        });
        slot.0.retain(|task| !has_ended(task));
    }
    slots.0.retain(|_, slot| !slot.0.is_empty());
}

/// The service as it is without a schedule: when its labels are gone, or the add-on has come.
pub(super) fn release(
    tx: &mut Tx<'_>,
    mut service: Arc<Service>,
    slots: &mut Slots,
) -> Arc<Service> {
    // The finished task of a run would keep its slot from getting a lasting one.
    if !service.spec.mode.is_job() && !asks_for_runs(&service.spec) {
        for slot in slots.0.values_mut() {
            slot.stop(tx, DesiredState::Remove, |task| task.runs_once);
        }
    }
    if let Some(runs) = service.runs.clone() {
        let released = Arc::make_mut(&mut service);
        released.runs = None;
        // An ordinary job would continue a run that is over.
        released
            .job
            .take_if(|_| !released.spec.mode.is_job() || runs.current.is_none());
        tx.put(Object::Service(Arc::clone(&service)));
    }
    service
}
