//! Creates tasks, and marks them to be stopped.

use std::sync::Arc;
use std::time::Duration;

use crate::base::time::Timestamp;
use crate::objects::task::{TaskOwner, TaskStatus};
use crate::objects::{Service, SlotId, Task};
use crate::store::{self, Tx};
use crate::tasks::task_state::{Actor, DesiredState, TaskState, may_move};

/// How long a task waits for the client that attaches to it. Pulling its image may take long, and
/// it should not run unattended if the client has died.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);

/// Marks a task to be stopped. A task that no node knows yet is stopped at once.
pub(crate) fn stop(tx: &mut Tx<'_>, mut task: Task, desired: DesiredState) {
    if task.desired >= desired {
        return;
    }
    task.desired = desired;
    if may_move(Actor::Manager, task.status.state, TaskState::Shutdown) {
        task.status.state = TaskState::Shutdown;
        task.status.since = tx.now();
        task.status.message = "stopped before it had a node".to_owned();
    }
    tx.put(task);
}

/// Maximum of new tasks of a service in one pass, which limits the size of a log entry. The next
/// pass continues.
const MOST_NEW: usize = 200;
/// The same in bytes. A single task may be larger.
const MOST_NEW_BYTES: usize = 1 << 20;

/// How many of the `missing` tasks of a service this pass makes. Each has a copy of the spec.
pub(super) fn new_in_pass(service: &Service, missing: usize) -> usize {
    if missing <= 1 {
        return missing;
    }
    let fitting = MOST_NEW_BYTES / store::size(&service.spec).max(1);
    missing.min(fitting.clamp(1, MOST_NEW))
}

/// A new task of the service in that slot. `not_before` marks a replacement: it is prepared at
/// once, but starts only at that time and after its predecessors have stopped.
pub(super) fn new_task(
    tx: &mut Tx<'_>,
    service: &Service,
    slot: &SlotId,
    not_before: Option<Timestamp>,
) -> Task {
    let is_attached = service.spec.task.container.options().attached;
    let not_before = is_attached
        .then(|| tx.now() + ATTACH_TIMEOUT)
        .or(not_before);
    let owner = TaskOwner::Service {
        id: service.id.clone(),
        name: service.spec.name.clone(),
        slot: slot.clone(),
        labels: service.spec.labels.clone(),
    };
    let status = TaskStatus::new(TaskState::New, tx.now(), "created");
    Task {
        spec_version: service.spec_version,
        node: match slot {
            SlotId::Number(_) => None,
            SlotId::Node(node) => Some(node.clone()),
        },
        desired: match not_before {
            Some(_) => DesiredState::Ready,
            None => DesiredState::Running,
        },
        not_before,
        runs_once: service.runs_once(),
        default_log_driver: tx
            .cluster()
            .and_then(|cluster| cluster.spec.log_driver.clone()),
        ..Task::new(
            crate::base::ids::TaskId::from_random(tx.random()),
            owner,
            Arc::new(service.spec.task.clone()),
            status,
        )
    }
}
