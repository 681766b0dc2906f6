//! Lets a Compose service's new spec prove itself, and keeps the stable one running meanwhile.
//!
//! See docs/design/deployments.md.

use std::sync::Arc;
use std::time::Duration;

use super::monitoring::{config, may_finish, may_overlap, monitor, stops_first};
use super::predicates::{is_settled, is_up_to_date, takes_tasks};
use super::slots::{Slot, Slots};
use crate::base::alarm::Alarm;
use crate::base::time::Timestamp;
use crate::objects::answer::keep_best;
use crate::objects::mount::Mount;
use crate::objects::service::UpdateConfig;
use crate::objects::token::stack_of;
use crate::objects::{Cause, Service, ServiceSpec, Task, TaskSpec};
use crate::store::{State, Tx};
use crate::tasks::references;
use crate::tasks::task_state::{DesiredState, TaskState};

/// How long a new task may take to answer on its ports, or in a trial to get a node, unless
/// its service has a progress deadline. Some applications migrate their database first.
pub(super) const DEFAULT_DEADLINE: Duration = Duration::from_mins(5);

/// Whether a service's updates go on trial. All others keep Swarm's rules.
pub(crate) fn has_trials(service: &Service) -> bool {
    service.spec.is_of_project() && !service.runs_once()
}

/// How long a new task must serve before its predecessor stops, and the next slot has its turn.
pub(super) fn probation(service: &Service) -> Duration {
    if has_trials(service) && (!stops_first(service) || service.spec.is_routed()) {
        config(service)
            .monitor
            .unwrap_or(UpdateConfig::DEFAULT_MONITOR)
    } else {
        Duration::ZERO
    }
}

/// How long an update waits after a new task has started. A version on trial first proves itself in
/// one batch, also if it stops first, because even a broken program runs for a moment.
pub(super) fn pace(tx: &Tx<'_>, service: &Service, slots: &Slots) -> Duration {
    let time = config(service)
        .monitor
        .unwrap_or(UpdateConfig::DEFAULT_MONITOR);
    let is_proof = |task: &Arc<Task>| {
        let has_lasted = |start: Timestamp| start.awaited(time, tx.now()).is_none();
        is_up_to_date(service, task)
            && task.is_serving()
            && task.running_since.is_some_and(has_lasted)
    };
    let is_unproven = service.trial.is_some()
        && service.restarted_from.is_none()
        && !slots.0.values().flat_map(Slot::wanted).any(is_proof);
    let watched = if is_unproven {
        time
    } else {
        probation(service)
    };
    config(service).delay.max(watched)
}

/// Whether a failed update has left tasks of the stable version.
pub(crate) fn has_survivors(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_of(Some(&service.id));
    service.has_failed_update() && tasks.any(|task| task.is_wanted() && service.is_stable(task))
}

/// Whether a task serves the current spec, and is past its [`probation`].
pub(super) fn has_passed(tx: &Tx<'_>, service: &Service, task: &Task, alarm: &mut Alarm) -> bool {
    let start = task.running_since.unwrap_or_default();
    is_up_to_date(service, task)
        && is_settled(tx, task)
        && alarm.has_elapsed(start, probation(service), tx.now())
}

/// The service with its stable spec, if a slot still has that and may start it again. The result
/// must not be stored.
pub(super) fn kept_version(state: &State, service: &Service, slot: &Slot) -> Option<Service> {
    service.trial.as_ref()?;
    let task = slot.wanted().find(|task| service.is_stable(task))?;
    if has_newer_data(state, service, task) {
        return None;
    }
    stable_version(state, service)
}

/// The stable spec, if the update has failed, and all slots may return to what still runs.
pub(crate) fn surviving_spec<'a>(state: &State, service: &'a Service) -> Option<&'a ServiceSpec> {
    let (trial, stable) = (service.trial.as_ref()?, service.stable_spec()?);
    let mut tasks = state.tasks_of(Some(&service.id));
    let survives = tasks.any(|task| {
        task.is_wanted() && service.is_stable(task) && !has_newer_data(state, service, task)
    });
    (survives && service.has_failed_update() && trial.written.is_empty()).then_some(stable)
}

/// The service with its stable spec, if all that this refers to still exists.
pub(super) fn stable_version(state: &State, service: &Service) -> Option<Service> {
    let (trial, stable) = (service.trial.as_ref()?, service.stable_spec()?);
    let mut kept = service.clone();
    kept.spec.task = stable.task.clone();
    (kept.spec_version, kept.trial) = (trial.stable_version, None);
    (service.canary().is_none() && is_usable(state, &kept.spec)).then_some(kept)
}

/// Whether two tasks of a slot are the stable and the new version of a start-first update.
pub(super) fn run_side_by_side(state: &State, one: &Task, other: &Task) -> bool {
    let service = one.service().and_then(|id| state.service(id));
    service.is_some_and(|service| {
        service.is_stable(one) != service.is_stable(other) && !stops_first(service)
    })
}

/// Whether a new task may get the outdated spec of `old`.
pub(super) fn may_run_again(state: &State, service: &Service, old: &Task) -> bool {
    let spec = ServiceSpec {
        task: TaskSpec::clone(&old.spec),
        ..service.spec.clone()
    };
    is_usable(state, &spec) && !has_newer_data(state, service, old)
}

