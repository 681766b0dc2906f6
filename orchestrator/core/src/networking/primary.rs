//! Which task gets the clients of a service with `orch.endpoint.primary`.
//!
//! The tasks elect their primary and fence the others. Nodes only ask them, and report the answers.
//! A node that does not respond cannot withdraw a claim, so the latest claim wins.

use std::sync::Arc;

use crate::base::ids::ServiceId;
use crate::base::planted::{self, Fault};
use crate::objects::{Service, Task};
use crate::store::{State, Tx};

/// The task that gets the service's clients; `None` if no task claims them, or if all share them.
///
/// It keeps them while its node does not respond, until another task claims them. Only orchd may be
/// down there, and then the database has no reason to elect another one.
pub fn of<'a>(state: &'a State, service: &'a Service) -> Option<&'a Arc<Task>> {
    service.spec.options().endpoint.primary.as_ref()?;
    claimants(state, service)
        .filter(|task| is_confirmed(state, task) || task.later_primaries == 0)
        .min_by_key(|task| (!is_confirmed(state, task), task.later_primaries))
}

/// Whether a service has tasks that could serve, but refuses clients because none is its primary.
pub(crate) fn is_awaited(state: &State, service: &Service) -> bool {
    service.spec.options().endpoint.primary.is_some()
        && of(state, service).is_none()
        && state
            .tasks_of(Some(&service.id))
            .any(|task| task.is_active())
}

/// The tasks that could serve, and have passed their last check.
pub(crate) fn claimants<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = state.tasks_of(Some(&service.id));
    tasks.filter(|task| task.is_active() && task.status.claims_primary())
}

/// Whether a task's node would report a change of its answer.
pub(crate) fn is_confirmed(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    node.is_some_and(|node| node.may_serve())
}

/// Ranks the new claim of `task` before all others of its service.
pub(crate) fn promote(tx: &mut Tx<'_>, task: &mut Task) {
    task.later_primaries = 0;
    if planted::is(Fault::KeepEarlierPrimary) {
        return;
    }
    let earlier = tx
        .tasks_of(task.service())
        .filter(|other| other.status.claims_primary() && !other.status.state.is_terminal());
    for mut other in Vec::from_iter(earlier.map(|other| Task::clone(other))) {
        other.later_primaries = other.later_primaries.saturating_add(1);
        tx.put(other);
    }
}

/// Ranks a confirmed claim first again once it has outlasted all later ones. Otherwise its task
/// would lose the clients whenever its node stopped responding.
pub(crate) fn reinstate(tx: &mut Tx<'_>, service: &ServiceId) {
    let claiming = tx
        .tasks_of(Some(service))
        .filter(|task| task.status.claims_primary() && !task.status.state.is_terminal());
    let latest = claiming.min_by_key(|task| task.later_primaries).cloned();
    if let Some(task) = latest.filter(|task| task.later_primaries > 0 && is_confirmed(tx, task)) {
        tx.put(Task {
            later_primaries: 0,
            ..Task::clone(&task)
        });
    }
}

/// A task's name and node, such as `db.1 on n2`.
pub fn describe(state: &State, service: &Service, task: &Task) -> String {
    let slot = task.slot().map(ToString::to_string).unwrap_or_default();
    match task.node.as_ref().and_then(|id| state.node(id)) {
        Some(node) => format!("{}.{slot} on {}", service.spec.name, node.name()),
        None => format!("{}.{slot}", service.spec.name),
    }
}
