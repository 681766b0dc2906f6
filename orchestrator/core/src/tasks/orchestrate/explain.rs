//! Explains why a slot has no task that serves, where its tasks do not say so themselves.

use super::predicates::node_of;
use super::slots::{Slots, should_restart};
use super::start::holds_up;
use crate::objects::{Service, SlotId, Task};
use crate::store::State;
use crate::tasks::sidecars;
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::volumes::volume_binding::Binding;

/// The state of a node, an owner or a predecessor that keeps a wanted task from serving.
pub fn hindrance(state: &State, task: &Task) -> Option<String> {
    let binding = Binding::of(state, task);
    let waits = binding.holds(task) || binding.obstacle(state).is_some();
    if let Some(why) = binding.describe(state).filter(|_| waits) {
        return Some(format!("waiting for volume {why}"));
    }
    if let Some(fault) = node_fault(state, task).or_else(|| sidecars::describe_wait(state, task)) {
        return Some(fault);
    }
    if (task.desired, task.status.state) != (DesiredState::Ready, TaskState::Ready) {
        return None;
    }
    let mut slot = state
        .tasks_of(task.service())
        .filter(|old| old.slot() == task.slot() && !old.is_canary);
    let old = slot.find(|old| holds_up(state, old, task))?;
    let message = old.status.cannot_stop.then_some(&old.status.message);
    let fault = node_fault(state, old).or(message.cloned())?;
    Some(format!("the previous task has not exited: {fault}"))
}

fn node_fault(state: &State, task: &Task) -> Option<String> {
    let node = node_of(state, task)?;
    match node.may_serve() {
        true => Some(format!(
            "node {}: {}",
            node.name(),
            node.unfit.as_ref()?.cause
        )),
        false => Some(format!("node {} does not answer", node.name())),
    }
}

/// The slots whose last task has not completed, and whose restart policy allows no other one.
pub fn exhausted_slots(state: &State, service: &Service) -> Vec<SlotId> {
    let slots = Slots::by_service(state.tasks_of(Some(&service.id))).remove(&service.id);
    let slots = slots.unwrap_or_default().0.into_iter();
    let exhausted = slots.filter(|(_, slot)| {
        let last = slot
            .newest()
            .filter(|last| last.status.state != TaskState::Complete);
        slot.wanted().next().is_none() && last.is_some_and(|last| !should_restart(last, slot))
    });
    exhausted.map(|(id, _)| id).collect()
}
