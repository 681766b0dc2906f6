//! `/containers`, as far as the cluster's networks are concerned. The engine has other ids for
//! these than users see, and learns of a new network only after a moment. Everything else about
//! containers is the engine's.

use std::collections::BTreeMap;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::Response;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use orch_core::objects::Network;
use serde_json::{Map, Value, json};

use crate::context::Api;
use crate::engine::container_ports::{self, ContainerPorts};
use crate::engine::engine_networks::{
    EngineNetworks, STARTING, engine_network_path, reach_engine, until_engine_has,
};
use crate::engine::port_filter::PortFilter;
use crate::engine::upstream::Upstream;
use crate::engine::{proxy, second_writer};
use crate::error::ApiError;
use crate::handlers::networking::known_networks::Known;
use crate::wire::extract::{self, Params};

/// The minor API version since which a container can be created on several networks.
const SEVERAL_NETWORKS: u16 = 44;

/// Where a new container's request names its first network.
const NETWORK_MODE: &str = "/HostConfig/NetworkMode";
/// Where it has the settings for each network.
const ENDPOINTS: &str = "/NetworkingConfig/EndpointsConfig";
/// Where it has its settings for the host.
const HOST_CONFIG: &str = "/HostConfig";

/// `POST /containers/create`. Sends the engine its own names for networks. An engine that accepts
/// only one network is asked to connect the others afterwards.
pub async fn create(State(api): State<Api>, request: Request<Body>) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let bytes = extract::read(body).await?;
    let Ok(asked) = serde_json::from_slice::<Value>(&bytes) else {
        let request = Request::from_parts(head, Body::from(bytes));
        return proxy::forward(&api.upstream, request).await;
    };
    second_writer::refuse(&api.upstream, &asked).await?;
    let known = Known::of(&api);
    let mut body = asked.clone();
    let meant = meant_networks(&api, &known, &body).await;
    ask_gateway(&meant, &mut body);
    name_networks(&meant, &mut body);
    let further = match api.upstream.is_before(SEVERAL_NETWORKS).await? {
        true => {
            adjust_for_old_engine(&mut body)?;
            take_further_networks(&mut body)
        }
        false => Map::new(),
    };
    let request = match body == asked {
        true => Request::from_parts(head, Body::from(bytes)),
        false => proxy::with_json(head, &body),
    };
    let created = proxy::forward(&api.upstream, request).await?;
    if further.is_empty() || !created.status().is_success() {
        return Ok(created);
    }
    let (head, body) = created.into_parts();
    let bytes = read_answer(body).await?;
    let answer: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let id = answer["Id"].as_str().unwrap_or_default();
    if let Err(error) = connect(&api, id, further).await {
        // A client that gets an error must not find a container.
        drop(api.upstream.delete(&format!("/containers/{id}?v=1")).await);
        return Err(error);
    }
    Ok(proxy::reframed(head, bytes))
}

/// Connects a container that does not run yet.
async fn connect(api: &Api, container: &str, networks: Map<String, Value>) -> Result<(), ApiError> {
    for (name, settings) in networks {
        let path = engine_network_path(&name) + "/connect";
        let body = json!({ "Container": container, "EndpointConfig": settings });
        api.upstream.post(&path, &body).await?;
    }
    Ok(())
}

/// `GET /containers/json`.
pub async fn list(
    State(api): State<Api>,
    mut params: Params,
    mut request: Request<Body>,
) -> Result<Response, ApiError> {
    let known = Known::of(&api);
    let by_port = match api.daemon.container_ports().is_empty() {
        true => None,
        false => PortFilter::take(&mut params),
    };
    let named = name_filtered(&api, &known, params.text("filters")).await;
    if named.is_some() || by_port.is_some() {
        let filters = named.unwrap_or_else(|| params.text("filters").to_owned());
        let query = params.with("filters", &filters);
        let path = format!("{}?{query}", request.uri().path());
        *request.uri_mut() = path
            .parse()
            .map_err(|error| ApiError::bad_request(format!("invalid query: {error}")))?;
    }
    let answer = proxy::forward(&api.upstream, request).await?;
    let shown = show(&api, &known, answer).await?;
    let Some(filter) = by_port.filter(|_| shown.status().is_success()) else {
        return Ok(shown);
    };
    let (head, body) = shown.into_parts();
    let selected = filter.select(&read_answer(body).await?)?;
    Ok(proxy::reframed(head, selected))
}

