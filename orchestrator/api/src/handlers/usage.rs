//! `/orch/usage`: what nodes, services and tasks use.

use axum::Json;
use axum::extract::State;
use orch_api_types::orch;
use orch_core::control::find_service;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::usage::{is_running, summary_for, task};
use crate::error::ApiError;
use crate::wire::extract::Params;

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
        shown.tasks = tasks.map(|running| task(&usage, running)).collect();
    }
    Ok(Json(shown))
}
