//! Network policy: what it says about a connection, what it should be, and that of a network.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{Method, StatusCode};
use orch_api_types::orch;
use orch_api_types::text::short_list;
use orch_core::control::{Command, find_network, only_warnings};
use orch_core::network::policy::{Domain, Finding, Identity, ONE_OFF, Server, Traffic, resolve};
use orch_core::network::suggest::{Observation, Observations, suggest};
use orch_core::network::{self, DesiredNetwork, Vni};
use orch_core::objects::Service;
use orch_core::objects::options::policy::MODE;
use orch_core::objects::token::stack_of;
use orch_core::store::State as Store;
use orch_dataplane::trace::Transport;
use orch_dataplane::{Error, Observer};
use orchd_node::netplane::NetPlane;

use super::target::Target;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::call;
use crate::server::turns::Turns;
use crate::wire::extract::{JsonBody, Params, Path};

/// The route at which managers get a node's observations.
pub const NODE_PATH: &str = "/orch/policy/observed";
/// A service's name in its Compose file, which may have characters that the cluster replaces.
const COMPOSE_SERVICE: &str = "com.docker.compose.service";
/// A node reads its connection table and the sockets of all containers in this time.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The observations in a node's response, which must not exceed 4 MiB.
const MAX_OBSERVATIONS: usize = 10_000;

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/policy/check", get(check))
        .route("/orch/stacks/{name}/policy", get(suggestion))
        .route("/orch/networks/{id}/only", post(restrict))
}

/// Responds with warnings.
async fn restrict(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    JsonBody(body): JsonBody,
) -> Result<Json<Vec<String>>, ApiError> {
    let manager = api.manager()?;
    let invalid = |error| ApiError::bad_request(format!("invalid request: {error}"));
    let orch::Restriction { only } = serde_json::from_value(body).map_err(invalid)?;
    let id = find_network(&manager.state(), &name)?.id.clone();
    let only = Some(only).filter(|rules| !rules.is_empty());
    caller
        .run(
            &manager,
            Command::RestrictNetwork {
                id: id.clone(),
                only,
            },
        )
        .await?;
    manager.catch_up().await;
    let state = manager.state();
    let warnings = state
        .network(&id)
        .map(|it| only_warnings(&state, &it.spec.labels));
    Ok(Json(
        warnings
            .into_iter()
            .flatten()
            .chain(lagging(&state))
            .collect(),
    ))
}

fn lagging(state: &Store) -> Option<String> {
    let down = Vec::from_iter(
        state
            .nodes()
            .filter(|it| !it.may_serve())
            .map(|it| it.name()),
    );
    (!down.is_empty()).then(|| {
        format!(
            "nodes that are down keep their last rules: {}",
            short_list(down)
        )
    })
}

/// `GET /orch/policy/check?from=SERVICE&to=DST[:PORT][/PROTO]`.
async fn check(
    State(api): State<Api>,
    turns: Turns,
    params: Params,
) -> Result<Json<orch::PolicyCheck>, ApiError> {
    let state = api.manager()?.state();
    let _turn = turns.encoder().await;
    let (from, target) = (params.text("from"), Target::parse(params.text("to"))?);
    let missing =
        |name: &str| ApiError::new(StatusCode::NOT_FOUND, format!("no such service: {name}"));
    let client = End::find(&state, None, from).ok_or_else(|| missing(from))?;
    let traffic = match target.transport {
        Transport::Ping => Traffic::Icmp,
        Transport::Port(protocol, port) => Traffic::Port(protocol, port),
    };
    let desired = network::common(&state);
    let stack = state
        .service_by_name(from)
        .and_then(|it| stack_of(&it.spec.labels));
    let (allowed, mut reasons) = match End::find(&state, stack, &target.name) {
        Some(server) => client.check_inside(&desired, &server, traffic),
        None => client
            .check_outside(&desired, &target.name, traffic)
            .ok_or_else(|| missing(&target.name))?,
    };
    if reasons.is_empty() {
        reasons.push("no policy applies to it".to_owned());
    }
    let warnings = Vec::from_iter(lagging(&state));
    Ok(Json(orch::PolicyCheck {
        allowed,
        reasons,
        warnings,
    }))
}

/// A service, or the containers that are not tasks.
struct End {
    identity: Identity,
    networks: Vec<Vni>,
}

impl End {
    fn find(state: &Store, stack: Option<&str>, name: &str) -> Option<Self> {
        if name == "containers" {
            let networks = state
                .networks()
                .filter(|it| it.spec.attachable)
                .map(|it| it.vni);
            return Some(Self {
                identity: Identity::Container,
                networks: networks.collect(),
            });
        }
        let found = state.service_by_name(&resolve(state, stack, name));
        let spec = &found.or_else(|| state.service_by_name(name))?.spec;
        let networks = state.networks_of(spec).into_iter();
        Some(Self {
            identity: network::identity_of(&spec.name, &spec.labels),
            networks: networks
                .filter_map(|(id, _)| Some(state.network(id)?.vni))
                .collect(),
        })
    }

    /// A connection is allowed if one of the shared networks allows it.
    fn check_inside(
        &self,
        desired: &DesiredNetwork,
        server: &Self,
        traffic: Traffic,
    ) -> (bool, Vec<String>) {
        let shared = self
            .networks
            .iter()
            .filter(|it| server.networks.contains(it));
        let judge = |vni: &Vni| {
            desired.judge(
                &self.identity,
                Server::Inside(*vni, &server.identity),
                traffic,
            )
        };
        let best = shared
            .map(|vni| verdict(&judge(vni)))
            .max_by_key(|(allowed, _)| *allowed);
        best.unwrap_or_else(|| (false, vec!["they share no network".to_owned()]))
    }

