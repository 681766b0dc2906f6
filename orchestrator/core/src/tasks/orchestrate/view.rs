//! Shows a service to [`orch_project::readiness::judge`].

use std::time::Duration;

use orch_common::failure::in_short;
use orch_project::readiness::{
    self, Desired, FirstStart, Mode, ServiceView, Sleep, TaskView, Update,
};

use super::predicates::{is_up_to_date, node_of};
use super::trial::{DEFAULT_DEADLINE, has_trials, probation};
use crate::base::ids::TaskId;
use crate::base::time::Timestamp;
use crate::objects::service::{ServiceMode, UpdateState, UpdateStatus};
use crate::objects::task::TaskOwner;
use crate::objects::{Cause, JobRun, Service, ServiceSpec, SleepPhase, StackPlan, Task};
use crate::store::State;
use crate::tasks::task_state::DesiredState;

/// How long the successor of a crashed task must run before a command counts on it.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// A service with all its tasks.
pub fn service_view(state: &State, service: &Service) -> ServiceView {
    let spec = &service.spec;
    let mut tasks = Vec::from_iter(state.tasks_of(Some(&service.id)).map(AsRef::as_ref));
    Task::sort_oldest_first(&mut tasks);
    ServiceView {
        name: spec.name.clone(),
        mode: match spec.mode {
            ServiceMode::Replicated { replicas } => Mode::Replicated(replicas),
            ServiceMode::Global => Mode::Global,
            ServiceMode::ReplicatedJob {
                max_concurrent: concurrent,
                total_completions: total,
            } => Mode::Job { concurrent, total },
            ServiceMode::GlobalJob => Mode::GlobalJob,
        },
        completed: service.job.as_ref().map_or(0, JobRun::completed),
        is_scheduled: service.runs.is_some(),
        is_stopped: service.is_stopped,
        update: service.update_status.as_ref().map(update),
        is_routed: spec.is_routed(),
        has_probation: has_trials(service),
        first_start: None,
        is_recovering: false,
        sleep: sleep(state, service),
        start_time: start_time(spec),
        tasks: tasks
            .into_iter()
            .map(|task| task_view(state, task))
            .collect(),
    }
}

/// What a running step waits for; `None` if its service is gone. Stopping tasks outlive theirs.
pub fn step_view(
    state: &State,
    stored: &StackPlan,
    index: usize,
    now: Timestamp,
) -> Option<ServiceView> {
    let step = &stored.plan.steps[index];
    if !step.stops_tasks() {
        let service = state.stack_service(&stored.stack, &step.name)?;
        return Some(ServiceView {
            first_start: first_start(state, service, stored),
            is_recovering: is_recovering(state, service, stored, now),
            ..service_view(state, service)
        });
    }
    let ids = step.baseline.iter().flat_map(|baseline| &baseline.live);
    let tasks = ids.filter_map(|id| state.task(&TaskId::parse(id).ok()?));
    Some(ServiceView {
        name: step.name.clone(),
        tasks: tasks.map(|task| task_view(state, task)).collect(),
        ..ServiceView::default()
    })
}

fn is_recovering(state: &State, service: &Service, stored: &StackPlan, now: Timestamp) -> bool {
    let is_young = |start: Timestamp| start.awaited(RECOVERY_TIME, now).is_some();
    let follows_crash = |task: &Task| {
        let replaced = task.replaces.as_ref().and_then(|it| it.task.as_ref());
        replaced.and_then(|id| state.task(id)).is_some_and(|old| {
            old.status.cause == Some(Cause::Exited)
                && old.spec_version == task.spec_version
                && old.status.since > stored.meta.created_at
        })
    };
    let mut tasks = state.tasks_of(Some(&service.id));
    !service.runs_once()
        && tasks.any(|it| {
            it.is_serving() && it.running_since.is_some_and(is_young) && follows_crash(it)
        })
}

/// The limits for a routed service that has had no update, and has not served before the plan.
fn first_start(state: &State, service: &Service, stored: &StackPlan) -> Option<FirstStart> {
    let (spec, monitor) = (&service.spec, probation(service));
    if !spec.is_routed() || service.update_status.is_some() || !has_trials(service) {
        return None;
    }
    let serving = state
        .tasks_of(Some(&service.id))
        .filter(|task| task.is_serving());
    let mut starts = serving.filter_map(|task| task.running_since);
    if starts.any(|start| stored.meta.created_at.since(start) > monitor) {
        return None;
    }
    let asked = Duration::from_secs(stored.plan.timeout_seconds);
    let default = DEFAULT_DEADLINE.max(health_check_time(spec)).max(asked);
    let deadline = spec.options().progress_deadline.unwrap_or(default);
    Some(FirstStart { deadline, monitor })
}

