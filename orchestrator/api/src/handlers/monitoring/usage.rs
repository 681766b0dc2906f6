//! `/orch/usage`: what nodes, services and tasks use.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use orch_api_types::orch;
use orch_core::base::ids::{NodeId, TaskId};
use orch_core::control::find_service;
use orch_core::objects::Task;
use orch_core::usage::TaskDetails;
use orchd_cluster::rpc::control::Control;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::usage::{is_running, summary_for, task};
use crate::error::ApiError;
use crate::peers::call;
use crate::wire::extract::Params;

/// The node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/task-details";
/// The details of nodes that take longer are unknown.
const TIMEOUT: Duration = Duration::from_secs(3);

type Details = BTreeMap<TaskId, TaskDetails>;

/// `GET /orch/usage`. `tasks=true` adds the running tasks: all, or those of `service=NAME`.
pub async fn usage(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
) -> Result<Json<orch::Usage>, ApiError> {
    let (manager, with_tasks) = (api.manager()?, params.truth("tasks")?);
    let only = match params.text("service") {
        "" => None,
        name => Some(find_service(&manager.state(), name)?),
    };
    let usage = manager.usage().await;
    let mut shown = summary_for(&usage, caller.scope());
    if with_tasks {
        let tasks = usage.state().tasks().filter(|task| is_running(task));
        let tasks = tasks.filter(|task| caller.sees_task(usage.state(), task));
        let tasks = tasks.filter(|task| only.iter().all(|of| task.service() == Some(&of.id)));
        let tasks: Vec<&Task> = tasks.map(AsRef::as_ref).collect();
        let by_node = ask_for_details(&manager, &tasks).await;
        for running in tasks {
            let node = running.node.as_ref();
            let details = node.and_then(|node| by_node.get(node)?.get(&running.id));
            shown.tasks.push(task(&usage, running, details));
        }
    }
    Ok(Json(shown))
}

/// Asks the nodes of these tasks.
async fn ask_for_details(manager: &Control, tasks: &[&Task]) -> BTreeMap<NodeId, Details> {
    let state = manager.state();
    let wanted: BTreeSet<&NodeId> = tasks.iter().filter_map(|task| task.node.as_ref()).collect();
    let nodes = state
        .nodes()
        .filter(|node| wanted.contains(&node.id) && node.may_serve())
        .map(|node| node.id.clone())
        .collect();
    call::gather(manager, nodes, NODE_PATH, TIMEOUT).await
}

/// Responds at [`NODE_PATH`].
pub async fn read_here(State(api): State<Api>) -> Json<Details> {
    Json(match api.daemon.task_details() {
        Some(details) => details.read().await,
        None => Details::new(),
    })
}
