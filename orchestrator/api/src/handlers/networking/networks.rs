//! `/networks`: the cluster's networks and those of the host's engine as one list.
//!
//! For every cluster network that is in use on this host, the engine has a network with the driver
//! `orchd` that stands for it. Those are not shown; users see the cluster's.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header::WARNING;
use http::request::Parts;
use http::{HeaderValue, Request, StatusCode};
use orch_core::control::{Command, is_being_left, is_lent, network_warnings};
use orch_core::objects::Network;
use orch_core::store::State as Store;
use orchd_node::engine::{DRIVER as ENGINE_DRIVER, NETWORK_ID_OPTION};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::network as convert;
use crate::convert::services::ignored;
use crate::engine::engine_networks::{
    REACHING, engine_name, engine_network_path, is_engines_own, reach_engine, until_engine_has,
};
use crate::engine::proxy;
use crate::engine::upstream::{OPTIONAL_TIMEOUT, Upstream, UpstreamError};
use crate::error::ApiError;
use crate::handlers::networking::encryption;
use crate::handlers::networking::known_networks::Known;
use crate::server::turns::Turns;
use crate::wire::extract::{self, Params, Path};
use crate::wire::filters::Filters;
use crate::wire::list;
use crate::wire::version::{self, ClientVersion};

/// The minor API version that introduced the `Status` of an inspected network.
const STATUS: u16 = 52;

/// Time that a removal waits for the network's last tasks to end, in addition to the time that they
/// have to stop.
const LEAVING: Duration = Duration::from_secs(30);

/// Time that a removal waits for the addresses of removed containers. The managers get them back a
/// moment after the engine has removed the container.
pub const RETURNING: Duration = Duration::from_secs(5);

/// The minor API version since which engines always refuse a second network with the same name.
/// Newer clients no longer ask for that.
const UNIQUE_NAMES: u16 = 44;

/// Header of a list that has only the cluster's networks.
const WITHOUT_ENGINE: HeaderValue = HeaderValue::from_static(
    "199 orchd \"The container engine does not answer: this host's local networks are missing\"",
);

/// `GET /networks`.
pub async fn list(
    State(api): State<Api>,
    caller: Caller,
    turns: Turns,
    client: ClientVersion,
    params: Params,
) -> Result<Response, ApiError> {
    let text = params.text("filters");
    let accepted = ["dangling", "driver", "id", "label", "name", "scope", "type"];
    let filters = Filters::parse(text, &accepted)?;
    let dangling = filters.flag("dangling")?;
    filters.check("scope", &["swarm", "global", "local"])?;
    filters.check("type", &["custom", "builtin"])?;
    let query = match text {
        "" => String::new(),
        text => format!("?filters={}", utf8_percent_encode(text, NON_ALPHANUMERIC)),
    };
    let of_engine = async {
        let path = proxy::engine_path(&api.upstream, client.0, "/networks").await?;
        api.upstream.get(&(path + &query)).await
    };
    let (answer, is_partial) =
        if !caller.sees_all() || !filters.any("scope", |scope| scope != convert::SCOPE) {
            (Value::Null, false)
        } else if api.manager().is_err() {
            (of_engine.await?, false)
        } else {
            match api
                .upstream
                .optional(OPTIONAL_TIMEOUT, of_engine)
                .await
                .flatten()
            {
                Err(error) if error.is_outage() => (Value::Null, true),
                answer => (answer?, false),
            }
        };
    let own = answer.as_array().into_iter().flatten();
    let own = own.filter(|network| is_engines_own(network)).cloned();
    let known = Known::of(&api);
    let of_cluster = known.networks.iter().filter(|it| caller.sees_network(it));
    let of_cluster = of_cluster.cloned().map(Listed::OfCluster);
    let all = own.map(Listed::OfEngine).chain(of_cluster).collect();
    let render = move |listed: &Listed| match listed {
        Listed::OfEngine(shown) => list::element(shown),
        Listed::OfCluster(network) => {
            let is_dangling = || !known.is_used(network);
            match fits(&filters, network) && dangling.is_none_or(|is| is == is_dangling()) {
                true => api
                    .encoded
                    .networks
                    .json(network, convert::render)
                    .map(Some),
                false => Ok(None),
            }
        }
    };
    let mut response = list::answer(turns, all, render).await?;
    if is_partial {
        response.headers_mut().insert(WARNING, WITHOUT_ENGINE);
    }
    Ok(response)
}

/// The engine's network with this name or id, for a request that may be about the cluster.
pub(crate) async fn find_in_engine(
    upstream: &Upstream,
    name: &str,
) -> Result<Value, UpstreamError> {
    let path = engine_network_path(name);
    upstream.get_unless_hung(&path, OPTIONAL_TIMEOUT).await
}

/// A network in the list.
enum Listed {
    /// One of the engine's own, which has passed the filters there.
    OfEngine(Value),
    OfCluster(Arc<Network>),
}

