//! Holds back the stops and starts of a drain, so that a project leaves in the order of its
//! dependencies. See docs/design/draining.md.

use std::sync::Arc;

use orch_project::Names;

use super::project::{Project, runs_in_drain};
use super::waits::{Wait, before_start, before_stop};
use crate::base::alarm::Alarms;
use crate::base::scope::{Scope, Unit};
use crate::objects::operation::{OperationKind, Phase};
use crate::objects::task::DrainWait;
use crate::objects::{Operation, Task};
use crate::store::{State, Tx};
use crate::tasks::task_state::DesiredState;
use crate::volumes::volume_binding::Group;

/// Whether a task must keep running on its drained node for now.
pub(crate) fn holds_stop(tx: &Tx<'_>, task: &Task) -> bool {
    before_stop(tx, task).is_some_and(|wait| !is_overdue(tx, task, &wait))
}

/// Whether a replacement must wait for its dependencies.
pub(crate) fn holds_start(tx: &Tx<'_>, task: &Task) -> bool {
    before_start(tx, task).is_some_and(|wait| !is_overdue(tx, task, &wait))
}

fn is_overdue(tx: &Tx<'_>, task: &Task, wait: &Wait) -> bool {
    let since = task.drain_wait.as_ref().and_then(|stored| stored.since);
    since
        .zip(wait.limit)
        .is_some_and(|(since, limit)| since.awaited(limit, tx.now()).is_none())
}

/// Whether a move stays in its phase because one of its `tasks` is held. It does begin to stop them
/// when it is the turn of one that others wait for.
pub(crate) fn holds_move(tx: &Tx<'_>, operation: &Operation, tasks: &[Arc<Task>]) -> bool {
    let is_next = |task: &Arc<Task>| {
        task.is_wanted()
            && !holds_stop(tx, task)
            && Project::around(tx, task)
                .is_some_and(|project| !project.leaving_dependencies().is_empty())
    };
    operation.kind() == OperationKind::Move
        && tasks.iter().any(|task| holds_stop(tx, task))
        && !(operation.phase == Phase::Prepared && tasks.iter().any(is_next))
}

/// Whether a group may move in spite of the limit on moves, because its project's other moves have
/// stopped copying. They may be waiting for this one.
pub(crate) fn inherits_turn(state: &State, group: &Group) -> bool {
    let tasks = group.tasks(state).into_iter();
    tasks
        .filter_map(|task| Project::around(state, task))
        .any(|project| {
            let earliest = project.moves().map(|operation| operation.phase).min();
            matches!(earliest, Some(Phase::Prepared | Phase::Stopping))
        })
}

/// Whether the services of a project may be waiting for each other.
pub(crate) fn concerns(state: &State, project: &str) -> bool {
    let services = state.stack_services(project);
    let mut tasks = services.flat_map(|service| state.tasks_of(Some(&service.id)));
    tasks.any(|task| task.drain_wait.is_some() || runs_in_drain(state, task))
}

/// Why the order keeps a task on its node.
pub(super) fn describe(state: &State, task: &Task) -> Option<String> {
    let until = before_stop(state, task)?.until;
    let name = &state.service(task.service()?)?.spec.name;
    Some(format!("{name}.{} stays until {until}", task.slot()?))
}

/// Stores when each wait began, and sets the alarm for its deadline. This comes last in a pass,
/// because the waits depend on the decisions for other services.
pub(crate) fn record_waits(tx: &mut Tx<'_>, scope: &Scope, alarms: &mut Alarms) {
    let tasks = scope.tasks(tx).filter(|task| {
        task.drain_wait.is_some() || task.desired == DesiredState::Ready || runs_in_drain(tx, task)
    });
    let now = tx.now();
    for known in Vec::from_iter(tasks.cloned()) {
        let mut task = Task::clone(&known);
        let stop = before_stop(tx, &task);
        if task.desired != DesiredState::Ready && stop.is_none() {
            task.drain_wait = None;
        } else if task.drain_wait.is_none() {
            task.drain_wait = new_wait(tx, &task).map(Box::new);
        }
        let limit = stop
            .or_else(|| before_start(tx, &task))
            .and_then(|wait| wait.limit);
        if let Some(stored) = &mut task.drain_wait {
            let since = stored.since.unwrap_or(now);
            stored.since = limit.and(Some(since));
            if let Some(deadline) = limit.and_then(|limit| since.awaited(limit, now)) {
                alarms.add_to(&Unit::of(&known), deadline);
            }
        }
        if task.drain_wait != known.drain_wait {
            tx.put(task);
        }
    }
}

/// A replacement gets its wait while its predecessor is stopping, so never after a crash.
fn new_wait(state: &State, task: &Task) -> Option<DrainWait> {
    if task.desired != DesiredState::Ready {
        return Some(DrainWait {
            node: task.node.clone()?,
            dependencies: Names::new(),
            since: None,
        });
    }
    state.member(state.service(task.service()?)?)?;
    let project = state
        .tasks_of(task.service())
        .filter(|old| old.slot() == task.slot() && !old.is_wanted())
        .find_map(|old| Project::around(state, old))?;
    let dependencies = project.leaving_dependencies();
    (!dependencies.is_empty()).then(|| DrainWait {
        node: project.node.clone(),
        dependencies,
        since: None,
    })
}
