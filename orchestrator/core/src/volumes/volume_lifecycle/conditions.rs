//! Whether an operation may enter its next phase, and why it must be aborted.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::operations::other_user;
use super::{eligibility, moves};
use crate::base::planted::{self, Fault};
use crate::objects::node::Availability;
use crate::objects::operation::{OperationKind, Phase, Work};
use crate::objects::{Cause, Operation, Reason, Task};
use crate::store::State;
use crate::tasks::schedule::may_run_on;
use crate::tasks::task_state::TaskState;
use crate::volumes::volume_binding::{self, Group, may_write};

/// An operation outlasts a short outage, unless it has stopped its tasks or is about to.
pub(super) fn node_fault(
    state: &State,
    operation: &Operation,
    stops_tasks: bool,
) -> Option<String> {
    operation.needed_nodes().find_map(|id| {
        let Some(node) = state.node(id) else {
            return Some("one of its nodes was removed".to_owned());
        };
        let is_working = node.may_serve() && node.unfit.is_none();
        let cannot_restore =
            operation.kind() == OperationKind::Restore && node.storage_fault().is_some();
        let is_down = node.is_lost() || cannot_restore || (stops_tasks && !is_working);
        let is_closed = operation.kind() != OperationKind::Backup
            && *id == operation.worker
            && node.spec.availability != Availability::Active
            && Some(id) != operation.source.as_ref();
        let name = node.name();
        let describe = || match &node.unfit {
            Some(unfit) if node.may_serve() => format!("node {name} is unfit: {}", unfit.cause),
            Some(_) | None => format!("node {name} is down"),
        };
        is_down
            .then(describe)
            .or_else(|| is_closed.then(|| format!("node {name} takes no new tasks")))
    })
}

/// Why a restore, or a move that has stopped nothing yet, must not continue.
pub(super) fn task_fault(state: &State, operation: &Operation, group: &Group) -> Option<String> {
    if operation.kind() == OperationKind::Restore {
        let obstacle = operation
            .is_recovery()
            .then(|| eligibility::obstacle(state, group));
        return other_user(state, &operation.worker, &operation.volumes).or(obstacle.flatten());
    }
    let Work::Move { is_automatic } = operation.work else {
        return None;
    };
    if operation.phase > Phase::Prepared {
        return None;
    }
    let source = state.node(operation.source.as_ref()?)?;
    let target = state.node(&operation.worker)?;
    if is_automatic && !moves::should_move(state, group, source) {
        return Some("it is no longer needed".to_owned());
    }
    let name = target.name();
    let mut services = group.services(state).into_iter();
    if let Some(service) = services.find(|user| !may_run_on(&user.spec.task.placement, target)) {
        let service = &service.spec.name;
        return Some(format!(
            "node {name} does not meet the constraints of {service}"
        ));
    }
    group.tasks(state).into_iter().find_map(|task| {
        // A task that has just failed is still wanted: the orchestrator runs later in the pass.
        let is_rejected =
            task.node.as_ref() == Some(&target.id) && task.is_wanted() && task.has_failed();
        let error = &task.status.error;
        let has_no_room = task.is_wanted() && task.status.cause == Some(Cause::RefusedByTarget);
        let has_no_address = task.is_wanted()
            && (task.reason(), task.status.state) == (Some(Reason::Move), TaskState::New)
            && task.status.cause.is_some();
        (is_rejected || has_no_room || has_no_address)
            .then(|| format!("node {name} cannot run a task: {error}"))
    })
}

/// Why a move gives way: it waits for a job while a replica waits for the move. The job may run for
/// hours, or need that replica.
pub(super) fn outage_behind_job(
    state: &State,
    operation: &Operation,
    tasks: &[Arc<Task>],
) -> Option<String> {
    let (Work::Move { is_automatic }, Phase::Prepared) = (&operation.work, operation.phase) else {
        return None;
    };
    let source = state.node(operation.source.as_ref()?)?;
    if !is_automatic && !source.is_open() {
        // The replica could not start there either.
        return None;
    }
    let wanted = || tasks.iter().filter(|task| task.is_wanted());
    let job = wanted().find(|task| task.runs_once && may_write(task))?;
    // If a wanted task has ended, its restart policy has yet to decide.
    let running = wanted().filter(|task| may_write(task) || task.status.state.is_terminal());
    let running = BTreeSet::from_iter(running.filter_map(|task| volume_binding::replica(task)));
    let (service, slot) = wanted()
        .filter(|task| !task.runs_once)
        .filter_map(|task| volume_binding::replica(task))
        .find(|replica| !running.contains(replica))?;
    let (job, _) = volume_binding::replica(job)?;
    Some(format!(
        "{service}.{slot} would be down until the job {job} has ended"
    ))
}

/// Looks at all tasks of the source, because those of a removed service are in no group. A restore
/// does not wait for a node that is down: the user has given up its data.
pub(super) fn has_stopped(state: &State, operation: &Operation) -> bool {
    let source = operation.source.as_ref().and_then(|id| state.node(id));
    let Some(source) = source.filter(|node| node.may_serve()) else {
        return true;
    };
    let is_writer = |task: &Arc<Task>| {
        may_write(task)
            && (source.provides_volumes() || volume_binding::may_still_write(state, task))
            && volume_binding::replica(task).is_some()
            && !task.local_volumes().is_disjoint(&operation.volumes)
    };
    planted::is(Fault::CopyWhileWriting) || !state.tasks_on(&source.id).any(is_writer)
}
