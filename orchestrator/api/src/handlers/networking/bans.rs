//! `/orch/bans`: clients that may not use published ports.

use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use ipnet::IpNet;
use orch_api_types::orch;
use orch_core::control::{BanCommand, Command};
use orch_core::objects::ban::{BanOwner, Until};
use orch_units::{parse_ban_range, show_range};
use orchd_cluster::manager::now;
use serde_json::Value;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::server::turns::Turns;
use crate::wire::extract::{JsonBody, Params};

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
        expires_at: expiry(ban.until),
        owners: ban.owners_at(now).map(show_owner).collect(),
    });
    Ok(Json(shown.collect()))
}

fn show_owner(owner: BanOwner) -> orch::BanOwner {
    orch::BanOwner {
        name: owner.name,
        reason: owner.reason,
        expires_at: expiry(owner.until),
    }
}

fn expiry(until: Until) -> Option<String> {
    match until {
        Until::Time(end) => Some(rfc3339(end)),
        Until::Removed => None,
    }
}

/// The owner that a request names.
fn owner(params: &Params) -> Option<String> {
    let name = params.text("owner");
    (!name.is_empty()).then(|| name.to_owned())
}

async fn add(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let ((spec, ranges), manager) = (parse(body)?, api.manager()?);
    let command = BanCommand::Add {
        ranges,
        duration: spec.seconds.map(Duration::from_secs),
        reason: spec.reason,
        owner: owner(&params),
    };
    caller.run(&manager, Command::Ban(command)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<Json<orch::Unbanned>, ApiError> {
    let ((_, ranges), manager) = (parse(body)?, api.manager()?);
    let state = manager.state();
    let owner = owner(&params);
    let is_meant = |known: BanOwner| owner.as_ref().is_none_or(|name| known.name == *name);
    let is_missing = |range: &&IpNet| {
        state
            .ban(range)
            .is_none_or(|ban| !ban.owners_at(now()).any(is_meant))
    };
    let missing = ranges
        .iter()
        .filter(is_missing)
        .copied()
        .map(show_range)
        .collect();
    let command = match owner {
        Some(owner) => BanCommand::Lift { ranges, owner },
        None => BanCommand::Remove(ranges),
    };
    caller.run(&manager, Command::Ban(command)).await?;
    Ok(Json(orch::Unbanned { missing }))
}

fn parse(body: Value) -> Result<(orch::BanSpec, Vec<IpNet>), ApiError> {
    let invalid = |error| ApiError::bad_request(format!("invalid ban: {error}"));
    let spec: orch::BanSpec = serde_json::from_value(body).map_err(invalid)?;
    let ranges: Result<_, _> = spec.ranges.iter().map(|it| parse_ban_range(it)).collect();
    Ok((spec, ranges.map_err(ApiError::bad_request)?))
}