    /// `None` unless `name` is an address or a DNS name with a dot.
    fn check_outside(
        &self,
        desired: &DesiredNetwork,
        name: &str,
        traffic: Traffic,
    ) -> Option<(bool, Vec<String>)> {
        let address = name.parse::<IpAddr>().ok();
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let has_name = |domain: &Domain| address.is_none() && domain.matches(&name);
        let known = address.and_then(|it| {
            self.networks
                .iter()
                .find_map(|vni| desired.identities.get_key_value(&(*vni, it)))
        });
        let mut networks = self
            .networks
            .iter()
            .filter_map(|vni| desired.networks.get(vni));
        let server = match known {
            Some(((vni, _), identity)) => Server::Inside(*vni, identity),
            None if address.is_none() && !name.contains('.') => return None,
            None if !self.networks.is_empty() && networks.all(|it| it.internal) => {
                return Some((false, vec!["all its networks are internal".to_owned()]));
            }
            None => Server::Outside(address, &has_name),
        };
        Some(verdict(&desired.judge(&self.identity, server, traffic)))
    }
}

fn verdict(findings: &[Finding<'_>]) -> (bool, Vec<String>) {
    let reasons = findings.iter().map(Finding::to_string).collect();
    (!findings.iter().any(Finding::denies), reasons)
}

/// Reads this node's observations on a blocking thread.
pub async fn observe<T: Send + 'static>(
    plane: &NetPlane,
    read: impl FnOnce(&Observer) -> Result<T, Error> + Send + 'static,
) -> Result<T, ApiError> {
    let observer = plane.look(|plane| Ok(plane.observer())).await?;
    let failed = |error: String| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error);
    let read = tokio::task::spawn_blocking(move || read(&observer)).await;
    read.map_err(|it| failed(it.to_string()))?
        .map_err(|it| failed(it.to_string()))
}

/// [`NODE_PATH`]`?stack=NAME`: the allowed connections of services whose names fit the stack.
pub async fn observed(
    State(api): State<Api>,
    turns: Turns,
    params: Params,
) -> Result<Json<Observations>, ApiError> {
    let _turn = turns.table().await?;
    let (mut seen, open) = observe(&api.plane()?, |it| Ok((it.counted()?, it.open()?))).await?;
    seen.connections.extend(open);
    let prefix = format!("{}_", params.text("stack"));
    let is_of_stack = |it: &Observation| {
        [&it.client, &it.server]
            .iter()
            .any(|end| end.to_string().starts_with(&prefix))
    };
    seen.connections
        .retain(|it| !it.is_denied && is_of_stack(it));
    seen.is_full |= seen.connections.len() > MAX_OBSERVATIONS;
    seen.connections.truncate(MAX_OBSERVATIONS);
    Ok(Json(seen))
}

async fn suggestion(
    State(api): State<Api>,
    Path(stack): Path,
    params: Params,
) -> Result<Json<orch::Suggestion>, ApiError> {
    let manager = api.manager()?;
    let state = manager.state();
    let (services, mut warnings) = audited(&state, &stack)?;
    let path = format!("{NODE_PATH}?{}", params.with("stack", &stack));
    let mut seen = Vec::new();
    for (node, response) in call::all::<Observations>(&manager, Method::GET, &path, TIMEOUT).await {
        let name = node.name();
        match response {
            Ok(found) => {
                let lost =
                    format!("node {name} has seen too many kinds of connections to keep all");
                warnings.extend(found.is_full.then_some(lost));
                seen.extend(found.connections);
            }
            Err(error) => warnings.push(format!("the traffic of node {name} is missing: {error}")),
        }
    }
    let suggested = services.iter().map(|(name, service)| {
        let [from, to] = suggest(&state, service, &seen);
        ((*name).to_owned(), orch::SuggestedPolicy { from, to })
    });
    Ok(Json(orch::Suggestion {
        services: suggested.collect(),
        seconds: seen.iter().map(|it| it.seconds).max().unwrap_or_default(),
        warnings,
    }))
}

/// Services by their names in the stack file.
type Named<'a> = Vec<(&'a str, &'a Arc<Service>)>;

/// The services of a stack that are in audit mode, and warnings about traffic that was not seen.
fn audited<'a>(state: &'a Store, stack: &str) -> Result<(Named<'a>, Vec<String>), ApiError> {
    let is_own = |it: &&Arc<Service>| {
        stack_of(&it.spec.labels) == Some(stack)
            && it.spec.needs_network()
            && !it.spec.labels.contains_key(ONE_OFF)
    };
    let named = state.services().filter(is_own).filter_map(|service| {
        let short = service.spec.name.strip_prefix(stack)?.strip_prefix('_')?;
        let in_project = service.spec.labels.get(COMPOSE_SERVICE);
        Some((in_project.map_or(short, String::as_str), service))
    });
    let (audited, others): (Named<'_>, Named<'_>) = named.partition(|(_, it)| {
        it.spec
            .options()
            .policy
            .clone()
            .is_some_and(|policy| policy.is_audit)
    });
    if audited.is_empty() {
        return Err(ApiError::new(
            StatusCode::NOT_FOUND,
            format!(
                "stack {stack} has no service in audit mode: add {MODE}=audit to deploy.labels, \
                 and let it handle its usual traffic"
            ),
        ));
    }
    let others = others
        .iter()
        .map(|(name, _)| format!("{name} is not in audit mode, and is left out"));
    let idle = audited.iter().filter(|(_, it)| {
        it.spec.mode.is_job() || !state.tasks_of(Some(&it.id)).any(|it| it.is_serving())
    });
    let idle = idle.map(|(name, _)| {
        format!("{name} is a job or has no running task: make sure that it has run in audit mode")
    });
    let warnings = others.chain(idle).collect();
    Ok((audited, warnings))
}
