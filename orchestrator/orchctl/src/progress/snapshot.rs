//! Shows a service from the API to [`orch_project::readiness::judge`].

use std::time::Duration;

use anyhow::Result;
use orch_api_types::ServiceSpec;
use orch_common::labels::endpoint::DRAIN;
use orch_project::Names;
use orch_project::readiness::{
    Desired, Mode, ServiceView, State, TaskView, Update, UpdateState, health_check_time,
};
use serde_json::{Value, json};

use super::sleep;
use crate::client::{Client, segment};
use crate::model::{Node, Service, Task, UpdateStatus};
use crate::spec::schedule;
use crate::view::task_error;

/// The tasks that match these filters.
pub async fn tasks(client: &Client, filters: Value) -> Result<Vec<Task>> {
    let call = client.get("/tasks").query("filters", &filters.to_string());
    Ok(call.json().await?)
}

/// The IDs of the nodes that are down.
pub async fn lost_nodes(client: &Client) -> Result<Names> {
    let nodes: Vec<Node> = client.get("/nodes").json().await?;
    Ok(nodes
        .into_iter()
        .filter(Node::is_lost)
        .map(|node| node.id)
        .collect())
}

/// Asks the manager about a service and all its tasks.
pub async fn fetch(client: &Client, name: &str) -> Result<ServiceView> {
    let service: Service = client
        .get(&format!("/services/{}", segment(name)))
        .json()
        .await?;
    let all = tasks(client, json!({"service": [service.id]})).await?;
    let current = tasks(
        client,
        json!({"service": [service.id], "_up-to-date": ["true"]}),
    )
    .await?;
    let lost = lost_nodes(client).await?;
    let mut view = service_view(&service, &all, &|node| lost.contains(node));
    let current = Names::from_iter(current.into_iter().map(|task| task.id));
    for task in &mut view.tasks {
        task.is_current = current.contains(&task.id);
    }
    view.sleep = sleep::obstacle(client, &service).await?;
    Ok(view)
}

/// A service with these tasks, which all count as current.
pub fn service_view(
    service: &Service,
    tasks: &[Task],
    is_lost: &dyn Fn(&str) -> bool,
) -> ServiceView {
    let spec = &service.spec;
    let mode = mode(spec);
    let drain = spec
        .labels
        .get(DRAIN)
        .and_then(|text| orch_units::parse_duration(text));
    let mut tasks = Vec::from_iter(tasks);
    tasks.sort_by_key(|task| task.created_at.parse::<jiff::Timestamp>().ok());
    let tasks = tasks.into_iter().map(|task| {
        let mut view = task_view(task);
        view.is_lost = !task.node_id.is_empty() && is_lost(&task.node_id);
        view.stop_time += drain.unwrap_or_default();
        if matches!(mode, Mode::Global | Mode::GlobalJob) {
            view.replica.clone_from(&task.node_id);
        }
        view
    });
    ServiceView {
        name: spec.name.clone(),
        mode,
        is_scheduled: schedule::is_asked(&spec.labels),
        is_stopped: service.stopped,
        update: service.update_status.as_ref().map(update),
        start_time: start_time(spec),
        tasks: tasks.collect(),
        ..ServiceView::default()
    }
}

/// A current task of a replicated service, on a node that is up.
pub fn task_view(task: &Task) -> TaskView {
    let (status, grace) = (&task.status, task.spec.container_spec.stop_grace_period);
    TaskView {
        id: task.id.clone(),
        replica: task.slot.to_string(),
        state: State::named(&status.state),
        desired: match task.desired_state.as_str() {
            "running" | "complete" => Desired::Running,
            "shutdown" => Desired::Shutdown,
            "remove" => Desired::Remove,
            _ => Desired::Ready,
        },
        is_current: true,
        is_lost: false,
        cause: status.cause,
        exit_code: status
            .container_status
            .as_ref()
            .map(|container| container.exit_code),
        health: status.health(),
        awaits_port: false,
        error: task_error(task),
        message: status.message.clone(),
        stop_time: grace.map_or(TaskView::DEFAULT_GRACE, Duration::from_nanos),
    }
}

fn mode(spec: &ServiceSpec) -> Mode {
    match (spec.mode.replicated, spec.mode.replicated_job) {
        (Some(replicated), _) => Mode::Replicated(replicated.replicas.unwrap_or(1)),
        (_, Some(job)) => Mode::Job {
            concurrent: job.max_concurrent.unwrap_or(1),
            total: job.total_completions.unwrap_or(1),
        },
        _ if spec.mode.is_job() => Mode::GlobalJob,
        _ => Mode::Global,
    }
}

fn update(status: &UpdateStatus) -> Update {
    Update {
        state: match status.state.as_str() {
            "updating" => UpdateState::Updating,
            "paused" => UpdateState::Paused,
            "rollback_started" => UpdateState::RollbackStarted,
            "rollback_paused" => UpdateState::RollbackPaused,
            "rollback_completed" => UpdateState::RollbackCompleted,
            _ => UpdateState::Completed,
        },
        started_at: status.started_at.clone().unwrap_or_default(),
        message: status.message.clone(),
        is_canary: status.canary,
    }
}

fn start_time(spec: &ServiceSpec) -> Duration {
    let time = Duration::from_nanos;
    let check = spec.task_template.container_spec.healthcheck.as_ref();
    let check = check.map(|check| {
        health_check_time(
            time(check.start_period),
            time(check.interval),
            check.retries,
        )
    });
    let pause = spec
        .update_config
        .as_ref()
        .map(|update| time(update.delay) + time(update.monitor));
    check
        .unwrap_or_default()
        .saturating_add(pause.unwrap_or_default())
}