/// `GET /orch/networks/warnings`: networks whose addresses a host also uses outside of the cluster.
/// Empty on a worker, which does not know the hosts.
pub async fn host_warnings(State(api): State<Api>, caller: Caller) -> Json<Vec<String>> {
    let known = Known::of(&api);
    let state = known.state.as_ref().filter(|_| caller.sees_all());
    let warnings = state.map(|state| network_warnings(state, None));
    Json(warnings.unwrap_or_default())
}

/// `GET /networks/{id}`: an exact name or id in the cluster, then in the engine, then a prefix.
pub async fn inspect(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    client: ClientVersion,
    params: Params,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let known = Known::of(&api);
    let scope = params.text("scope");
    if let Some(predefined) = convert::render_predefined(&id, scope) {
        return Ok(Json(predefined).into_response());
    }
    let in_swarm = matches!(scope, "" | convert::SCOPE);
    let verbose = params.truth("verbose")?;
    let show = async |network: &Network| {
        // The members of a shared network belong to other stacks.
        if !caller.scope().has(&network.spec.labels) {
            return Ok(Json(convert::render(network)).into_response());
        }
        let mut shown = render_inspected(&api, &known, network).await;
        if let (true, Some(state)) = (verbose, &known.state) {
            shown["Services"] = convert::render_services(network, state);
        }
        if let (false, Some(state)) = (client.is_before(STATUS), &known.state) {
            shown["Status"] = convert::render_status(network, state);
        }
        Ok(Json(shown).into_response())
    };
    if let Some(network) = known.exact(&id).filter(|_| in_swarm) {
        return show(network).await;
    }
    // Passes on the engine's answer, unless its network stands for one of the cluster's.
    let in_engine = find_in_engine(&api.upstream, &id).await;
    if let Ok(found) = &in_engine {
        if found["Driver"] == ENGINE_DRIVER
            && let Some(id) = found["Options"][NETWORK_ID_OPTION].as_str()
            && let Some(network) = known.exact(id)
        {
            if in_swarm {
                return show(network).await;
            }
            let words = format!("network {} not found", network.spec.name);
            return Err(ApiError::new(StatusCode::NOT_FOUND, words));
        }
        if found["Scope"] == convert::SCOPE {
            let message = format!("network {id} not found");
            return Err(ApiError::new(StatusCode::NOT_FOUND, message));
        }
    } else if let Some(network) = known.by_prefix(&id).filter(|_| in_swarm) {
        return show(network).await;
    } else if let Some(outage) = in_engine.err().filter(UpstreamError::is_outage) {
        return Err(match scope {
            convert::SCOPE => {
                ApiError::new(StatusCode::NOT_FOUND, format!("network {id} not found"))
            }
            _ => outage.into(),
        });
    }
    proxy::forward(&api.upstream, request).await
}

/// `POST /networks/create`: overlays are the cluster's, all others the engine's.
pub async fn create(
    State(api): State<Api>,
    caller: Caller,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let bytes = extract::read(body).await?;
    let body = extract::parse(&parts.headers, &bytes)?;
    match body["Driver"].as_str().unwrap_or_default() {
        // A config-only network is local, whatever its driver.
        convert::DRIVER if body["ConfigOnly"] != true => {
            create_in_cluster(&api, &caller, body).await
        }
        ENGINE_DRIVER => Err(ApiError::bad_request(format!(
            "driver {ENGINE_DRIVER} is for orchd's own use: create the network with --driver {}",
            convert::DRIVER
        ))),
        _ => {
            caller.check_engine("Driver", "a network of this node's engine")?;
            create_in_engine(&api, parts, body).await
        }
    }
}

async fn create_in_engine(api: &Api, head: Parts, mut body: Value) -> Result<Response, ApiError> {
    // Otherwise containers could not say which of the two they want.
    let name = body["Name"].as_str().unwrap_or_default();
    if Known::of(api).named(name).is_some() {
        return Err(already_exists(name));
    }
    if api.upstream.is_before(UNIQUE_NAMES).await? {
        body["CheckDuplicate"] = json!(true);
    }
    proxy::forward(&api.upstream, proxy::with_json(head, &body)).await
}

fn already_exists(name: &str) -> ApiError {
    let words = format!("network with name {name} already exists");
    ApiError::new(StatusCode::CONFLICT, words)
}

async fn create_in_cluster(
    api: &Api,
    caller: &Caller,
    mut body: Value,
) -> Result<Response, ApiError> {
    let manager = api.manager()?;
    let mut warnings = ignored::strip_network(&mut body);
    let spec = convert::decode(&body)?;
    let same_name = find_in_engine(&api.upstream, &spec.name).await;
    if same_name.is_ok_and(|found| found["Name"] == spec.name && is_engines_own(&found)) {
        return Err(already_exists(&spec.name));
    }
    let id = caller
        .run(&manager, Command::CreateNetwork(Box::new(spec)))
        .await?;
    let id = id.unwrap_or_default();
    warnings.extend(encryption::warnings(&manager, &id).await);
    let answer = Json(json!({ "Id": id, "Warning": warnings.join("\n") }));
    Ok((StatusCode::CREATED, answer).into_response())
}

