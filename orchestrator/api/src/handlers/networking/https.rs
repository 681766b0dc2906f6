//! `/orch/http`: the settings, routes and middlewares of the HTTP proxy.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use orch_api_types::orch;
use orch_core::control::{Command, HttpCommand};
use orch_core::networking::http::status;
use orch_core::objects::http::middleware::Middleware;
use orchd_cluster::manager::now;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::{acme, https};
use crate::error::ApiError;
use crate::wire::extract::{JsonBody, Path};

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/http", get(inspect).post(enable).delete(disable))
        .route("/orch/http/rotate", post(rotate))
        .route("/orch/http/routes", get(list_routes))
        .route("/orch/http/middlewares", get(list_middlewares))
        .route(
            "/orch/http/middlewares/{name}",
            post(set_middleware).delete(remove_middleware),
        )
}

/// Has the leader make a change.
pub(crate) async fn run(
    api: &Api,
    caller: &Caller,
    command: HttpCommand,
) -> Result<StatusCode, ApiError> {
    caller.run(&api.manager()?, Command::Http(command)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn inspect(State(api): State<Api>) -> Result<Json<orch::Http>, ApiError> {
    let state = api.manager()?.state();
    let shown = state.http().map(|settings| orch::Http {
        enabled: settings.network.is_some(),
        traefik_labels: settings.traefik_labels,
        acme: settings.acme.as_ref().map(acme::render),
        needs_new_tasks: status::needs_new_tasks(&state),
        problem: status::ipv6_problem(&state).unwrap_or_default(),
    });
    Ok(Json(shown.unwrap_or_default()))
}

async fn enable(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let spec: orch::HttpSpec = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid HTTP settings: {error}")))?;
    let state = api.manager()?.state();
    let stored = state.http();
    let acme = acme::merge(stored.and_then(|stored| stored.acme.as_ref()), &spec.acme);
    let had_labels = stored.is_some_and(|stored| stored.traefik_labels);
    let command = HttpCommand::Enable {
        acme: acme.map_err(ApiError::bad_request)?,
        traefik_labels: spec.traefik_labels.unwrap_or(had_labels),
    };
    run(&api, &caller, command).await
}

async fn disable(State(api): State<Api>, caller: Caller) -> Result<StatusCode, ApiError> {
    run(&api, &caller, HttpCommand::Disable).await
}

async fn rotate(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let rotation: orch::HttpRotation = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid rotation: {error}")))?;
    let command = HttpCommand::Rotate {
        account: rotation.acme_account,
        authorities: rotation.ca,
    };
    run(&api, &caller, command).await
}

async fn list_routes(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<Vec<orch::HttpRoute>>, ApiError> {
    let usage = api.manager()?.usage().await;
    let routes = https::routes(usage.state(), usage.reports(), now(), |service| {
        caller.scope().has(&service.spec.labels)
    });
    Ok(Json(routes))
}

/// Every stack may use every middleware, so only their users are filtered.
async fn list_middlewares(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<Vec<orch::Middleware>>, ApiError> {
    let state = api.manager()?.state();
    let mut routes = Vec::from_iter(orch_core::networking::http::routes::all(&state));
    routes.retain(|route| caller.scope().has(&route.service.spec.labels));
    let all = state
        .http()
        .into_iter()
        .flat_map(|settings| &settings.middlewares);
    let shown = all.map(|(name, middleware)| {
        let using = routes
            .iter()
            .filter(|route| route.middlewares.contains(name));
        let services = BTreeSet::from_iter(using.map(|route| &route.service.spec.name));
        orch::Middleware {
            name: name.clone(),
            kind: middleware.kind().to_owned(),
            options: middleware.options().keys().cloned().collect(),
            services: services.into_iter().cloned().collect(),
        }
    });
    Ok(Json(shown.collect()))
}

async fn set_middleware(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    // serde's own error would quote a value.
    let spec: orch::MiddlewareSpec = serde_json::from_value(body).map_err(|_| {
        ApiError::bad_request("invalid middleware: expected Type, and Options as a map of strings")
    })?;
    let middleware = Middleware::parse(&spec.kind, &spec.options).map_err(ApiError::bad_request)?;
    if let Some(serde_json::Value::String(pattern)) = middleware.options().get("regex") {
        regex::Regex::new(pattern)
            .map_err(|error| ApiError::bad_request(format!("middleware {name}: {error}")))?;
    }
    run(
        &api,
        &caller,
        HttpCommand::SetMiddleware { name, middleware },
    )
    .await
}

async fn remove_middleware(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
) -> Result<StatusCode, ApiError> {
    run(&api, &caller, HttpCommand::RemoveMiddleware(name)).await
}
