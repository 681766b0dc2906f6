//! Stops a task once its replacement is ready to take its place.
//!
//! In a takeover, that is when the replacement has a node, its image and a container. So a registry
//! outage or a wrong image name takes no running service down. Otherwise, it is when it serves.

use std::sync::Arc;
use std::time::Duration;

use super::Pass;
use crate::base::alarm::Clockwork;
use crate::base::ids::TaskId;
use crate::objects::service::UpdateConfig;
use crate::objects::{Cause, Move, Reason, Service, Task};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::drain::order;
use crate::tasks::orchestrate::predicates::{
    has_failed_node, is_drained, is_expendable, is_settled, is_up_to_date, is_working, lost_node,
    node_of,
};
use crate::tasks::orchestrate::slots::Slot;
use crate::tasks::orchestrate::{relocate, trial};
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::volumes::volume_binding::Binding;

/// Longest time for which rebalancing watches a new task before the old one stops. The service's
/// time for watching updates counts if it is shorter.
const LONGEST_WATCH: Duration = Duration::from_secs(60);

pub(super) fn stop_replaced(tx: &mut Tx<'_>, pass: &mut Pass<'_>, slot: &mut Slot) {
    if slot.wanted().count() < 2 {
        return;
    }
    let stop = |tx: &mut Tx<'_>, slot: &mut Slot, mut tasks: Vec<TaskId>| {
        tasks.retain(|id| tx.task(id).is_some_and(|task| !order::holds_stop(tx, task)));
        slot.stop(tx, DesiredState::Shutdown, |task| tasks.contains(&task.id));
    };
    if !pass.service.runs_once() {
        let old = rebalanced(tx, pass, slot);
        stop(tx, slot, Vec::from_iter(old));
        let others = surplus(tx, pass, slot);
        stop(tx, slot, others);
    }
    let predecessors = taken_over(tx, slot);
    stop(tx, slot, predecessors);
}

fn moving<'a>(pass: &Pass<'a>) -> Option<&'a Move> {
    pass.service.balance.as_ref()?.moving.as_ref()
}

/// The old task of a rebalancing, once the new one has served for long enough.
fn rebalanced(tx: &Tx<'_>, pass: &mut Pass<'_>, slot: &Slot) -> Option<TaskId> {
    let moving = moving(pass)?;
    let old = slot.wanted().find(|task| task.id == moving.old)?;
    let new = slot.wanted().find(|task| task.id == moving.new)?;
    if has_failed_node(tx, old) || !is_settled(tx, new) {
        return None;
    }
    let config = pass.service.spec.update.as_ref();
    let watch = match (pass.clockwork, config.and_then(|config| config.monitor)) {
        // In a plan no task fails.
        (Clockwork::Stands, _) => Duration::ZERO,
        (Clockwork::Runs, monitor) => monitor.unwrap_or(UpdateConfig::DEFAULT_MONITOR),
    };
    let proved = new.running_since.unwrap_or_default() + watch.min(LONGEST_WATCH);
    if proved > tx.now() && !moving.is_late(tx.now()) {
        pass.alarm.set(proved);
        return None;
    }
    Some(old.id.clone())
}

/// If a task serves and may stay, the others of its slot: those of an old spec, those on drained
/// nodes, and replacements of a drain that was canceled. If its own spec is old, only those that
/// [`is_useless_to_update`] selects: the update may be paused, and never reach the slot.
fn surplus(state: &Tx<'_>, pass: &mut Pass<'_>, slot: &Slot) -> Vec<TaskId> {
    let settled = || slot.wanted().filter(|task| is_settled(state, task));
    let current = settled().find(|task| is_up_to_date(pass.service, task));
    let has_older_version = settled().any(|task| !is_up_to_date(pass.service, task));
    if has_older_version
        && current.is_some_and(|task| !trial::has_passed(state, pass.service, task, pass.alarm))
    {
        return Vec::new();
    }
    let Some(staying) = current.or_else(|| settled().last()) else {
        return Vec::new();
    };
    let others = slot.wanted().filter(|task| {
        task.id != staying.id
            && moving(pass).is_none_or(|moving| moving.new != task.id)
            && (current.is_some() || is_useless_to_update(state, pass.service, task))
            && !relocate::is_unused(task)
    });
    others.map(|task| task.id.clone()).collect()
}

/// Whether a task can neither update its slot nor stand in for the task that serves. Tasks that are
/// still starting are left to the update and to failover. A task that waits on a drained node for
/// its volumes to move is kept, because the scheduler would put its successor on the same node.
fn is_useless_to_update(state: &State, service: &Service, task: &Task) -> bool {
    if is_drained(state, task) && !Binding::of(state, task).keeps(task) {
        true
    } else if is_up_to_date(service, task) {
        task.is_serving() && lost_node(state, task)
    } else {
        task.is_serving() || lost_node(state, task)
    }
}

/// The tasks whose replacements are prepared, or cannot be while they run.
fn taken_over(tx: &Tx<'_>, slot: &Slot) -> Vec<TaskId> {
    let is_due = |old: &&Arc<Task>| {
        let mut others = slot.wanted().filter(|new| new.id != old.id);
        (old.desired == DesiredState::Running || old.is_serving())
            && others.any(|new| is_prepared(tx, new, old) || is_in_the_way(tx, new, old))
    };
    let due = slot.wanted().filter(is_due);
    due.map(|old| old.id.clone()).collect()
}

fn is_prepared(tx: &Tx<'_>, new: &Task, old: &Task) -> bool {
    must_stop_first(tx, new, old)
        && (new.desired, new.status.state) == (DesiredState::Ready, TaskState::Ready)
        && new.waits(tx.now()).is_none()
        && node_of(tx, new).is_some_and(|node| is_working(node))
        && !Binding::of(tx, new).holds(new)
}

/// Whether `new` may start only after `old`, which is still wanted. A stateless task on an unfit
/// node serves until its replacement does, unless that takes its address.
pub(in crate::tasks::orchestrate) fn must_stop_first(
    state: &State,
    new: &Task,
    old: &Task,
) -> bool {
    let serves_on = is_expendable(state, old) && old.is_serving() && new.node != old.node;
    new.takes_over && (!serves_on || new.spec.has_fixed_address())
}

/// Whether `new` got no address or no node, and may get those of `old`.
fn is_in_the_way(state: &State, new: &Task, old: &Task) -> bool {
    if new.status.state > TaskState::Pending || new.status.cause.is_none() {
        return false;
    }
    let stops_first = new.takeover() == Some(Reason::Update);
    let node = node_of(state, old);
    if new.status.state == TaskState::New {
        return stops_first && node.is_some_and(|node| is_working(node));
    }
    // A task that needs the room beside its data stops its predecessor first, whatever the order.
    let needs_room = new.status.cause == Some(Cause::WaitsForRoom)
        || (new.status.cause == Some(Cause::Unschedulable) && stops_first);
    needs_room && old.occupies_node() && node.is_some_and(|node| node.is_open())
}
