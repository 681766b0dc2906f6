//! Waits until every replica of a service has started, as `docker compose up -d` does. Unlike
//! convergence, this is also met by a process that exits.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use serde_json::{Value, json};

use super::{POLL, text};
use crate::client::{Client, segment};
use crate::model::{Service, Task};
use crate::output;
use crate::progress::Display;
use crate::spec::schedule;
use crate::view::task_error;

/// A rejected task may start on another node. After this many, it will not.
const MAX_REJECTIONS: usize = 3;

/// A service before it is deployed.
#[derive(Debug, Default)]
pub struct Before {
    /// Its tasks that had ended.
    ended: BTreeSet<String>,
    /// When its last update began.
    update: Option<String>,
}

impl Before {
    /// Asks about a service, if it exists.
    pub async fn of(client: &Client, service: Option<&Value>) -> Result<Self> {
        let Some(service) = service else {
            return Ok(Self::default());
        };
        let tasks = tasks(client, json!({"service": {text(&service["ID"]): true}})).await?;
        Ok(Self {
            ended: tasks
                .into_iter()
                .filter(Task::is_over)
                .map(|task| task.id)
                .collect(),
            update: service["UpdateStatus"]["StartedAt"]
                .as_str()
                .map(str::to_owned),
        })
    }
}

/// The tasks that match these filters.
pub async fn tasks(client: &Client, filters: Value) -> Result<Vec<Task>> {
    Ok(client
        .get("/tasks")
        .query("filters", &filters.to_string())
        .json()
        .await?)
}

/// Waits for the service with this ID. Fails if a replica cannot start, or its update stops.
pub async fn wait(client: &Client, id: &str, before: &Before, quiet: bool) -> Result<()> {
    let mut display = Display::new(quiet);
    loop {
        let filters = json!({"id": {id: true}}).to_string();
        let listed = client
            .get("/services")
            .query("status", "true")
            .query("filters", &filters);
        let service = match listed.json::<Vec<Service>>().await?.pop() {
            Some(service) => service,
            None => {
                client
                    .get(&format!("/services/{}", segment(id)))
                    .json()
                    .await?
            }
        };
        if schedule::is_asked(&service.spec.labels) {
            return Ok(());
        }
        let tasks = tasks(
            client,
            json!({"service": {id: true}, "_up-to-date": {"true": true}}),
        )
        .await?;
        let observed = observe(&service, &tasks, before);
        let Ok(Some(state)) = observed else {
            display.finish(&[])?;
            if let Some(canary) = service.canary_update() {
                output::diagnostic(&format!("{}: {}", service.spec.name, canary.message));
            }
            return observed.map(drop);
        };
        display.lines(&[format!("{}: {state}", service.spec.name)])?;
        tokio::time::sleep(POLL / 2).await;
    }
}

/// What is still waited for, if anything. `tasks` are those with the current spec.
fn observe(service: &Service, tasks: &[Task], before: &Before) -> Result<Option<String>> {
    let mode = &service.spec.mode;
    let is_global = mode.global.is_some() || mode.global_job.is_some();
    let mut replicas: BTreeMap<(u64, &str), Vec<&Task>> = BTreeMap::new();
    for task in tasks.iter().filter(|task| !before.ended.contains(&task.id)) {
        replicas
            .entry((task.slot, if is_global { &task.node_id } else { "" }))
            .or_default()
            .push(task);
    }
    let has_started = |task: &&Task| match task.status.state.as_str() {
        "running" => task.desired_state == "running" || mode.is_job(),
        _ => task.status.has_run_and_ended(),
    };
    let (started, waiting): (Vec<_>, Vec<_>) = replicas
        .into_values()
        .partition(|tasks| tasks.iter().any(has_started));
    check_replicas(service, &waiting)?;
    check_update(service, tasks, before)?;
    let wanted = match (mode.replicated, mode.replicated_job) {
        (Some(replicated), _) => replicated.replicas.unwrap_or(1),
        (_, Some(job)) => job
            .total_completions
            .unwrap_or(1)
            .min(job.max_concurrent.unwrap_or(1)),
        (None, None) => service
            .service_status
            .as_ref()
            .map_or(0, |status| status.desired_tasks),
    };
    if started.len() as u64 >= wanted || (service.canary_update().is_some() && !started.is_empty())
    {
        return Ok(None);
    }
    let current = waiting.iter().flatten().max_by_key(|task| &task.created_at);
    let cause = current.and_then(|task| cause_of_delay(task));
    let cause = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
    Ok(Some(format!(
        "{} of {wanted} started{cause}",
        started.len()
    )))
}

/// What a task that has not started is waiting for, unless it only repeats the task's state.
fn cause_of_delay(task: &Task) -> Option<String> {
    let status = &task.status;
    if !status.err.is_empty() {
        return Some(task_error(task));
    }
    match status.state.as_str() {
        "pending" => Some(status.message.clone()),
        _ => status.progress().map(str::to_owned),
    }
}

fn failure(service: &Service, task: &Task) -> String {
    let name = &service.spec.name;
    format!("{}: see \"orchctl why {name}\"", task_error(task))
}

/// Fails if a replica that has not started, given by its tasks, will not start.
fn check_replicas(service: &Service, waiting: &[Vec<&Task>]) -> Result<()> {
    for tasks in waiting {
        let mut rejected = tasks.iter().filter(|task| task.status.state == "rejected");
        let failed = tasks.iter().find(|task| task.status.state == "failed");
        if let Some(task) = failed.or(rejected.nth(MAX_REJECTIONS - 1)) {
            bail!(failure(service, task));
        }
    }
    Ok(())
}

/// Fails if the update that the deployment began is paused or rolled back.
fn check_update(service: &Service, tasks: &[Task], before: &Before) -> Result<()> {
    let stopped = service
        .update_status
        .as_ref()
        .filter(|update| update.started_at != before.update || update.state.ends_with("paused"))
        .filter(|update| update.state == "paused" || update.state.starts_with("rollback"));
    let Some(update) = stopped else {
        return Ok(());
    };
    match tasks.iter().find(|task| !task.status.err.is_empty()) {
        Some(task) => bail!("{}: {}", update.message, failure(service, task)),
        None => bail!("{}", update.message),
    }
}
