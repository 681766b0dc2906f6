//! What keeps a group awake although it has no clients.

use orch_project::graph::Condition;
use orch_project::readiness::{Baseline, Goal, Readiness, WaitKind, judge};

use super::is_needed_as;
use crate::objects::{Cause, Check, Service, Task};
use crate::store::State;
use crate::tasks::orchestrate::{cron, service_view};
use crate::tasks::task_state::{DesiredState, TaskState};

/// The work that keeps a group from falling asleep, even without clients.
pub fn sleep_obstacle(state: &State, group: &str) -> Option<String> {
    state.sleepers(group).find_map(|service| {
        let mut tasks = state.tasks_of(Some(&service.id));
        let work = if awaits_memory(state, service, group) {
            "waits for memory"
        } else if service.is_updating() && is_advancing(state, service) {
            "has an update that is not complete"
        } else if is_running_job(state, service) {
            "is a running job"
        } else if tasks.any(|task| is_starting(state, task)) {
            "is starting"
        } else {
            return None;
        };
        Some(format!("service {} {work}", service.spec.name))
    })
}

/// Once there is no room and no command waits for it, the stack sleeps like any broken one.
fn awaits_memory(state: &State, service: &Service, group: &str) -> bool {
    state.tasks_of(Some(&service.id)).any(|task| {
        task.awaits_memory()
            && (task.status.cause != Some(Cause::Unschedulable) || state.has_plan(group))
    })
}

/// Whether a service's update can be expected to end without a user's help.
fn is_advancing(state: &State, service: &Service) -> bool {
    let Some(update) = service
        .update_status
        .as_ref()
        .filter(|update| update.is_in_progress())
    else {
        return false;
    };
    let view = service_view(state, service);
    let earlier = state
        .tasks_of(Some(&service.id))
        .filter(|task| !task.is_wanted() && task.meta.created_at < update.started_at);
    let baseline = Baseline {
        ended: earlier.map(|task| task.id.to_string()).collect(),
        ..view.before_start()
    };
    match judge(&view, &baseline, Goal::Ready) {
        Readiness::Ready(_) => true,
        Readiness::Waiting(wait) => wait.kind != WaitKind::Stalled,
        Readiness::Failed(_) => false,
    }
}

fn is_running_job(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_of(Some(&service.id));
    if service.runs_once() {
        let is_held = tasks.any(|task| task.awaits_memory())
            && !state
                .tasks_of(Some(&service.id))
                .any(|task| task.occupies_node());
        return cron::still_works(state, service) && !is_held;
    }
    is_needed_as(state, service, Condition::Completed)
        && tasks.any(|task| task.is_active() && !follows_failure(state, task))
}

fn is_starting(state: &State, task: &Task) -> bool {
    let container = task.status.container.as_ref();
    task.desired == DesiredState::Running
        && (TaskState::Assigned..=TaskState::Starting).contains(&task.status.state)
        && !task.is_unhealthy()
        && container.and_then(|container| container.check) != Some(Check::Unhealthy)
        && !follows_failure(state, task)
}

/// A crash loop always has such a task.
fn follows_failure(state: &State, task: &Task) -> bool {
    let replaced = task
        .replaces
        .as_ref()
        .and_then(|old| state.task(old.task.as_ref()?));
    replaced.is_some_and(|old| {
        old.has_failed() && !old.has_slept && old.spec_version == task.spec_version
    })
}
