//! `/orch/rebalance`: asks for a rebalancing, and shows its progress.

use axum::Json;
use axum::extract::State;
use orch_api_types::orch;
use orch_core::base::ids::{ServiceId, TaskId};
use orch_core::control::{Command, find_service, task_name};
use orch_core::objects::Service;
use orch_core::store::State as Store;
use orch_core::tasks::orchestrate::rebalance::why_fixed;
use serde_json::Value;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::wire::extract::JsonBody;

/// The services of a request, which names them in a list or asks for `"all"`. Empty means all.
pub fn services(state: &Store, asked: &Value) -> Result<Vec<ServiceId>, ApiError> {
    if asked == "all" {
        return Ok(Vec::new());
    }
    let refused = || ApiError::bad_request("specify a list of services to rebalance, or \"all\"");
    let names = asked.as_array().filter(|names| !names.is_empty());
    let find = |name: &Value| {
        Ok(find_service(state, name.as_str().ok_or_else(refused)?)?
            .id
            .clone())
    };
    names.ok_or_else(refused)?.iter().map(find).collect()
}

/// `POST /orch/rebalance` with `{"Services": [NAME, ...]}` or `{"Services": "all"}`.
/// Answers with the names of the services that get a turn.
pub async fn begin(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<Json<orch::RebalanceStarted>, ApiError> {
    let manager = api.manager()?;
    let state = manager.state();
    let ids = services(&state, &body["Services"])?;
    let asked = state.services().filter(|service| match ids.is_empty() {
        true => why_fixed(&service.spec).is_none() && !service.is_updating(),
        false => ids.contains(&service.id),
    });
    let names = asked.map(|service| service.spec.name.clone()).collect();
    let answer = orch::RebalanceStarted { waiting: names };
    caller.run(&manager, Command::Rebalance(ids)).await?;
    Ok(Json(answer))
}

/// `GET /orch/rebalance`: the services that are not done, the move under way, and why the last
/// rebalancing of a service was given up.
pub async fn progress(State(api): State<Api>) -> Result<Json<orch::Rebalancing>, ApiError> {
    let state = api.manager()?.state();
    let waiting = state
        .rebalancing()
        .map(|service| service.spec.name.clone())
        .collect();
    let first = state.rebalancing().next();
    let moving = first.and_then(|service| show_move(&state, service));
    let failed = state.services().filter_map(|service| {
        let why = service.balance.as_ref()?.failure.as_ref()?;
        Some((service.spec.name.clone(), why.clone()))
    });
    Ok(Json(orch::Rebalancing {
        waiting,
        moving,
        failed: failed.collect(),
    }))
}

fn show_move(state: &Store, service: &Service) -> Option<orch::Move> {
    let moving = service.balance.as_ref()?.moving.as_ref()?;
    let host = |task: &TaskId| Some(state.node(state.task(task)?.node.as_ref()?)?.name());
    Some(orch::Move {
        service: service.spec.name.clone(),
        task: moving.new.to_string(),
        name: task_name(state, state.task(&moving.new)?),
        from: host(&moving.old).map(str::to_owned),
        to: host(&moving.new).map(str::to_owned),
    })
}
