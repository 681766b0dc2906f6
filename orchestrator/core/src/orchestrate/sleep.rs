//! Wishes to stop the tasks of a sleeping group, and to replace them when it wakes.
//!
//! All successors are created at once, so that their memory counts and their containers are
//! prepared side by side. Only their start follows the dependencies.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::predicates::{is_working, node_of};
use super::slots::{Slot, Slots, should_restart};
use super::wish::{Request, Successor, Wish};
use super::{cron, replace};
use crate::ids::ServiceId;
use crate::objects::{Reason, Service, SleepPhase, SlotId, Task};
use crate::primary;
use crate::store::{State, Tx};
use crate::task_state::{DesiredState, TaskState};

/// Stops a service's tasks, once those that depend on them have exited.
pub(super) fn stop(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots) {
    let is_stopped = slots.0.values().all(|slot| slot.wanted().next().is_none());
    if is_stopped || has_running_dependents(tx, service) {
        return;
    }
    for (id, slot) in &mut slots.0 {
        let continues =
            |task: &Arc<Task>| !task.status.state.is_terminal() || should_restart(task, slot);
        let last = slot.newest().filter(|_| slot.wanted().any(continues));
        let last = last.map(|task| task.id.clone());
        slot.change(tx, |_, task| {
            (Some(&task.id) == last.as_ref()).then(|| Task {
                has_slept: true,
                ..task.clone()
            })
        });
        let request =
            Request::new(Reason::Sleep, None).stopping(slot.wanted(), DesiredState::Shutdown);
        replace::carry_out(tx, service, id, slot, request);
    }
}

/// A successor for each slot that has slept. One that had ended before, as a migration, gets none.
pub(super) fn turns(tx: &Tx<'_>, slots: &Slots) -> Vec<(SlotId, Wish)> {
    let wish = |(id, slot): (&SlotId, &Slot)| {
        let request = Request::new(Reason::Sleep, slot.newest());
        (
            id.clone(),
            request.with(Some(Successor::After(tx.now()))).into(),
        )
    };
    slots
        .0
        .iter()
        .filter(|(_, slot)| slot.is_asleep())
        .map(wish)
        .collect()
}

/// Whether a waking service must not start yet.
pub(super) fn awaits_dependencies(state: &State, service: &Service) -> bool {
    state.sleep_phase(service) == SleepPhase::Waking
        && dependencies(state, service)
            .into_values()
            .any(|dependency| {
                !is_available(state, dependency) && !depends_on(state, dependency, service)
            })
}

/// Whether a service serves, or is not going to start.
fn is_available(state: &State, service: &Service) -> bool {
    let tasks = || state.tasks_of(Some(&service.id));
    let slots = Slots::by_service(tasks())
        .remove(&service.id)
        .unwrap_or_default();
    let has_ended = |slot: &Slot| {
        slot.newest()
            .is_some_and(|last| last.status.state.is_terminal() && !should_restart(last, slot))
    };
    service.runs_once()
        || service.spec.replicas() == Some(0)
        || state.is_stopped_for_rehearsal(&service.id)
        || (tasks().any(|task| task.is_serving()) && !primary::is_awaited(state, service))
        || slots.0.values().any(has_ended)
}

fn has_running_dependents(state: &State, service: &Service) -> bool {
    let runs = |task: &Arc<Task>| {
        task.has_started()
            && task.occupies_node()
            && node_of(state, task).is_some_and(|node| is_working(node))
    };
    state.sleeping_with(service).any(|other| {
        state.tasks_of(Some(&other.id)).any(runs)
            && depends_on(state, other, service)
            && !depends_on(state, service, other)
    })
}

/// In a cycle this holds both ways, and neither service waits for the other.
fn depends_on(state: &State, service: &Service, other: &Service) -> bool {
    dependencies(state, service).contains_key(&other.id)
}

/// The direct and indirect dependencies of a service within its group.
fn dependencies<'a>(
    state: &'a State,
    service: &'a Service,
) -> BTreeMap<&'a ServiceId, &'a Service> {
    let group = service.spec.sleep_group();
    let member = |name: &str| {
        state
            .service_by_name(name)
            .filter(|found| found.spec.sleep_group() == group)
    };
    let find = |name: &String| member(&format!("{}_{name}", group?)).or_else(|| member(name));
    let (mut found, mut unvisited) = (BTreeMap::new(), vec![service]);
    while let Some(next) = unvisited.pop() {
        let names = next
            .spec
            .options()
            .sleep
            .iter()
            .flat_map(|sleep| &sleep.depends_on);
        for dependency in names.filter_map(find) {
            if found.insert(&dependency.id, dependency.as_ref()).is_none() {
                unvisited.push(dependency);
            }
        }
    }
    found
}

/// The work that keeps a group from falling asleep, even without clients.
pub fn sleep_obstacle(state: &State, group: &str) -> Option<String> {
    let is_starting = |task: &Arc<Task>| {
        task.desired == DesiredState::Running
            && (TaskState::Assigned..=TaskState::Starting).contains(&task.status.state)
            && !task.is_unhealthy()
    };
    state.sleepers(group).find_map(|service| {
        let mut tasks = state.tasks_of(Some(&service.id));
        let work = if service.is_updating() {
            // After a failed update, the slots would wake with the spec that has failed.
            "has an update that is not complete"
        } else if service.runs_once() && cron::still_works(state, service) {
            "is a running job"
        } else if tasks.any(is_starting) {
            "is starting"
        } else {
            return None;
        };
        Some(format!("service {} {work}", service.spec.name))
    })
}
