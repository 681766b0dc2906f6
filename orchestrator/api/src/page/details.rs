//! What the web UI asks for while the details of one service or node are open.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use orch_core::control::{find_node, find_service, task_name};
use orch_core::objects::mount::{Mount, MountSource};
use orch_core::objects::service::UpdateOrder;
use orch_core::objects::task::{ResourceAmounts, RestartCondition};
use orch_core::objects::{Labels, Meta, Node, Service, Task};
use orch_core::store::State as Store;
use orch_core::usage::Usage;
use orch_core::volumes::volume_lifecycle::{Departure, left_behind};
use orch_units::bytes_size;
use orchd_cluster::manager::now;
use serde::Serialize;

use super::actions;
use super::audience::Audience;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::millis;
use crate::error::ApiError;
use crate::redact::{hide_command, plain_error};
use crate::wire::extract::Path;

/// Tasks that are listed.
const TASKS: usize = 100;

/// Names of settings with their values. A setting without a value is left out.
type Settings = Vec<(&'static str, Vec<String>)>;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Details {
    created: u64,
    settings: Settings,
    tasks: Vec<TaskRow>,
    /// The number of all tasks.
    total: usize,
    /// What the login can do to the object now.
    actions: Vec<&'static str>,
    /// What some of them would do.
    effects: BTreeMap<&'static str, Vec<String>>,
    may_read_logs: bool,
    /// What the user should know before a drain.
    warnings: Vec<String>,
    /// The object's version, which an action has to name.
    revision: u64,
    replicas: Option<u64>,
}

#[derive(Serialize)]
struct TaskRow {
    id: String,
    name: String,
    service: Option<String>,
    node: Option<String>,
    state: &'static str,
    tone: &'static str,
    since: u64,
    error: String,
    cpu: Option<u64>,
    memory: Option<u64>,
}

pub fn router(api: Api) -> Router {
    Router::new()
        .route("/details/service/{id}", get(of_service))
        .route("/details/node/{id}", get(of_node))
        .with_state(api)
}

/// Its settings, and its current and earlier tasks, the newest first.
async fn of_service(
    State(api): State<Api>,
    Path(id): Path,
    caller: Caller,
) -> Result<Json<Details>, ApiError> {
    let usage = api.manager()?.usage().await;
    let (state, service) = (usage.state(), find_service(usage.state(), &id)?);
    let mut tasks = Vec::from_iter(state.tasks_of(Some(&service.id)).map(AsRef::as_ref));
    tasks.sort_by_key(|task| Reverse(task.meta.created_at));
    let settings = service_settings(state, &service);
    let actions = actions::for_service(state, &caller, &service);
    let rollback = actions
        .contains(&"rollback")
        .then(|| ("rollback", actions::rollback_effects(state, &service)));
    Ok(Json(Details {
        actions,
        effects: BTreeMap::from_iter(rollback),
        may_read_logs: actions::may_call(&caller, "GET /logs/{id}"),
        replicas: service.spec.replicas(),
        ..details(
            &usage,
            &Audience::of(&caller),
            &service.meta,
            settings,
            &tasks,
        )
    }))
}

/// Its description, and its tasks, the largest first.
async fn of_node(
    State(api): State<Api>,
    Path(id): Path,
    caller: Caller,
) -> Result<Json<Details>, ApiError> {
    let usage = api.manager()?.usage().await;
    let (state, node) = (usage.state(), find_node(usage.state(), &id)?);
    let tasks = state.tasks_on(&node.id).map(AsRef::as_ref);
    let mut tasks = Vec::from_iter(tasks.filter(|of| of.service().is_some() && of.occupies_node()));
    tasks.sort_by_key(|task| Reverse(usage.of_task(task).and_then(|of| of.memory)));
    tasks.retain(|task| caller.sees_task(state, task));
    let actions = actions::for_node(state, &caller, &node);
    let warnings = actions
        .contains(&"drain")
        .then(|| left_behind(state, now(), &node, Departure::Drain));
    Ok(Json(Details {
        actions,
        warnings: warnings.unwrap_or_default(),
        ..details(
            &usage,
            &Audience::of(&caller),
            &node.meta,
            node_settings(&node),
            &tasks,
        )
    }))
}

fn details(
    usage: &Usage,
    audience: &Audience,
    meta: &Meta,
    mut settings: Settings,
    tasks: &[&Task],
) -> Details {
    settings.retain(|(_, values)| !values.is_empty());
    Details {
        created: millis(meta.created_at),
        actions: Vec::new(),
        effects: BTreeMap::new(),
        may_read_logs: false,
        warnings: Vec::new(),
        revision: meta.version,
        replicas: None,
        settings,
        tasks: tasks
            .iter()
            .take(TASKS)
            .map(|task| row(usage, audience, task))
            .collect(),
        total: tasks.len(),
    }
}

