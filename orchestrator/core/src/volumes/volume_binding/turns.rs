//! Whether the tasks of a group allow its operation to begin, and to stop them.

use std::sync::Arc;

use super::group::Group;
use crate::objects::operation::OperationKind;
use crate::objects::{Operation, Reason, Task};
use crate::store::State;
use crate::tasks::task_state::{DesiredState, TaskState};

/// Whether every replica of a move is prepared on the target, and no job would be interrupted.
pub(crate) fn may_stop(state: &State, operation: &Operation, tasks: &[Arc<Task>]) -> bool {
    let is_up = |task: &Task| {
        let node = task.node.as_ref().and_then(|id| state.node(id));
        node.is_some_and(|node| node.provides_volumes())
    };
    let is_replacement = |old: &Task, new: &Task| {
        (new.service(), new.slot()) == (old.service(), old.slot())
            && new.is_wanted()
            && new.node.as_ref() == Some(&operation.worker)
            && new.status.state == TaskState::Ready
    };
    let mut active = tasks
        .iter()
        .filter(|task| may_write(task) && task.is_wanted());
    active.all(|task| match (task.runs_once, operation.kind()) {
        (true, _) => !is_up(task),
        // In a split group, a task may be on the target already.
        (false, OperationKind::Move) => {
            task.node != operation.source || tasks.iter().any(|new| is_replacement(task, new))
        }
        (
            false,
            OperationKind::Backup
            | OperationKind::Restore
            | OperationKind::Check
            | OperationKind::Clone,
        ) => true,
    })
}

/// A task that is only prepared does not start without the leader.
pub(crate) fn may_write(task: &Task) -> bool {
    task.occupies_node() && task.desired != DesiredState::Ready
}

/// Whether another replica of one of the group's services is being moved, or has yet to start.
pub(crate) fn other_slot_is_moving(state: &State, group: &Group) -> bool {
    let own = group.tasks(state);
    let is_starting = |task: &Arc<Task>| {
        task.reason() == Some(Reason::Move)
            && task.is_wanted()
            && task.occupies_node()
            && task.running_since.is_none()
            && !own.iter().any(|other| other.id == task.id)
    };
    group.services(state).into_iter().any(|service| {
        let mut moved = moves(state).flat_map(|operation| &operation.volumes);
        moved.any(|name| {
            state
                .volumes_of(&service.id)
                .any(|volume| volume.name == *name)
        }) || state.tasks_of(Some(&service.id)).any(is_starting)
    })
}

fn moves(state: &State) -> impl Iterator<Item = &Arc<Operation>> {
    let operations = state.operations();
    operations.filter(|operation| operation.kind() == OperationKind::Move)
}
