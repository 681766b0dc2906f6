//! `/orch/services/{id}/failed-logs`: what the nodes have kept of a service's failed tasks.
//!
//! These lines are not in Docker's own route, because Docker's client inspects the task of each
//! line, and fails if that is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures_util::{StreamExt as _, stream};
use orch_api_types::orch::{self, FailedLine, FailedTask};
use orch_core::base::ids::{NodeId, ServiceId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::control::find_service;
use orch_core::store::State as Store;
use orchd_cluster::rpc::control::Control;
use orchd_node::failed_logs::FailedLogs;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::audit;
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::call;
use crate::peers::logs::nanoseconds;
use crate::wire::extract::{Params, Path};

/// A node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/node-failed-logs";
/// The same for deleting the logs of removed services.
pub const REMOVAL_PATH: &str = "/orch/node-failed-logs/remove";
/// The services that are removed within this time share one request to each node.
const REMOVAL_DELAY: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(5);
const ENGINE_TIMEOUT: Duration = Duration::from_secs(2);
const PARALLEL_NODES: usize = 32;
/// A task that is created this soon after its service has no predecessor.
const FIRST_TASKS: Duration = Duration::from_millis(500);
/// Tasks in one response.
const MAX_TASKS: usize = 500;

/// What a node is asked for.
#[derive(Serialize, Deserialize)]
pub struct Query {
    node: NodeId,
    service: ServiceId,
    period: RangeInclusive<Timestamp>,
    /// The tasks in the history. Their whole logs can be read while they have their containers.
    listed: BTreeSet<TaskId>,
}

/// What it has.
#[derive(Default, Serialize, Deserialize)]
pub struct Found {
    tasks: Vec<FailedTask>,
    /// Failures that may be in the period, and whose logs it no longer has.
    dropped: u64,
}

/// `GET`, with `since` and `until`.
pub async fn read(
    State(api): State<Api>,
    Path(id): Path,
    params: Params,
) -> Result<Json<orch::FailedLogs>, ApiError> {
    let manager = api.manager()?;
    let service = find_service(&manager.state(), &id)?;
    let (since, until) = (params.moment("since")?, params.moment("until")?);
    Ok(Json(
        gather(&manager, &service.id, since.unwrap_or(0), until).await,
    ))
}

/// Asks all nodes: the cluster has forgotten where these tasks ran.
pub async fn gather(
    manager: &Control,
    service: &ServiceId,
    since: u64,
    until: Option<u64>,
) -> orch::FailedLogs {
    let state = manager.state();
    let since = Timestamp::from_nanos(since);
    let until = Timestamp::from_nanos(until.unwrap_or(u64::MAX));
    let nodes = state.nodes().filter(|node| node.description.is_some());
    let requests = Vec::from_iter(nodes.map(|node| {
        let listed = state
            .tasks_of(Some(service))
            .filter(|task| task.node.as_ref() == Some(&node.id));
        let query = Query {
            node: node.id.clone(),
            service: service.clone(),
            period: since..=until,
            listed: listed.map(|task| task.id.clone()).collect(),
        };
        ask(manager, node.name(), query)
    }));
    let mut responses = stream::iter(requests).buffer_unordered(PARALLEL_NODES);
    let (mut tasks, mut dropped, mut omitted) = (Vec::new(), 0_u64, 0);
    let mut warnings = Vec::from_iter(history_warning(&state, service, since));
    while let Some(response) = responses.next().await {
        match response {
            Ok(found) => {
                dropped = dropped.saturating_add(found.dropped);
                tasks.extend(found.tasks);
                tasks.sort_by(|one, other| one.failed_at.cmp(&other.failed_at));
                omitted += tasks.drain(..tasks.len().saturating_sub(MAX_TASKS)).count();
            }
            Err(warning) => warnings.push(warning),
        }
    }
    warnings
        .extend((dropped > 0).then(|| format!("up to {dropped} more failed tasks were not kept")));
    warnings.extend(
        (omitted > 0).then(|| format!("{omitted} earlier failed tasks are left out: use --until")),
    );
    orch::FailedLogs { tasks, warnings }
}

async fn ask(manager: &Control, name: &str, query: Query) -> Result<Found, String> {
    let response = timeout(TIMEOUT, call::post(manager, &query.node, NODE_PATH, &query)).await;
    let response = response.unwrap_or_else(|_| Err(ApiError::unavailable("it does not respond")));
    let mut found: Found =
        response.map_err(|error| format!("any earlier failures on {name} are missing: {error}"))?;
    // A node could name another one.
    for task in &mut found.tasks {
        task.node_id = query.node.to_string();
    }
    Ok(found)
}

/// Says from when on the task history is complete, if it is full and that is after `since`.
fn history_warning(state: &Store, service: &ServiceId, since: Timestamp) -> Option<String> {
    let limit = usize::try_from(state.cluster()?.spec.task_history_limit).ok()?;
    let mut slots = BTreeMap::<_, Vec<Timestamp>>::new();
    for task in state.tasks_of(Some(service)) {
        slots
            .entry(task.slot())
            .or_default()
            .push(task.meta.created_at);
    }
    let full = slots.values().filter(|times| times.len() >= limit);
    let start = *full.filter_map(|times| times.iter().min()).max()?;
    let first_tasks = state.service(service)?.meta.created_at + FIRST_TASKS;
    (start > since.max(first_tasks)).then(|| {
        format!(
            "the task history begins at {} (--task-history-limit {limit}); of earlier tasks, only \
             the last lines of failed ones are kept",
            start.to_utc_text()
        )
    })
}

/// Responds at [`NODE_PATH`].
pub async fn read_here(
    State(api): State<Api>,
    Json(mut query): Json<Query>,
) -> Result<Json<Found>, ApiError> {
    // `docker system prune` removes the containers of listed tasks too.
    if !query.listed.is_empty()
        && let Ok(Ok(containers)) =
            timeout(ENGINE_TIMEOUT, api.engine().task_containers(&query.node)).await
    {
        query.listed.retain(|task| containers.contains_key(task));
    }
    let files = FailedLogs::of(api.daemon.options());
    let found = tokio::task::spawn_blocking(move || find(&files, &query)).await;
    Ok(Json(found.map_err(io::Error::other)??))
}

/// The leader's loop that has the nodes delete the logs of removed services, which nobody can read
/// any more. A node that misses this keeps them until they expire.
pub async fn follow_removals(api: Api) {
    api.while_leading(announce_removals).await;
}

async fn announce_removals(manager: Control) -> Option<()> {
    let (mut states, mut before) = (manager.manager().watch(), manager.state());
    loop {
        states.changed().await.ok()?;
        let mut removed = BTreeSet::new();
        let mut note_removals = || {
            let state = manager.state();
            let gone = state
                .changed_services(&before)
                .filter(|change| change.new.is_none());
            removed.extend(gone.filter_map(|change| Some(change.old?.id.clone())));
            before = state;
            !removed.is_empty()
        };
        if !note_removals() {
            continue;
        }
        let collecting = async {
            while states.changed().await.is_ok() {
                note_removals();
            }
        };
        let _elapsed = timeout(REMOVAL_DELAY, collecting).await;
        let mut requests = Vec::new();
        for node in before.nodes() {
            if node.may_serve() {
                requests.push(remove_on(&manager, node.id.clone(), &removed));
            }
        }
        stream::iter(requests)
            .buffer_unordered(PARALLEL_NODES)
            .count()
            .await;
    }
}

async fn remove_on(manager: &Control, node: NodeId, services: &BTreeSet<ServiceId>) {
    let request = call::post(manager, &node, REMOVAL_PATH, services);
    if !matches!(timeout(TIMEOUT, request).await, Ok(Ok(()))) {
        tracing::debug!(%node, "a node keeps the failed logs of removed services");
    }
}

/// Responds at [`REMOVAL_PATH`].
pub async fn remove_here(
    State(api): State<Api>,
    Json(services): Json<BTreeSet<ServiceId>>,
) -> Result<Json<()>, ApiError> {
    let files = FailedLogs::of(api.daemon.options());
    let removed = tokio::task::spawn_blocking(move || files.remove(&services)).await;
    removed.map_err(io::Error::other)??;
    Ok(Json(()))
}

fn find(files: &FailedLogs, query: &Query) -> io::Result<Found> {
    let (mut entries, mut found) = (files.list()?, Found::default());
    entries.retain(|entry| entry.service == query.service);
    let (since, until) = (*query.period.start(), *query.period.end());
    for (index, entry) in entries.iter().enumerate() {
        if entry.failed_at < until
            && entries
                .get(index + 1)
                .is_none_or(|next| next.failed_at > since)
        {
            found.dropped += entry.dropped;
        }
        if entry.failed_at < since || query.listed.contains(&entry.task) {
            continue;
        }
        let Ok(mut log) = files.read(entry) else {
            found.dropped += 1;
            continue;
        };
        log.lines.retain(|line| {
            nanoseconds(&line.time)
                .is_some_and(|time| query.period.contains(&Timestamp::from_nanos(time)))
        });
        if log.lines.is_empty() && entry.failed_at > until {
            continue;
        }
        let lines = log.lines.into_iter().map(|line| FailedLine {
            time: line.time,
            stderr: line.is_stderr,
            text: line.text,
        });
        found.tasks.push(FailedTask {
            id: entry.task.to_string(),
            node_id: String::new(),
            slot: log.slot.unwrap_or_default(),
            failed_at: audit::time(entry.failed_at),
            exit_code: log.exit_code,
            truncated: log.is_truncated,
            lines: lines.collect(),
        });
    }
    Ok(found)
}