/// `GET /containers/{id}/json`.
pub async fn inspect(State(api): State<Api>, request: Request<Body>) -> Result<Response, ApiError> {
    let known = Known::of(&api);
    let answer = proxy::forward(&api.upstream, request).await?;
    show(&api, &known, answer).await
}

/// `POST /containers/{id}/start`.
pub async fn start(State(api): State<Api>, request: Request<Body>) -> Result<Response, ApiError> {
    start_once(&api.upstream, &Known::of(&api), request).await
}

/// Lets the engine start a container when it has the container's networks. It does not know a
/// network of the cluster in the first moment after its creation, and never one that only services
/// may use. The request must not be repeated: a client that waits for the container takes the first
/// failure for its end.
async fn start_once(
    engine: &Upstream,
    known: &Known,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    if !known.networks.is_empty() {
        let container = request.uri().path().trim_end_matches("/start");
        await_networks(engine, known, container).await;
    }
    let answer = proxy::forward(engine, request).await?;
    if answer.status() != StatusCode::NOT_FOUND {
        return Ok(answer);
    }
    let (head, body) = answer.into_parts();
    let body = read_answer(body).await?;
    match unknown_network(&body).and_then(|name| known.called(&name)) {
        Some(network) if !network.spec.attachable => Err(ApiError::new(
            StatusCode::FORBIDDEN,
            format!(
                "network {} not manually attachable: only services can use a network that was \
                 created without --attachable",
                network.spec.name
            ),
        )),
        Some(_) | None => Ok(proxy::reframed(head, body)),
    }
}

/// Waits until the engine has the cluster's networks that a container, given by its path, is to be
/// on.
async fn await_networks(engine: &Upstream, known: &Known, container: &str) {
    // If the engine cannot answer, it says why when it is to start the container.
    let Ok(container) = engine.get(&format!("{container}/json")).await else {
        return;
    };
    let networks = container.pointer("/NetworkSettings/Networks");
    let names = networks.and_then(Value::as_object).into_iter().flatten();
    let wanted = names.filter_map(|(name, _)| Some((name, known.called(name)?)));
    let wanted: Vec<_> = wanted.filter(|(_, n)| n.spec.attachable).collect();
    if wanted.is_empty() {
        return;
    }
    let listed = EngineNetworks::of(engine).await.unwrap_or_default();
    for (_, network) in wanted.into_iter().filter(|(name, _)| !listed.has(name)) {
        until_engine_has(engine, network, true, STARTING).await;
    }
}

/// The network that the engine does not know, from its error message. Newer engines first say which
/// action failed.
fn unknown_network(refusal: &[u8]) -> Option<String> {
    let refusal: Value = serde_json::from_slice(refusal).ok()?;
    let words = refusal["message"].as_str()?.strip_suffix(" not found")?;
    let (before, name) = words.rsplit_once("network ")?;
    (before.is_empty() || before.ends_with(": ")).then(|| name.to_owned())
}

/// The cluster's networks that a request names, by the text in the request, with the engine's names
/// for them.
type Meant<'a> = BTreeMap<String, (&'a Network, String)>;

/// The cluster's networks that a new container's request names. A name that the engine also has for
/// a network of its own means that one.
async fn meant_networks<'a>(api: &Api, known: &'a Known, body: &Value) -> Meant<'a> {
    let mode = body.pointer(NETWORK_MODE).and_then(Value::as_str);
    let endpoints = body.pointer(ENDPOINTS).and_then(Value::as_object);
    let endpoints = endpoints
        .into_iter()
        .flat_map(|all| all.keys().map(String::as_str));
    let mut meant = Meant::new();
    let mut listed = None;
    for text in mode.into_iter().chain(endpoints) {
        let Some(network) = known.meant(text) else {
            continue;
        };
        let listed = match &mut listed {
            Some(listed) => listed,
            None => listed.insert(EngineNetworks::of(&api.upstream).await.unwrap_or_default()),
        };
        if text == network.spec.name && listed.has_own(text) {
            continue;
        }
        let name = match listed.name_of(network) {
            Some(name) => name.to_owned(),
            None => reach_engine(&api.upstream, network).await,
        };
        meant.insert(text.to_owned(), (network, name));
    }
    meant
}

