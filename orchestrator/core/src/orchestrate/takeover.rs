//! Stops a task only when its replacement has a node, its image and a container ([`Takeover`]). So
//! a registry outage or a wrong image name takes no running service down.

use std::sync::Arc;

use super::predicates::{is_expendable, is_up_to_date, is_working, node_of};
use super::relocate;
use super::slots::{Slot, Slots};
use crate::ids::TaskId;
use crate::objects::task::RestartPolicy;
use crate::objects::{Cause, Service, Takeover, Task};
use crate::store::{State, Tx};
use crate::task_state::{DesiredState, TaskState};
use crate::time::Timestamp;
use crate::volumes::Binding;

/// Cancels the replacements whose spec was rolled back, in slots whose older task has the current
/// spec. A rollback skips such slots, so the bad spec would take over after it has completed. The
/// later stages make another replacement if the older task still has to leave.
pub(super) fn cancel_outdated(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots) {
    for slot in slots.0.values_mut() {
        let current = slot.wanted().find(|task| is_up_to_date(service, task));
        let Some(created_at) = current.map(|task| task.meta.created_at) else {
            continue;
        };
        let is_outdated = |task: &Task| {
            task.is_wanted()
                && task.meta.created_at > created_at
                && !task.is_serving()
                && !is_up_to_date(service, task)
        };
        slot.stop(tx, DesiredState::Remove, |task| {
            is_outdated(task) && relocate::is_unused(task)
        });
        slot.stop(tx, DesiredState::Shutdown, is_outdated);
    }
}

/// Stops the tasks whose replacements are prepared, or cannot be while they run.
pub(super) fn stop_predecessors(tx: &mut Tx<'_>, slots: &mut Slots) {
    for slot in slots.0.values_mut() {
        let is_due = |old: &&Arc<Task>| {
            let mut others = slot.wanted().filter(|new| new.id != old.id);
            (old.desired == DesiredState::Running || old.is_serving())
                && others.any(|new| is_prepared(tx, new, old) || is_in_the_way(tx, new, old))
        };
        let due: Vec<TaskId> = slot
            .wanted()
            .filter(is_due)
            .map(|old| old.id.clone())
            .collect();
        slot.stop(tx, DesiredState::Shutdown, |task| due.contains(&task.id));
    }
}

fn is_prepared(tx: &Tx<'_>, new: &Task, old: &Task) -> bool {
    must_stop_first(tx, new, old)
        && (new.desired, new.status.state) == (DesiredState::Ready, TaskState::Ready)
        && new.waits(tx.now()).is_none()
        && node_of(tx, new).is_some_and(|node| is_working(node))
        && !Binding::of(tx, new).holds(new)
}

/// Whether `new` may start only after `old`, which is still wanted. A stateless task on an unfit
/// node serves until its replacement does.
pub(super) fn must_stop_first(state: &State, new: &Task, old: &Task) -> bool {
    let serves_on = is_expendable(state, old) && old.is_serving() && new.node != old.node;
    new.takeover.is_some() && !serves_on
}

/// Whether `new` got no address or no node, and may get those of `old`.
fn is_in_the_way(state: &State, new: &Task, old: &Task) -> bool {
    if new.status.state > TaskState::Pending || new.status.cause.is_none() {
        return false;
    }
    let stops_first = new.takeover == Some(Takeover::Update);
    let node = node_of(state, old);
    if new.status.state == TaskState::New {
        return stops_first && node.is_some_and(|node| is_working(node));
    }
    // A task that needs the room beside its data stops its predecessor first, whatever the order.
    let needs_room = new.status.cause == Some(Cause::WaitsForRoom)
        || (new.status.cause == Some(Cause::Unschedulable) && stops_first);
    needs_room && old.occupies_node() && node.is_some_and(|node| node.is_open())
}

/// When another attempt to replace a slot's running task may start: at once, unless the last
/// attempt has ended by itself.
pub(super) fn retry_at(slot: &Slot, now: Timestamp) -> Timestamp {
    let has_ended =
        |task: &Arc<Task>| task.has_failed() || task.status.state == TaskState::Complete;
    match slot.wanted().next().is_some() && slot.newest().is_some_and(has_ended) {
        true => now + RestartPolicy::DEFAULT_DELAY,
        false => now,
    }
}
