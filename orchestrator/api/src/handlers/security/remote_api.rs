//! `/orch/api`: the settings of the API over TLS, and the state of each manager's listener.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use axum::Json;
use axum::extract::State;
use futures_util::future::join_all;
use http::Method;
use orch_api_types::orch;
use orch_core::control::{Command, TokenCommand};
use orch_core::objects::Node;
use orch_core::objects::token::RemoteApi;
use orch_core::store::State as Store;
use orchd_cluster::rpc::control::Control;
use orchd_trust::pki;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::call;
use crate::wire::extract::JsonBody;

/// A node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/api-listener";
/// Time that a manager has to follow a change.
const SETTLING: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(6);

/// `tcp://HOST:PORT`, as Docker's clients take it.
pub fn url(host: &str, port: u16) -> String {
    match host.parse::<IpAddr>() {
        Ok(address) => format!("tcp://{}", SocketAddr::new(address, port)),
        Err(_) => format!("tcp://{host}:{port}"),
    }
}

/// The URLs of the API's names, of the managers' public addresses, and of those that they
/// advertise. This manager, which advertises `own`, comes before the others.
pub fn urls(state: &Store, api: &RemoteApi, own: IpAddr) -> Vec<String> {
    let mut managers = Vec::from_iter(state.nodes().filter(|node| node.manager.is_some()));
    managers.sort_by_key(|node| node.status.address != Some(own));
    let public = managers.iter().filter_map(|node| node.public_address());
    let advertised = managers.iter().filter_map(|node| node.status.address);
    let mut hosts = api.names.clone();
    for address in public.chain([own]).chain(advertised) {
        let address = address.to_string();
        if !hosts.contains(&address) {
            hosts.push(address);
        }
    }
    hosts.iter().map(|host| url(host, api.port)).collect()
}

/// `GET /orch/ready`, by which clients choose a manager. Like every read of the cluster's state, it
/// gets a warning unless a leader confirms it.
pub async fn ready(State(api): State<Api>) -> Result<&'static str, ApiError> {
    api.manager()?;
    Ok("OK")
}

/// `GET /orch/api`.
pub async fn inspect(State(api): State<Api>) -> Result<Json<orch::RemoteApi>, ApiError> {
    Ok(Json(describe(&api.manager()?).await))
}

/// `POST /orch/api`. Responds when the managers have tried to listen.
pub async fn update(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<Json<orch::RemoteApi>, ApiError> {
    let manager = api.manager()?;
    let invalid = |error| ApiError::bad_request(format!("invalid API settings: {error}"));
    let spec: orch::RemoteApiSpec = serde_json::from_value(body).map_err(invalid)?;
    if spec.port == Some(0) {
        return Err(ApiError::bad_request("invalid Port 0: expected 1 to 65535"));
    }
    let previous = manager
        .state()
        .cluster()
        .and_then(|it| it.remote_api.clone());
    let known = previous.as_deref();
    let next = Box::new(RemoteApi {
        is_enabled: spec.enabled,
        port: spec
            .port
            .or(known.map(|it| it.port))
            .unwrap_or(RemoteApi::DEFAULT_PORT),
        names: spec
            .names
            .or(known.map(|it| it.names.clone()))
            .unwrap_or_default(),
        ca: match known.filter(|_| !spec.rotate_ca) {
            Some(known) => known.ca.clone(),
            None => pki::api::new_ca(SystemTime::now())?,
        },
    });
    let command = Command::Token(TokenCommand::SetRemoteApi { previous, next });
    caller.run(&manager, command).await?;
    manager.catch_up().await;
    Ok(Json(describe(&manager).await))
}

async fn describe(manager: &Control) -> orch::RemoteApi {
    let state = manager.state();
    let Some(api) = state.cluster().and_then(|it| it.remote_api.as_deref()) else {
        return orch::RemoteApi::default();
    };
    let ask = async |node: &Node| {
        let asked = call::json_within::<()>(manager, &node.id, Method::GET, NODE_PATH, TIMEOUT);
        let address = node
            .public_address()
            .or(node.status.address)
            .map(|address| address.to_string());
        orch::ApiListener {
            node: node.name().to_owned(),
            host: url(address.as_deref().unwrap_or(node.name()), api.port),
            error: asked
                .await
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default(),
        }
    };
    let managers = state
        .nodes()
        .filter(|node| api.is_enabled && node.manager.is_some());
    let mut managers = join_all(Vec::from_iter(managers.map(|node| ask(node)))).await;
    managers.sort_by(|one, other| one.node.cmp(&other.node));
    orch::RemoteApi {
        enabled: api.is_enabled,
        port: api.port,
        names: api.names.clone(),
        ca: api.ca.certificate_pem.clone(),
        managers,
    }
}

/// Responds at [`NODE_PATH`]: fails unless this manager listens with the current settings.
pub async fn check_listener(State(api): State<Api>) -> Result<Json<()>, ApiError> {
    let manager = api.manager()?;
    manager.catch_up().await;
    let (state, mut listener) = (manager.state(), api.remote_listener.subscribe());
    let is_current =
        |known: &Option<(RemoteApi, _)>| known.as_ref().map(|it| &it.0) == state.remote_api();
    let settled = tokio::time::timeout(SETTLING, listener.wait_for(is_current)).await;
    match settled
        .ok()
        .and_then(Result::ok)
        .and_then(|known| known.clone())
    {
        Some((_, Ok(()))) => Ok(Json(())),
        Some((_, Err(reason))) => Err(ApiError::unavailable(reason)),
        None => Err(ApiError::unavailable("it does not have the settings yet")),
    }
}
