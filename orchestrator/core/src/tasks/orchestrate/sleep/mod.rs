//! Wishes to stop the tasks of a sleeping group, and to replace them when it wakes.
//!
//! All successors are created at once, so that their memory counts and their containers are
//! prepared side by side. Only their start follows the dependencies.

mod obstacle;
mod order;
pub(super) mod version;

use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
pub use obstacle::sleep_obstacle;
use orch_project::graph::Condition;
pub(super) use order::WakeOrder;

use super::replace;
use super::slots::{Slot, Slots, should_restart};
use super::wish::{Request, Successor, Wish};
use crate::base::alarm::Alarm;
use crate::base::time::Timestamp;
use crate::objects::sleep::WAKE_TIMEOUT;
use crate::objects::{Reason, Service, SleepPhase, SlotId, Task};
use crate::store::{State, Tx};
use crate::tasks::task_state::{DesiredState, TaskState};

/// The shortest pause before a task that has failed while waking is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Stops a service's tasks and its canary, once the tasks that depend on them have exited.
pub(super) fn stop(
    tx: &mut Tx<'_>,
    service: &Service,
    slots: &mut Slots,
    canaries: &mut Slots,
    alarm: &mut Alarm,
) {
    let runs = tx.tasks_of(Some(&service.id)).any(|task| task.is_wanted());
    if runs && order::awaits_dependents(tx, service, alarm) {
        return;
    }
    for (id, slot) in &mut slots.0 {
        mark(tx, service, slot);
        let request =
            Request::new(Reason::Sleep, None).stopping(slot.wanted(), DesiredState::Shutdown);
        replace::carry_out(tx, service, id, slot, request);
    }
    super::canary::stop_all(tx, service, canaries, DesiredState::Remove);
}

/// Notes in its newest task that a slot is going to wake.
fn mark(tx: &mut Tx<'_>, service: &Service, slot: &mut Slot) {
    let Some(last) = slot.newest().filter(|last| !last.has_slept).cloned() else {
        return;
    };
    let continues =
        |task: &Arc<Task>| !task.status.state.is_terminal() || should_restart(task, slot);
    let wakes = slot.wanted().any(continues)
        || (!should_restart(&last, slot)
            && !is_finished_script(service, &last)
            && is_revived(tx, service));
    if !wakes {
        return;
    }
    let stable = slot.wanted().find(|task| service.is_stable(task));
    let kept = stable.or_else(|| {
        slot.wanted()
            .find(|task| task.id != last.id && task.is_serving())
    });
    let slept_beside = kept.map(|task| task.id.clone()).filter(|id| *id != last.id);
    slot.change(tx, |_, task| {
        (task.id == last.id).then(|| Task {
            has_slept: true,
            slept_beside: slept_beside.clone(),
            ..task.clone()
        })
    });
    keep_addresses(tx, slot);
}

/// Lets one task of a slot keep its addresses for the successor, unless others have them by now.
fn keep_addresses(tx: &mut Tx<'_>, slot: &mut Slot) {
    if slot.history().any(|task| task.keeps_addresses) {
        return;
    }
    let are_free = |task: &Task| {
        task.attachments.iter().all(|attachment| {
            let key = |address: &IpNet| (attachment.network.clone(), address.addr());
            let mut addresses = attachment.addresses.iter();
            addresses.all(|address| !tx.taken_addresses().contains_key(&key(address)))
        })
    };
    let keeper = slot
        .history()
        .rfind(|task| !task.attachments.is_empty() && (task.holds_addresses() || are_free(task)));
    let keeper = keeper.map(|task| task.id.clone());
    slot.change(tx, |_, task| {
        (keeper.as_ref() == Some(&task.id)).then(|| Task {
            keeps_addresses: true,
            ..task.clone()
        })
    });
}

/// Whether a task has done its work. A second run of a script may reset the data.
fn is_finished_script(service: &Service, task: &Task) -> bool {
    task.status.state == TaskState::Complete
        && service.spec.endpoint.ports.is_empty()
        && !service.spec.is_routed()
}

/// Whether waking replaces a service's ended tasks, whatever its restart policy says.
fn is_revived(state: &State, service: &Service) -> bool {
    state
        .member(service)
        .is_some_and(|member| !member.is_one_off())
        && !is_needed_as(state, service, Condition::Completed)
}

/// Whether another service of its project depends on this one with that condition.
fn is_needed_as(state: &State, service: &Service, condition: Condition) -> bool {
    let project = state.project_of(service).into_iter();
    project
        .flat_map(|stack| stack.record.services.values())
        .filter_map(|member| member.dependencies.as_ref()?.get(&service.spec.name))
        .any(|dependency| dependency.condition == condition)
}

/// Whether a task gets another attempt while its group wakes.
fn is_retried(state: &State, service: &Service, task: &Task) -> bool {
    task.has_failed() && task.reason() == Some(Reason::Sleep) && is_revived(state, service)
}

/// A successor for each slot that has slept, or whose task has failed while waking.
pub(super) fn turns(tx: &Tx<'_>, service: &Service, slots: &Slots) -> Vec<(SlotId, Wish)> {
    let wish = |(id, slot): (&SlotId, &Slot)| {
        let last = slot.newest()?;
        let successor = if slot.is_asleep() {
            Successor::After(tx.now())
        } else if slot.wanted().next().is_none() && is_retried(tx, service, last) {
            // The pauses grow, so that a broken service does not keep its node busy.
            let elapsed = tx.now().since(waking_since(tx, service)?);
            let time = tx.now() + (elapsed.min(WAKE_TIMEOUT) / 4).max(RETRY_DELAY);
            version::successor(tx, service, last, time).unwrap_or(Successor::After(time))
        } else {
            return None;
        };
        let request = Request::new(Reason::Sleep, Some(last)).with(Some(successor));
        Some((id.clone(), request.into()))
    };
    slots.0.iter().filter_map(wish).collect()
}

/// When a service's group began to wake; `None` in any other phase.
fn waking_since(state: &State, service: &Service) -> Option<Timestamp> {
    let group = state.sleep_group_of(service)?;
    (group.phase == SleepPhase::Waking).then_some(group.since)
}

/// The task that each slot of a service has fallen asleep with.
pub(crate) fn sleeping_tasks(state: &State, service: &Service) -> Vec<Arc<Task>> {
    let slots = slots_of(state, service);
    let tasks = slots.0.values().filter_map(Slot::sleeper);
    tasks.cloned().collect()
}

fn slots_of(state: &State, service: &Service) -> Slots {
    let mut slots = Slots::by_service(state.tasks_of(Some(&service.id)));
    slots.remove(&service.id).unwrap_or_default()
}
