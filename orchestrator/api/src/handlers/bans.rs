//! `/orch/bans`: clients that may not use published ports.

use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use ipnet::IpNet;
use orch_api_types::orch;
use orch_core::control::{BanCommand, Command};
use orch_core::objects::ban::Until;
use orch_units::{parse_ban_range, show_range};
use orchd_cluster::manager::now;
use serde_json::Value;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::server::turns::Turns;
use crate::wire::extract::JsonBody;

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/bans", get(list).post(add))
        .route("/orch/bans/remove", post(remove))
}

async fn list(State(api): State<Api>, turns: Turns) -> Result<Json<Vec<orch::Ban>>, ApiError> {
    let (state, now) = (api.manager()?.state(), now());
    let _turn = turns.encoder().await;
    let bans = state.bans().filter(|ban| !ban.until.is_over(now));
    let shown = bans.map(|ban| orch::Ban {
        range: show_range(ban.range),
        reason: ban.reason.clone(),
        updated_at: rfc3339(ban.meta.updated_at),
        expires_at: match ban.until {
            Until::Time(end) => Some(rfc3339(end)),
            Until::Removed => None,
        },
    });
    Ok(Json(shown.collect()))
}

async fn add(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let (spec, ranges) = parse(body)?;
    let command = BanCommand::Add {
        ranges,
        duration: spec.seconds.map(Duration::from_secs),
        reason: spec.reason,
    };
    caller.run(&api.manager()?, Command::Ban(command)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<Json<orch::Unbanned>, ApiError> {
    let ((_, ranges), manager) = (parse(body)?, api.manager()?);
    let state = manager.state();
    let is_missing = |range: &&IpNet| state.ban(range).is_none_or(|ban| ban.until.is_over(now()));
    let missing = ranges
        .iter()
        .filter(is_missing)
        .copied()
        .map(show_range)
        .collect();
    caller
        .run(&manager, Command::Ban(BanCommand::Remove(ranges)))
        .await?;
    Ok(Json(orch::Unbanned { missing }))
}

fn parse(body: Value) -> Result<(orch::BanSpec, Vec<IpNet>), ApiError> {
    let invalid = |error| ApiError::bad_request(format!("invalid ban: {error}"));
    let spec: orch::BanSpec = serde_json::from_value(body).map_err(invalid)?;
    let ranges: Result<_, _> = spec.ranges.iter().map(|it| parse_ban_range(it)).collect();
    Ok((spec, ranges.map_err(ApiError::bad_request)?))
}
