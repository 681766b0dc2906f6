//! Keeps new tasks of stacks that can sleep off a full node, until their queue has made room.

use crate::base::ids::NodeId;
use crate::objects::task::TaskStatus;
use crate::objects::{Reason, Task};
use crate::store::{State, Tx};
use crate::tasks::task_state::TaskState;

/// Whether a task starts only where there is memory for it. The queue has admitted those that wake,
/// and a replacement after a failure must not wait for other stacks.
pub(super) fn is_needed(state: &State, task: &Task) -> bool {
    let is_deployed = task.replaces.iter().all(|old| {
        // A restart without a predecessor has only waited for its slot to be free.
        matches!(
            old.reason,
            Reason::Command | Reason::Update | Reason::Canary
        ) || (old.reason == Reason::Restart && old.task.is_none())
    });
    is_deployed && !task.takes_over && can_sleep(state, task)
}

/// Leaves a task pending. That is stored, so that a sample alone changes nothing.
pub(super) fn hold(tx: &mut Tx<'_>, task: &Task, node: &NodeId) {
    tx.put(Task {
        awaits_memory_on: Some(node.clone()),
        status: TaskStatus::new(TaskState::Pending, tx.now(), "waiting for memory"),
        ..task.clone()
    });
}

/// Whether the scheduler must leave a task alone.
pub(super) fn is_held(state: &State, task: &Task) -> bool {
    task.awaits_memory() && can_sleep(state, task)
}

fn can_sleep(state: &State, task: &Task) -> bool {
    let service = task.service().and_then(|id| state.service(id));
    service.is_some_and(|service| service.spec.sleep_group().is_some())
}
