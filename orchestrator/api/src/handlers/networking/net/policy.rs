//! Network policy: what it should be, and that of a network.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{Method, StatusCode};
use orch_api_types::orch;
use orch_core::control::{Command, find_network, only_warnings};
use orch_core::networking::network::policy::{ONE_OFF, Peer};
use orch_core::networking::network::suggest::{Observations, suggest};
use orch_core::objects::options::policy::{FROM, MODE, TO, rules};
use orch_core::objects::token::stack_of;
use orch_core::objects::{Labels, Service};
use orch_core::store::State as Store;
use orch_dataplane::{Error, Observer};
use orchd_node::netplane::NetPlane;

use super::check::{check, lagging};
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
        .map(|network| only_warnings(&state, network));
    Ok(Json(
        warnings
            .into_iter()
            .flatten()
            .chain(lagging(&state))
            .collect(),
    ))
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
    let read = |observer: &Observer| {
        let mut seen = observer.counted()?;
        seen.connections.extend(observer.open()?);
        seen.queries = observer.queries();
        Ok(seen)
    };
    let mut seen = observe(&api.plane()?, read).await?;
    let prefix = format!("{}_", params.text("stack"));
    let is_of_stack = |end: &Peer| end.to_string().starts_with(&prefix);
    seen.connections
        .retain(|kind| !kind.is_denied && (is_of_stack(&kind.client) || is_of_stack(&kind.server)));
    seen.queries.retain(|query| is_of_stack(&query.client));
    seen.is_full |= seen.connections.len() + seen.queries.len() > MAX_OBSERVATIONS;
    seen.connections.truncate(MAX_OBSERVATIONS);
    seen.queries
        .truncate(MAX_OBSERVATIONS - seen.connections.len());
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
    let mut seen = Observations::default();
    for (node, response) in call::all::<Observations>(&manager, Method::GET, &path, TIMEOUT).await {
        let name = node.name();
        match response {
            Ok(found) => {
                let lost =
                    format!("node {name} has seen too many kinds of connections to keep all");
                warnings.extend(found.is_full.then_some(lost));
                seen.connections.extend(found.connections);
                seen.queries.extend(found.queries);
            }
            Err(error) => warnings.push(format!("the traffic of node {name} is missing: {error}")),
        }
    }
    let suggested = services.iter().map(|(name, service)| {
        let [from, to] = suggest(&state, service, &seen);
        for (label, value) in [(FROM, &from), (TO, &to)] {
            if let Err(error) = rules(&Labels::from([(label.to_owned(), value.clone())]), label) {
                warnings.push(format!(
                    "edit the suggestion for {name} before you deploy it: {error}"
                ));
            }
        }
        ((*name).to_owned(), orch::SuggestedPolicy { from, to })
    });
    Ok(Json(orch::Suggestion {
        services: suggested.collect(),
        seconds: seen
            .connections
            .iter()
            .map(|it| it.seconds)
            .max()
            .unwrap_or_default(),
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
    if audited.is_empty() && others.is_empty() && state.service_by_name(stack).is_some() {
        let message = format!("{stack} is a service, but a policy is suggested only for a stack");
        return Err(ApiError::new(StatusCode::NOT_FOUND, message));
    }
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