/// `DELETE /networks/{id}`.
pub async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let known = Known::of(&api);
    let in_engine = async || find_in_engine(&api.upstream, &id).await.is_ok();
    let found = match known.exact(&id) {
        Some(network) => Some(network),
        None => match known.by_prefix(&id) {
            Some(network) if !in_engine().await => Some(network),
            Some(_) | None => None,
        },
    };
    let Some(network) = found else {
        return proxy::forward(&api.upstream, request).await;
    };
    let manager = api.manager()?;
    // A client that removes a service or a container and then its network need not know that they
    // take time to end.
    manager.catch_up().await;
    let mut states = manager.manager().watch();
    if !is_borrowed_here(&api.upstream, &manager.state(), network).await {
        let returned = states.wait_for(|state| !is_lent(state, &network.id));
        if tokio::time::timeout(RETURNING, returned).await.is_err() {
            tracing::debug!(
                network = network.spec.name,
                "containers elsewhere are on it"
            );
        }
    }
    let grace = is_being_left(&manager.manager().state(), &network.id);
    let left = states.wait_for(|state| is_being_left(state, &network.id).is_none());
    let patience = LEAVING + grace.unwrap_or_default();
    if tokio::time::timeout(patience, left).await.is_err() {
        tracing::debug!(
            network = network.spec.name,
            "its last tasks take long to end"
        );
    }
    let remove = Command::RemoveNetwork(network.id.clone());
    caller.run(&manager, remove).await?;
    let removed = until_engine_has(&api.upstream, network, false, REACHING);
    // A hung engine loses the network when it is back.
    drop(api.upstream.unless_hung(removed).await);
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Whether containers of this host that are no tasks are on a network.
pub async fn is_borrowed_here(upstream: &Upstream, state: &Store, network: &Network) -> bool {
    let here = containers_here(upstream, network).await;
    let containers = state
        .tasks_in(&network.id)
        .filter_map(|task| task.status.container.as_ref());
    let tasks: BTreeSet<&str> = containers.map(|container| container.id.as_str()).collect();
    let mut here = here.as_object().into_iter().flatten();
    here.any(|(id, _)| !tasks.contains(id.as_str()))
}

/// `POST /networks/{id}/connect` and `/disconnect`: the engine knows a cluster network only by its
/// own name for it.
pub async fn connect(
    State(api): State<Api>,
    Path(id): Path,
    mut request: Request<Body>,
) -> Result<Response, ApiError> {
    let known = Known::of(&api);
    if let Some(network) = known.exact(&id).or_else(|| known.by_prefix(&id)) {
        let verb = request.uri().path().rsplit('/').next().unwrap_or_default();
        let name = match verb {
            "connect" => reach_engine(&api.upstream, network).await,
            _ => engine_name(&api.upstream, network).await,
        };
        let path = format!("{}/{verb}", engine_network_path(&name));
        *request.uri_mut() = version::with_path(request.uri(), &path)
            .map_err(|error| ApiError::bad_request(format!("invalid path: {error}")))?;
    }
    proxy::forward(&api.upstream, request).await
}

fn fits(filters: &Filters, network: &Network) -> bool {
    filters.patterns("id", network.id.as_str())
        && filters.patterns("name", &network.spec.name)
        && filters.any("driver", |driver| driver == convert::DRIVER)
        && filters.any("scope", |scope| scope == convert::SCOPE)
        && filters.any("type", |kind| kind == "custom")
        && filters.labels("label", &network.spec.labels)
}

/// A cluster network with all nodes, and with this host's containers on it.
async fn render_inspected(api: &Api, known: &Known, network: &Network) -> Value {
    let mut shown = convert::render(network);
    shown["Peers"] = convert::render_peers(known.nodes());
    shown["Containers"] = containers_here(&api.upstream, network).await;
    shown
}

/// The containers of this host that are on a network of the cluster, by id.
async fn containers_here(upstream: &Upstream, network: &Network) -> Value {
    let here = async {
        let name = engine_name(upstream, network).await;
        upstream.get(&engine_network_path(&name)).await
    };
    match upstream.optional(OPTIONAL_TIMEOUT, here).await.flatten() {
        Ok(here) if here["Driver"] == ENGINE_DRIVER => here["Containers"].clone(),
        Ok(_) => json!({}),
        Err(error) => {
            tracing::debug!(%error, network = network.spec.name, "not in the engine");
            json!({})
        }
    }
}