fn row(usage: &Usage, audience: &Audience, task: &Task) -> TaskRow {
    let (state, sample) = (
        usage.state(),
        usage.of_task(task).copied().unwrap_or_default(),
    );
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let service = task.service().and_then(|id| state.service(id));
    let is_lost = task.occupies_node() && node.is_some_and(|node| !node.may_serve());
    TaskRow {
        id: task.id.to_string(),
        name: task_name(state, task),
        service: service.map(|of| of.spec.name.clone()),
        node: node.map(|of| of.name().to_owned()),
        state: if is_lost {
            "unknown"
        } else {
            task.status.state.as_str()
        },
        tone: match task.status.state.is_terminal() {
            _ if task.has_failed() || is_lost => "bad",
            true => "idle",
            false if task.is_serving() => "good",
            false => "busy",
        },
        since: millis(task.status.since),
        error: plain_error(
            &audience.error(&task.status.error),
            &task.spec.container.image,
        ),
        cpu: sample.cpu,
        memory: sample.memory,
    }
}

/// Without commands, and without the values of variables and options: they may be passwords.
fn service_settings(state: &Store, service: &Service) -> Settings {
    let (spec, task) = (&service.spec, &service.spec.task);
    let networks = spec
        .networks()
        .iter()
        .map(|config| match state.network(&config.target) {
            Some(of) if of.spec.is_encrypted() => format!("{} (encrypted)", of.spec.name),
            Some(of) => of.spec.name.clone(),
            None => config.target.to_string(),
        });
    let files = task
        .container
        .files
        .iter()
        .filter_map(|mount| state.file(&mount.file));
    let files = files.map(|file| format!("{} {}", file.kind.as_str(), file.spec.name));
    let variables = task
        .container
        .env
        .iter()
        .filter_map(|entry| entry.split('=').next());
    let update = spec.update.clone().unwrap_or_default();
    let order = match update.order {
        UpdateOrder::StartFirst if spec.one_writer().is_none() => "start-first",
        UpdateOrder::StartFirst | UpdateOrder::StopFirst => "stop-first",
    };
    let restart = match task.restart.as_ref().map(|policy| policy.condition) {
        Some(RestartCondition::None) => "none",
        Some(RestartCondition::OnFailure) => "on-failure",
        Some(RestartCondition::Any) | None => "any",
    };
    vec![
        ("Limits", amounts(task.resources.limits)),
        ("Reservations", amounts(task.resources.reservations)),
        ("Constraints", task.placement.constraints.to_source()),
        ("Spread over", task.placement.preferences.clone()),
        ("Networks", networks.collect()),
        ("Mounts", task.container.mounts.iter().map(mount).collect()),
        ("Files", files.collect()),
        ("Variables", variables.map(str::to_owned).collect()),
        ("Restart condition", vec![restart.to_owned()]),
        (
            "Updates",
            vec![format!("{order}, parallelism {}", update.parallelism)],
        ),
        ("Labels", labels(&spec.labels)),
    ]
}

fn node_settings(node: &Node) -> Settings {
    let host = node.description.clone().unwrap_or_default();
    let capacity = ResourceAmounts {
        nano_cpus: host.nano_cpus,
        memory_bytes: host.memory_bytes,
        pids: 0,
    };
    let versions = [
        format!("Engine {}", host.engine_version),
        format!("orchd {}", host.orchd),
    ];
    vec![
        ("ID", vec![node.id.to_string()]),
        (
            "Address",
            Vec::from_iter(node.status.address.map(|of| of.to_string())),
        ),
        ("Capacity", amounts(capacity)),
        (
            "Platform",
            vec![format!("{}/{}", host.os, host.architecture)],
        ),
        ("Versions", versions.into()),
        ("Labels", labels(&node.spec.labels)),
        ("Engine labels", labels(&host.engine_labels)),
    ]
}

fn amounts(of: ResourceAmounts) -> Vec<String> {
    let all = [
        (of.nano_cpus, format!("{} CPUs", of.nano_cpus as f64 / 1e9)),
        (
            of.memory_bytes,
            bytes_size(of.memory_bytes.try_into().unwrap_or(i64::MAX)),
        ),
        (of.pids, format!("{} processes", of.pids)),
    ];
    Vec::from_iter(
        all.into_iter()
            .filter_map(|(amount, text)| (amount > 0).then_some(text)),
    )
}

fn labels(labels: &Labels) -> Vec<String> {
    Vec::from_iter(
        labels
            .iter()
            .map(|(key, value)| format!("{key}={}", hide_command(key, value))),
    )
}

fn mount(mount: &Mount) -> String {
    let source = match &mount.source {
        MountSource::Volume { name, .. } => format!("volume {}", name.as_deref().unwrap_or("")),
        MountSource::Bind { path, .. } => path.clone(),
        MountSource::Tmpfs { .. } => "tmpfs".to_owned(),
    };
    let mode = if mount.read_only { " (read-only)" } else { "" };
    format!("{} at {}{mode}", source.trim_end(), mount.target)
}
