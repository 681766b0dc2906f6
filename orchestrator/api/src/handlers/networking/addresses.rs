//! `/orch/addresses`: floating IPs.

use std::net::IpAddr;
use std::time::Duration;

use axum::extract::State;
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use http::StatusCode;
use orch_api_types::orch;
use orch_core::control::{AddressCommand, Command, find_node};
use orch_core::networking::floating::{
    is_available, is_known_everywhere, problem, quorum_warning, refusal,
};
use orch_core::objects::FloatingIp;
use orch_core::objects::floating::Announce;
use orch_core::store::State as Store;
use orch_dataplane::Check;
use orchd_cluster::rpc::control::Control;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::address::render;
use crate::error::ApiError;
use crate::wire::extract::{JsonBody, Params, Path};

/// How long a request waits for the holder. A node with a dead orchd delays a new address by 15 s.
const TIMEOUT: Duration = Duration::from_secs(20);

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/addresses", get(list).post(create))
        .route("/orch/addresses/{address}", delete(remove))
        .route("/orch/addresses/{address}/move", post(move_to))
}

fn parse(text: &str) -> Result<IpAddr, ApiError> {
    let expected = "expected an IPv4 or IPv6 address without a prefix length";
    let invalid = |_| ApiError::bad_request(format!("invalid address {text:?}: {expected}"));
    Ok(text.parse::<IpAddr>().map_err(invalid)?.to_canonical())
}

async fn list(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<Vec<orch::Address>>, ApiError> {
    let state = api.manager()?.state();
    let is_seen = |name: &String| state.is_service_in(caller.scope(), name);
    let mut shown = Vec::from_iter(state.floating_ips().map(|ip| render(&state, ip)));
    shown.iter_mut().for_each(|ip| ip.services.retain(is_seen));
    Ok(Json(shown))
}

/// Responds when a holder announces the address, or when it is clear that none will.
async fn create(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<(StatusCode, Json<orch::Address>), ApiError> {
    let manager = api.manager()?;
    let invalid = |error| ApiError::bad_request(format!("invalid address spec: {error}"));
    let spec: orch::AddressSpec = serde_json::from_value(body).map_err(invalid)?;
    let (address, word) = (parse(&spec.address)?, spec.announce);
    let announce = Announce::ALL
        .into_iter()
        .find(|it| word.is_empty() || word == it.as_str());
    let announce = announce.ok_or_else(|| {
        ApiError::bad_request(format!(
            "invalid Announce {word:?}: expected arp, hook or route"
        ))
    })?;
    let constraints = spec.constraints;
    // In a task of its own, so that a refused address is removed even if the client disconnects.
    let creating = tokio::spawn(async move {
        run(
            &caller,
            &manager,
            AddressCommand::Create {
                address,
                announce,
                constraints,
            },
        )
        .await?;
        let (state, ip) = settled(&manager, address).await?;
        if let Some(reason) = refusal(&state, &ip) {
            run(&caller, &manager, AddressCommand::Remove(address)).await?;
            return Err(ApiError::new(StatusCode::CONFLICT, reason));
        }
        let mut shown = with_warning(&state, &ip);
        shown
            .warnings
            .extend(quorum_warning(&state).filter(|_| announce != Announce::Route));
        Ok((StatusCode::CREATED, Json(shown)))
    });
    let failed = |error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}"));
    creating.await.map_err(failed)?
}

/// `POST /orch/addresses/{address}/move?node=NODE`. Without a node, the leader chooses.
async fn move_to(
    State(api): State<Api>,
    caller: Caller,
    Path(text): Path,
    params: Params,
) -> Result<Json<orch::Address>, ApiError> {
    let (manager, address) = (api.manager()?, parse(&text)?);
    let to = match params.text("node") {
        "" => None,
        name => Some(find_node(&manager.state(), name)?.id.clone()),
    };
    run(&caller, &manager, AddressCommand::Move { address, to }).await?;
    let (state, ip) = settled(&manager, address).await?;
    Ok(Json(with_warning(&state, &ip)))
}

async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Path(text): Path,
) -> Result<StatusCode, ApiError> {
    run(
        &caller,
        &api.manager()?,
        AddressCommand::Remove(parse(&text)?),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn run(caller: &Caller, manager: &Control, command: AddressCommand) -> Result<(), ApiError> {
    caller.run(manager, Command::Address(command)).await?;
    Ok(())
}

/// The address after a change, once it is available or has a problem.
async fn settled(manager: &Control, address: IpAddr) -> Result<(Store, FloatingIp), ApiError> {
    // A manager that does not lead may not have the change yet.
    manager.catch_up().await;
    let mut states = manager.manager().watch();
    let is_settled = |state: &Store, ip: &FloatingIp| {
        is_available(state, ip) || (is_known_everywhere(state, ip) && problem(state, ip).is_some())
    };
    let done = states.wait_for(|state| {
        state
            .floating_ip(&address)
            .is_none_or(|ip| is_settled(state, ip))
    });
    // After a timeout, the response says that the address is pending.
    _ = tokio::time::timeout(TIMEOUT, done).await;
    let state = manager.state();
    let ip = state.floating_ip(&address).map(|ip| FloatingIp::clone(ip));
    let gone = || {
        ApiError::unavailable(format!(
            "address {address} was removed meanwhile, or the leader is unreachable"
        ))
    };
    Ok((state, ip.ok_or_else(gone)?))
}

fn with_warning(state: &Store, ip: &FloatingIp) -> orch::Address {
    let mut shown = render(state, ip);
    if !is_available(state, ip) {
        let why = problem(state, ip).unwrap_or_else(|| "its holder is still taking it over".into());
        shown
            .warnings
            .push(format!("{} is not available yet: {why}", ip.address));
    }
    shown
}

/// What `doctor` says about the floating IPs.
pub fn checks(state: &Store) -> Vec<Check> {
    let of_address = |shown: orch::Address| {
        let held = format!("{} on {}", shown.state, shown.holders.join(", "));
        let found = if shown.problem.is_empty() {
            Ok(held)
        } else {
            Err(shown.problem)
        };
        let fix = "repair a node, or create the address again with other options";
        Check::new(format!("floating IP {}", shown.address), found, fix).at_most_warning()
    };
    let mut checks = Vec::from_iter(state.floating_ips().map(|ip| of_address(render(state, ip))));
    let needs_leader = state
        .floating_ips()
        .any(|ip| ip.announce != Announce::Route);
    checks.extend(
        quorum_warning(state)
            .filter(|_| needs_leader)
            .map(|warning| {
                let fix = "run three managers: `orchctl node promote NODE`";
                Check::new("failover of floating IPs", Err(warning), fix).at_most_warning()
            }),
    );
    checks
}