/// A rehearsal must not start the settings that a user has changed to keep it harmless.
fn is_usable(state: &State, outdated: &ServiceSpec) -> bool {
    !state.is_rehearsal()
        && references::check_networks(state, outdated).is_ok()
        && references::check_files(state, outdated).is_ok()
}

/// Whether a newer version may have changed the data of `old` beyond what that can read. Versions
/// that may run side by side do not.
pub(super) fn has_newer_data(state: &State, service: &Service, old: &Task) -> bool {
    if !old.spec.is_stateful() {
        return false;
    } else if has_trials(service) && may_overlap(service) {
        return has_newer_neighbor(state, service, old);
    }
    let is_shared = |mount: &Mount| mount.holds_state() && !service.is_per_slot(mount);
    let shares_data = old.spec.container.mounts.iter().any(is_shared);
    let newer = state.tasks_of(old.service()).filter(|task| {
        task.spec_version > old.spec_version
            && !task.spec.is_equivalent(&old.spec)
            && may_have_run(task)
    });
    let recorded = service.trial.iter().flat_map(|trial| &trial.written);
    let mut written = newer.filter_map(|task| task.slot()).chain(recorded);
    written.any(|slot| shares_data || Some(slot) == old.slot())
        || has_newer_neighbor(state, service, old)
}

/// Whether another service of the project, such as a migration, has been updated and has run on the
/// data of `old` since that was created.
fn has_newer_neighbor(state: &State, service: &Service, old: &Task) -> bool {
    let (stack, data) = (stack_of(&service.spec.labels), old.local_data());
    let neighbors = stack
        .into_iter()
        .flat_map(|stack| state.stack_services(stack));
    let updated = neighbors.filter(|other| other.id != service.id && other.previous_spec.is_some());
    updated
        .flat_map(|other| state.tasks_of(Some(&other.id)))
        .any(|task| {
            task.meta.created_at > old.meta.created_at
                && task.spec_version > 1
                && task.spec.is_stateful()
                && may_have_run(task)
                && !task.local_data().is_disjoint(&data)
        })
}

/// A task that was stopped before it was healthy, or whose node fell silent at its start, shows
/// only its container.
fn may_have_run(task: &Task) -> bool {
    task.has_started() || (task.status.container.is_some() && task.desired != DesiredState::Ready)
}

/// Records what the stable version answers, and the slots in which newer ones have run. Ends the
/// trial of a spec that has served in all slots for the monitoring time.
pub(super) fn follow(tx: &mut Tx<'_>, service: &Service, slots: &Slots, alarm: &mut Alarm) {
    let (Some(mut trial), Some(stable)) = (service.trial.clone(), service.stable_spec()) else {
        return;
    };
    let tasks = slots.0.values().flat_map(Slot::wanted);
    let surveyed = tasks.filter_map(|task| Some((task, task.status.answers.as_ref()?)));
    for (_, answers) in surveyed.filter(|(task, _)| service.is_stable(task)) {
        keep_best(&mut trial.answers, answers);
    }
    if stable.task.is_stateful() && !may_overlap(service) {
        let is_newer = |task: &Arc<Task>| {
            task.spec_version > trial.stable_version
                && !service.is_stable(task)
                && may_have_run(task)
        };
        let written = slots
            .0
            .iter()
            .filter(|(_, slot)| slot.0.iter().any(is_newer));
        trial.written.extend(written.map(|(id, _)| id.clone()));
    }
    let is_proven = last_start(tx, service, slots)
        .is_some_and(|start| alarm.has_elapsed(start, monitor(&config(service)), tx.now()));
    let trial = (!is_proven).then_some(trial);
    if trial != service.trial {
        tx.put(Service {
            trial,
            ..service.clone()
        });
    }
}

/// Since when all slots of a service have served its current spec, or have finished with it.
pub(crate) fn serving_since(state: &State, service: &Service) -> Option<Timestamp> {
    let slots = Slots::by_service(state.tasks_of(Some(&service.id))).remove(&service.id)?;
    last_start(state, service, &slots)
}

fn last_start(state: &State, service: &Service, slots: &Slots) -> Option<Timestamp> {
    let mut latest = None;
    for (_, slot) in slots.live().filter(|(id, _)| takes_tasks(state, id)) {
        let task = slot.wanted().next().or(slot.newest())?;
        let has_finished = task.status.state == TaskState::Complete && may_finish(service, task);
        let is_current = |task: &Arc<Task>| is_up_to_date(service, task);
        if !is_current(task) || !slot.wanted().all(is_current) {
            return None;
        } else if task.status.cause == Some(Cause::Unschedulable) {
            // A replica without room says nothing about the version, and may never get any.
            continue;
        } else if !task.is_serving() && !has_finished {
            return None;
        }
        latest = latest.max(Some(task.running_since.unwrap_or_default()));
    }
    latest
}

/// Whether a service is a one-shot whose tasks have done their work. One with a port is not.
pub(crate) fn has_finished(state: &State, service: &Service) -> bool {
    let slots = Slots::by_service(state.tasks_of(Some(&service.id))).remove(&service.id);
    let is_done =
        |task: &Arc<Task>| task.status.state == TaskState::Complete && may_finish(service, task);
    service.spec.endpoint.ports.is_empty()
        && slots.is_some_and(|slots| {
            slots
                .0
                .values()
                .all(|slot| slot.newest().is_some_and(is_done))
        })
}
