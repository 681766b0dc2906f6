//! Keeps the last tasks of a service that `compose stop` has stopped, for `logs`, `ps -a` and `cp`.
//!
//! They are scaled away like any others, so they no longer count for their slots. Only their
//! deletion waits, and their number is that of the service's history when it was stopped.

use super::predicates::is_up_to_date;
use super::slots::Slots;
use crate::objects::volume::OperationKind;
use crate::objects::{Service, Task};
use crate::store::{State, Tx};
use crate::tasks::inheritance::keeps_containers;
use crate::tasks::task_state::DesiredState;
use crate::volumes::volume_binding::Binding;

/// Marks the tasks of a stopped service. Call this before they are scaled away.
pub(super) fn keep_tasks(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots) {
    if !service.is_stopped {
        return;
    }
    for slot in slots.0.values_mut() {
        slot.change(tx, |_, task| {
            let may_have_run = match task.desired {
                DesiredState::Running | DesiredState::Shutdown => task.node.is_some(),
                DesiredState::Ready => task.container_origin.is_some(),
                DesiredState::Remove => false,
            };
            (may_have_run && !task.is_kept).then(|| Task {
                is_kept: true,
                ..task.clone()
            })
        });
    }
}

/// Whether an ended task must not be deleted yet. It goes when its volumes move, because its
/// container would lead to the outdated copies.
pub(super) fn is_still_kept(state: &State, task: &Task) -> bool {
    let service = task.service().and_then(|id| state.service(id));
    let is_needed = |service: &Service| service.is_stopped || awaits_heir(state, service, task);
    if !task.is_kept || !service.is_some_and(|service| is_needed(service)) {
        return false;
    }
    let binding = Binding::of(state, task);
    let is_moving = binding
        .operation()
        .is_some_and(|operation| operation.kind() == OperationKind::Move);
    !is_moving && !binding.strands(task)
}

/// Whether the next task of a slot may yet inherit a container from before the stop.
fn awaits_heir(state: &State, service: &Service, kept: &Task) -> bool {
    let tasks = state.tasks_of(Some(&service.id));
    let mut later = tasks
        .filter(|task| task.slot() == kept.slot() && task.desired != DesiredState::Remove)
        .peekable();
    let is_due = later.peek().is_some() || state.is_asleep(service);
    is_due && keeps_containers(service) && !later.any(|task| task.has_had_container())
}

/// Ends all tasks of a stopped service.
pub(super) fn remove_tasks(tx: &mut Tx<'_>, slots: &mut Slots) {
    for slot in slots.0.values_mut() {
        slot.stop(tx, DesiredState::Remove, |_| true);
    }
}

/// Takes a command's timeout back from the tasks that it has not stopped, and is not going to.
pub(super) fn restore_grace(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots) {
    for slot in slots.0.values_mut() {
        slot.change(tx, |_, task| {
            let stays = task.grace.is_some() && task.is_wanted() && is_up_to_date(service, task);
            stays.then(|| Task {
                grace: None,
                ..task.clone()
            })
        });
    }
}
