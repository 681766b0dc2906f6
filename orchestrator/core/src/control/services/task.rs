//! Reports of nodes on their tasks.

use crate::base::ids::NodeId;
use crate::cluster::dispatch::TaskReport;
use crate::networking::primary;
use crate::objects::task::TaskOwner;
use crate::objects::{Task, task::TaskStatus};
use crate::store::{Tx, continues};
use crate::tasks::task_state::{Actor, TaskState, may_move};

/// Stores a node's reports. Ignores those about unknown tasks, about tasks of other nodes, and
/// about states that a task has already passed.
pub fn report_tasks(tx: &mut Tx<'_>, node: &NodeId, reports: &[TaskReport]) {
    for report in reports {
        let Some(current) = tx.task(&report.id) else {
            continue;
        };
        if current.node.as_ref() != Some(node)
            || matches!(current.owner, TaskOwner::Attachment { .. })
        {
            continue;
        }
        let task = Task::clone(current);
        let mut status = report.status.clone();
        if went_with_the_cluster(&task, &status, tx.version()) {
            status.state = TaskState::Shutdown;
        }
        let had_claim = task.status.claims_primary();
        let is_promoted = status.claims_primary() && !had_claim;
        if let Some(mut task) = advanced(task, &status, tx.now()) {
            if is_promoted {
                primary::promote(tx, &mut task);
            }
            let service = task.service().filter(|_| had_claim).cloned();
            tx.put(task);
            if let Some(service) = service {
                primary::reinstate(tx, &service);
            }
        }
    }
}

/// Whether a restored cluster finds the container of a task gone that always fails over. It has not
/// failed then, just as a task on a lost node has not.
fn went_with_the_cluster(task: &Task, status: &TaskStatus, version: u64) -> bool {
    let TaskOwner::Service { labels, .. } = &task.owner else {
        return false;
    };
    (status.state, &status.container) == (TaskState::Failed, &None)
        && !continues(task.meta.version, version)
        && labels.options().always_fails_over
}

/// The task after the report; `None` if the report is outdated or changes nothing.
fn advanced(
    mut task: Task,
    status: &TaskStatus,
    now: crate::base::time::Timestamp,
) -> Option<Task> {
    let old = &task.status;
    // A report without a container does not mean that there is none.
    let container = status.container.clone().or_else(|| old.container.clone());
    if status.state == old.state {
        let changed = status.message != old.message
            || status.error != old.error
            || status.primary_answer != old.primary_answer
            || status.answers != old.answers
            || container != old.container;
        if !changed || old.state.is_terminal() {
            return None;
        }
        let turns_unhealthy = status.is_unhealthy() && !task.is_unhealthy();
        task.status = TaskStatus {
            since: if turns_unhealthy { now } else { old.since },
            container,
            ..status.clone()
        };
        return Some(task);
    }
    if !may_move(Actor::Agent, old.state, status.state) {
        return None;
    }
    if status.state == TaskState::Running {
        task.running_since = Some(now);
    }
    task.status = TaskStatus {
        // An update judges a task by when its health check failed, however long it took to stop.
        since: if task.is_unhealthy() { old.since } else { now },
        container,
        ..status.clone()
    };
    Some(task)
}
