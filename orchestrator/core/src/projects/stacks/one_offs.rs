//! Removes the service of `compose run -d --rm` once its command has exited.

use std::collections::BTreeSet;

use orch_common::Cause;
use orch_project::labels::{AUTO_REMOVE, ONE_OFF};

use crate::base::ids::ServiceId;
use crate::control;
use crate::objects::Task;
use crate::store::{State, Tx};
use crate::tasks::task_state::TaskState;

/// The services that have become due for removal since the state `before`.
pub(super) fn finished(before: &State, state: &State) -> BTreeSet<ServiceId> {
    let changed = state.changed_tasks(before).filter_map(|change| change.new);
    let ids = changed
        .filter(|task| has_exited(task))
        .filter_map(|task| task.service());
    ids.filter(|id| is_due(state, id)).cloned().collect()
}

pub(super) fn remove(tx: &mut Tx<'_>, id: &ServiceId) {
    if is_due(tx, id) {
        // This fails only for a service that does not exist.
        control::remove_service(tx, id).unwrap_or_default();
    }
}

fn is_due(state: &State, id: &ServiceId) -> bool {
    let is_asked = state.service(id).is_some_and(|service| {
        let labels = &service.spec.labels;
        labels.contains_key(AUTO_REMOVE) && labels.contains_key(ONE_OFF)
    });
    is_asked
        && state
            .tasks_of(Some(id))
            .all(|task| task.status.state.is_terminal())
}

/// A task that could not start stays, so that the client can report why.
fn has_exited(task: &Task) -> bool {
    let status = &task.status;
    status.state == TaskState::Complete
        || (status.state == TaskState::Failed && status.cause.is_none_or(Cause::follows_start))
}