/// Writes the engine's names for the cluster's networks into a new container's request.
fn name_networks(meant: &Meant<'_>, body: &mut Value) {
    if let Some(mode) = body.pointer_mut(NETWORK_MODE)
        && let Some((_, name)) = mode.as_str().and_then(|mode| meant.get(mode))
    {
        *mode = json!(name);
    }
    if let Some(Value::Object(endpoints)) = body.pointer_mut(ENDPOINTS) {
        let named = std::mem::take(endpoints)
            .into_iter()
            .map(|(key, settings)| {
                let name = meant.get(&key).map(|(_, name)| name.clone());
                (name.unwrap_or(key), settings)
            });
        *endpoints = named.collect();
    }
}

/// Sets the gateway of the container's first network as its DNS server, as tasks have it, if the
/// network is the cluster's and the request names no servers.
fn ask_gateway(meant: &Meant<'_>, body: &mut Value) {
    let mode = body.pointer(NETWORK_MODE).and_then(Value::as_str);
    let network = mode.and_then(|mode| meant.get(mode));
    let Some(subnet) = network.and_then(|(network, _)| network.subnets.first()) else {
        return;
    };
    let gateway = subnet.gateway;
    if let Some(Value::Object(host)) = body.pointer_mut(HOST_CONFIG) {
        let servers = host.entry("Dns").or_insert(Value::Null);
        if servers.as_array().is_none_or(Vec::is_empty) {
            *servers = json!([gateway]);
        }
    }
}

/// Rewrites options that came with API 1.44 for older engines, or refuses them, because older
/// engines would silently ignore them.
fn adjust_for_old_engine(body: &mut Value) -> Result<(), ApiError> {
    let forces = |mount: &Value| mount["BindOptions"]["ReadOnlyForceRecursive"] == true;
    let mounts = body.pointer("/HostConfig/Mounts").and_then(Value::as_array);
    let interval = body.pointer("/Healthcheck/StartInterval");
    let unknown = if mounts.is_some_and(|mounts| mounts.iter().any(forces)) {
        Some("bind-recursive=readonly")
    } else if interval.is_some_and(|interval| !interval.is_null() && *interval != 0) {
        Some("a health check start interval")
    } else {
        None
    };
    if let Some(option) = unknown {
        return Err(ApiError::bad_request(format!(
            "this host's engine does not support {option}: remove it, or install Docker Engine 25 \
             or newer"
        )));
    }
    let mode = body.pointer(NETWORK_MODE).and_then(Value::as_str);
    let first = mode.unwrap_or("default").to_owned();
    let endpoint = body
        .pointer(ENDPOINTS)
        .and_then(|endpoints| endpoints.get(&first));
    let address = endpoint.and_then(|endpoint| endpoint["MacAddress"].as_str());
    if let Some(address) = address.filter(|address| !address.is_empty()) {
        body["MacAddress"] = json!(address);
    }
    Ok(())
}

/// Removes all networks but the container's first one from a request, and returns them.
fn take_further_networks(body: &mut Value) -> Map<String, Value> {
    let mode = body.pointer(NETWORK_MODE).and_then(Value::as_str);
    let mode = mode.map(str::to_owned);
    let Some(Value::Object(endpoints)) = body.pointer_mut(ENDPOINTS) else {
        return Map::new();
    };
    let first = mode.filter(|mode| endpoints.contains_key(mode));
    let Some(first) = first.or_else(|| endpoints.keys().next().cloned()) else {
        return Map::new();
    };
    let mut further = std::mem::take(endpoints);
    endpoints.extend(further.remove_entry(&first));
    further
}

