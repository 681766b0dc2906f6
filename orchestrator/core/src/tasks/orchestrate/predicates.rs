//! Questions that several modules ask about tasks and their nodes.

use std::borrow::Cow;
use std::sync::Arc;

use super::slots::Slot;
use crate::objects::node::{Availability, NodeState};
use crate::objects::{Node, Service, ServiceSpec, SlotId, Task};
use crate::store::State;
use crate::tasks::task_state::TaskState;

/// Whether a task runs what its service asks for now (the API's `_up-to-date` filter). Each run of
/// a job needs new tasks.
pub fn is_up_to_date(service: &Service, task: &Task) -> bool {
    let same = || !task.runs_once && task.spec.is_equivalent(&service.spec.task);
    task.spec_version == service.spec_version || same()
}

/// Whether a task was created after another one of its slot. Their times count last, because they
/// may come from leaders whose clocks differ.
pub(super) fn is_newer(task: &Task, other: &Task) -> bool {
    let replaces = |new: &Task, old: &Task| {
        let mut replacement = new.replaces.iter();
        replacement.any(|replacement| replacement.task.as_ref() == Some(&old.id))
    };
    replaces(task, other)
        || (!replaces(other, task) && task.meta.created_at > other.meta.created_at)
}

/// The service as its slots must run it: with the stable spec while a canary tries the new one.
/// The result must not be stored.
pub(super) fn stable(service: &Service) -> Cow<'_, Service> {
    let Some((phase, stable)) = service.canary().zip(service.previous_spec.as_deref()) else {
        return Cow::Borrowed(service);
    };
    Cow::Owned(Service {
        spec: ServiceSpec {
            mode: service.spec.mode.clone(),
            ..stable.clone()
        },
        spec_version: phase.stable_version,
        ..service.clone()
    })
}

/// Whether a task runs on a paused node. It stays there even if the node's labels or role change.
pub(super) fn runs_on_paused_node(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && node_of(state, task).is_some_and(|node| node.spec.availability == Availability::Pause)
}

/// Whether a task's node is drained.
pub(super) fn is_drained(state: &State, task: &Task) -> bool {
    node_of(state, task).is_some_and(|node| node.spec.availability == Availability::Drain)
}

/// Whether a task's node is gone, or down while the task could run elsewhere.
pub(super) fn lost_node(state: &State, task: &Task) -> bool {
    let stays = matches!(task.slot(), Some(SlotId::Node(_)));
    let is_lost = |id| match state.node(id) {
        Some(node) => node.status.state == NodeState::Down && !stays,
        None => true,
    };
    task.node.as_ref().is_some_and(is_lost)
}

/// Whether a task's node is lost or unfit.
pub(super) fn has_failed_node(state: &State, task: &Task) -> bool {
    lost_node(state, task) || node_of(state, task).is_some_and(|node| node.unfit.is_some())
}

/// Whether a task serves clients and may stay on its node.
pub(crate) fn is_settled(state: &State, task: &Task) -> bool {
    let reachable = node_of(state, task).is_some_and(|node| is_working(node));
    task.is_serving() && reachable && !is_drained(state, task)
}

/// The node that a task is on.
pub(super) fn node_of<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Node>> {
    task.node.as_ref().and_then(|id| state.node(id))
}

/// The task that replaces the slot's tasks on drained nodes. If its spec is not the current one,
/// the update replaces it in turn.
pub(super) fn replacement<'a>(state: &State, slot: &'a Slot) -> Option<&'a Arc<Task>> {
    let mut wanted = slot.wanted();
    wanted.find(|t| !is_drained(state, t))
}

/// Whether a new task in that slot could start.
pub(crate) fn takes_tasks(state: &State, slot: &SlotId) -> bool {
    match slot {
        SlotId::Number(_) => true,
        SlotId::Node(id) => state.node(id).is_some_and(|node| node.is_open()),
    }
}

/// Whether a node answers, and can start and stop containers.
pub(super) fn is_working(node: &Node) -> bool {
    node.may_serve() && node.unfit.is_none()
}

/// Whether a task's replacement may run beside it, because the task's node is unfit and may never
/// report its exit. Not if it has started, and has data or is a job, which would run twice.
pub(super) fn is_expendable(state: &State, task: &Task) -> bool {
    let is_unfit =
        node_of(state, task).is_some_and(|node| node.may_serve() && node.unfit.is_some());
    is_unfit && !(task.has_started() && (task.spec.is_stateful() || task.runs_once))
}
