//! Finds the node of a placement group, whose services must see the same local volumes.

use std::sync::Arc;

use super::may_run_on;
use crate::base::planted::{self, Fault};
use crate::objects::node::Availability;
use crate::objects::{Node, Service, Task};
use crate::store::State;

/// The node on which the next task of a grouped service must run: that of the group's oldest task,
/// or else the one with its data. `None` if the task is free to choose for the whole group.
pub(super) fn group_node(state: &State, service: &Service) -> Option<Arc<Node>> {
    if planted::is(Fault::LeaveGroup) {
        return None;
    }
    let members = || state.group_of(service);
    let is_allowed = |node: &Node| {
        node.spec.availability != Availability::Drain
            && members().all(|member| may_run_on(&member.spec.task.placement, node))
    };
    let tasks = members().flat_map(|member| state.tasks_of(Some(&member.id)));
    let placed = tasks
        .filter(|task| task.is_wanted() && task.occupies_node())
        .filter_map(|task| {
            let node = state.node(task.node.as_ref()?)?;
            (is_allowed(node) && !is_failing_over(state, task, node)).then_some((task, node))
        });
    if let Some((_, node)) = placed.min_by_key(|(task, _)| (task.meta.created_at, &task.id)) {
        return Some(Arc::clone(node));
    }
    let claims = members().flat_map(|member| state.claims_of(&member.spec.name, 0..=u64::MAX));
    let latest = claims.max_by_key(|claim| (claim.meta.updated_at, claim.meta.version))?;
    let node = state.node(&latest.current.node)?;
    (is_allowed(node) && !node.is_lost()).then(|| Arc::clone(node))
}

/// Whether the cluster has stopped waiting for a task's node. A task with data waits longer than
/// the others of its group, and holds them back until then.
fn is_failing_over(state: &State, task: &Task, node: &Node) -> bool {
    let is_replacement = |other: &Arc<Task>| {
        other.slot() == task.slot()
            && other.is_wanted()
            && other.meta.created_at > task.meta.created_at
    };
    (!node.may_serve() || node.unfit.is_some())
        && (task.is_given_up || state.tasks_of(task.service()).any(is_replacement))
}