/// The filters of a list of containers, with the engine's names for the cluster's networks. `None`
/// if there is no filter by network.
async fn name_filtered(api: &Api, known: &Known, filters: &str) -> Option<String> {
    let mut filters: Value = serde_json::from_str(filters).ok()?;
    let asked = filters.get_mut("network")?;
    let listed = EngineNetworks::of(&api.upstream).await.unwrap_or_default();
    name_asked(known, &listed, asked);
    Some(filters.to_string())
}

/// Clients write `["ID"]` or `{"ID": true}`.
fn name_asked(known: &Known, listed: &EngineNetworks, asked: &mut Value) {
    let name = |text: &str| {
        let network = known.meant(text)?;
        let name = listed.name_of(network).unwrap_or(&network.spec.name);
        Some(name.to_owned())
    };
    if let Some(ids) = asked.as_object_mut() {
        let named = std::mem::take(ids).into_iter();
        *ids = named
            .map(|(id, yes)| (name(&id).unwrap_or(id), yes))
            .collect();
    }
    for id in asked.as_array_mut().into_iter().flatten() {
        if let Some(name) = id.as_str().and_then(name) {
            *id = json!(name);
        }
    }
}

/// Replaces the engine's names and ids of the cluster's networks by those in lists of networks,
/// because clients compare them. Adds the ports that the data plane publishes.
async fn show(api: &Api, known: &Known, answer: Response) -> Result<Response, ApiError> {
    if known.networks.is_empty() || !answer.status().is_success() {
        return Ok(answer);
    }
    let ports = api.daemon.container_ports();
    let listed = EngineNetworks::of(&api.upstream).await.unwrap_or_default();
    let (head, body) = answer.into_parts();
    let bytes = read_answer(body).await?;
    let shown = completed(known, &listed, &ports, &bytes).map_or(bytes, Bytes::from);
    Ok(proxy::reframed(head, shown))
}

/// The JSON of one or several containers with these changes, or `None` if there are none.
fn completed(
    known: &Known,
    listed: &EngineNetworks,
    ports: &ContainerPorts,
    containers: &[u8],
) -> Option<String> {
    let mut shown: Value = serde_json::from_slice(containers).ok()?;
    let mut is_other = false;
    let all = if let Some(containers) = shown.as_array_mut() {
        containers.iter_mut().collect()
    } else {
        vec![&mut shown]
    };
    for container in all {
        is_other |= container_ports::add(ports, container);
        is_other |= show_networks(known, listed, container);
    }
    is_other.then(|| shown.to_string())
}

/// Renames the cluster's networks in a container's JSON. Returns whether there were any.
fn show_networks(known: &Known, listed: &EngineNetworks, container: &mut Value) -> bool {
    let networks = container.pointer_mut("/NetworkSettings/Networks");
    let Some(networks) = networks.and_then(Value::as_object_mut) else {
        return false;
    };
    let mut renamed = BTreeMap::new();
    for (name, mut settings) in std::mem::take(networks) {
        let id = settings["NetworkID"].as_str().unwrap_or_default();
        let cluster = listed.cluster_id(&name, id).and_then(|id| known.exact(id));
        let shown = cluster.map_or(&name, |network| &network.spec.name).clone();
        if let (Some(network), Some(id)) = (cluster, settings.get_mut("NetworkID")) {
            *id = json!(network.id.as_str());
            renamed.insert(name, shown.clone());
        }
        networks.insert(shown, settings);
    }
    if let Some(mode) = container.pointer_mut(NETWORK_MODE)
        && let Some(name) = mode.as_str().and_then(|mode| renamed.get(mode))
    {
        *mode = json!(name);
    }
    !renamed.is_empty()
}

async fn read_answer(body: Body) -> Result<Bytes, ApiError> {
    let read = body.collect().await.map_err(|error| {
        let words = format!("incomplete response from the container engine: {error}");
        ApiError::new(StatusCode::BAD_GATEWAY, words)
    })?;
    Ok(read.to_bytes())
}

#[cfg(test)]
mod tests;