fn task_view(state: &State, task: &Task) -> TaskView {
    let (status, container) = (&task.status, task.status.container.as_ref());
    let service = task.service().and_then(|id| state.service(id));
    let drain = match (service, &task.owner) {
        (Some(service), _) => service.spec.options().endpoint.drain,
        (None, TaskOwner::Service { labels, .. }) => labels.options().endpoint.drain,
        (None, TaskOwner::Attachment { .. }) => Duration::ZERO,
    };
    let grace = task.grace_period();
    let before_signal = drain.saturating_add(task.spec.container.options().hooks.stop_time());
    TaskView {
        id: task.id.to_string(),
        replica: task.slot().map(ToString::to_string).unwrap_or_default(),
        state: readiness::State::named(status.state.as_str()),
        desired: match task.desired {
            DesiredState::Ready => Desired::Ready,
            DesiredState::Running => Desired::Running,
            DesiredState::Shutdown => Desired::Shutdown,
            DesiredState::Remove => Desired::Remove,
        },
        is_current: service.is_some_and(|service| is_up_to_date(service, task)),
        is_lost: task.node.is_some() && node_of(state, task).is_none_or(|node| !node.may_serve()),
        cause: status.cause,
        exit_code: container.and_then(|container| container.exit_code),
        health: container.and_then(|container| container.check),
        awaits_port: task.closed_port().is_some(),
        error: in_short(
            &status.error,
            &task.spec.container.image,
            TaskView::MAX_ERROR,
        ),
        message: status.message.clone(),
        stop_time: before_signal.saturating_add(grace.unwrap_or(TaskView::DEFAULT_GRACE)),
    }
}

fn update(status: &UpdateStatus) -> Update {
    Update {
        state: match status.state {
            UpdateState::Updating => readiness::UpdateState::Updating,
            UpdateState::Paused => readiness::UpdateState::Paused,
            UpdateState::Completed => readiness::UpdateState::Completed,
            UpdateState::RollbackStarted => readiness::UpdateState::RollbackStarted,
            UpdateState::RollbackPaused => readiness::UpdateState::RollbackPaused,
            UpdateState::RollbackCompleted => readiness::UpdateState::RollbackCompleted,
        },
        started_at: status.started_at.as_nanos().to_string(),
        message: status.message.clone(),
        is_canary: status.canary.is_some(),
    }
}

fn sleep(state: &State, service: &Service) -> Option<Sleep> {
    if !state.is_asleep(service) {
        return None;
    }
    let group = state.sleep_group(&service.spec.sleep_group()?.to_owned())?;
    let name = &group.name;
    Some(match (group.phase, &group.setback) {
        (SleepPhase::Queued, Some(cause)) => Sleep::Queued(format!("waiting to wake: {cause}")),
        (SleepPhase::Queued, None) => Sleep::Queued("waiting to wake".to_owned()),
        (_, Some(cause)) => Sleep::Asleep(format!("{name} could not wake: {cause}")),
        (_, None) => Sleep::Asleep(format!(
            "{name} has fallen asleep meanwhile: see \"orchctl why {name}\""
        )),
    })
}

fn start_time(spec: &ServiceSpec) -> Duration {
    let pause = spec.update.as_ref().map(|update| {
        update
            .delay
            .saturating_add(update.monitor.unwrap_or_default())
    });
    let deadline = spec.options().progress_deadline.unwrap_or_default();
    health_check_time(spec)
        .max(deadline)
        .saturating_add(pause.unwrap_or_default())
}

/// How long a spec's health check may take to give its verdict.
pub(super) fn health_check_time(spec: &ServiceSpec) -> Duration {
    let check = spec.task.container.healthcheck.as_ref();
    check.map_or(Duration::ZERO, |check| {
        readiness::health_check_time(
            check.start_period.unwrap_or_default(),
            check.interval.unwrap_or_default(),
            check.retries,
        )
    })
}
