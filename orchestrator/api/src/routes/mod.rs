//! Which request goes to which handler. `access::table` says who may send it.

mod freshness;
pub mod node;
mod version;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{delete, get, post, put};
use http::{Method, Request, StatusCode};
use orch_core::objects::FileKind;
use percent_encoding::percent_decode_str;

use crate::context::{Api, requests};
use crate::engine::{execs, proxy, registry};
use crate::error::ApiError;
use crate::handlers::cluster::backup_schedule;
use crate::handlers::cluster::{backup, nodes, promotion, swarm, system};
use crate::handlers::containers;
use crate::handlers::monitoring::{events, usage};
use crate::handlers::monitoring::{metrics, problems, receivers};
use crate::handlers::networking::forward;
use crate::handlers::networking::{addresses, encryption, net, networks, ports};
use crate::handlers::networking::{bans, certificates, https, prune};
use crate::handlers::projects::files as shipped;
use crate::handlers::projects::stack_volumes;
use crate::handlers::projects::stacks;
use crate::handlers::projects::{sleep, stack_rights};
use crate::handlers::security::{audit, remote_api, tokens};
use crate::handlers::workloads::failed_logs;
use crate::handlers::workloads::{
    artifacts, files, images, logs, plan, rebalance, schedules, services, tasks,
};
use crate::handlers::{merged_logs, volumes};
use crate::page;
use crate::peers::remote;

/// All routes. Other requests go to the engine.
pub fn router(api: Api) -> Router {
    of_the_cluster()
        .route_layer(from_fn_with_state(api.clone(), freshness::catch_up))
        .merge(of_the_host())
        .route_layer(from_fn(refuse_head))
        .fallback(forward)
        .method_not_allowed_fallback(forward)
        .with_state(api.clone())
        .layer(from_fn_with_state(api.clone(), remote::divert))
        .layer(from_fn_with_state(api.clone(), volumes::hold_exec))
        .layer(from_fn_with_state(api.execs.clone(), execs::track))
        .layer(from_fn_with_state(api.clone(), version::announce))
        .layer(from_fn(contain_panic))
        .layer(from_fn_with_state(api.requests, requests::count))
}

/// A panic fails its request with a response, and leaves the connection to the next one.
async fn contain_panic(request: axum::extract::Request, next: Next) -> Response {
    let response = orchd_loops::panics::contain(next.run(request)).await;
    response.unwrap_or_else(|panicked| {
        ApiError::new(
            http::StatusCode::INTERNAL_SERVER_ERROR,
            panicked.to_string(),
        )
        .into_response()
    })
}

/// Refuses HEAD except for pings, as Docker does. axum would answer it for every GET route.
async fn refuse_head(request: Request<Body>, next: Next) -> Result<Response, ApiError> {
    match request.method() == Method::HEAD && request.uri().path() != "/_ping" {
        true => Err(page_not_found()),
        false => Ok(next.run(request).await),
    }
}

fn page_not_found() -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "page not found")
}

/// Routes that are answered from this host's own state.
pub fn of_the_host() -> Router<Api> {
    Router::new()
        .route("/_ping", get(system::ping))
        .route("/version", get(system::version))
        .route("/events", get(events::events))
        .route("/orch/caller", get(tokens::caller))
        .route("/orch/doctor", get(system::doctor))
        .route("/orch/doctor/firewall", get(system::firewall))
        .route("/orch/nodes/{id}/metrics", get(metrics::of_node))
        .route("/orch/net/drops", get(net::drops))
        .route("/orch/net/tables", get(net::tables).post(net::heal))
        .route("/orch/net/flows", get(net::flows))
        .route("/orch/net/services", get(net::services))
        .route("/orch/net/trace", get(net::trace))
        .route("/orch/swarm/restore", post(backup::restore))
        .route(
            "/orch/swarm/restore-snapshot",
            post(backup::restore_snapshot),
        )
        .route("/orch/swarm/address", post(swarm::set_address))
        .route("/swarm/init", post(swarm::init))
        .route("/swarm/join", post(swarm::join))
        .route("/swarm/leave", post(swarm::leave))
        .route("/swarm/unlock", post(swarm::unlock))
        .route("/distribution/{*rest}", get(ask_registry))
        .route("/orch/blobs/missing", post(artifacts::missing))
        .route("/orch/blobs/{digest}", put(artifacts::upload))
        .route("/containers/create", post(containers::create))
        .route("/containers/json", get(containers::list))
        .route("/containers/{id}/json", get(containers::inspect))
        .route("/containers/{id}/start", post(containers::start))
        .route("/volumes/prune", post(prune::volumes))
        .route("/volumes/{name}", delete(volumes::remove_for_docker))
        .route("/build/prune", post(prune::build_cache))
}

/// Routes that are answered from the cluster's state.
pub fn of_the_cluster() -> Router<Api> {
    Router::new()
        .route("/info", get(system::info))
        .route("/orch/services/{id}/warnings", get(services::host_warnings))
        .route("/orch/networks/warnings", get(networks::host_warnings))
        .route("/orch/networks/{id}/encryption", post(encryption::switch))
        .route("/orch/ready", get(remote_api::ready))
        .route("/orch/versions", get(nodes::versions))
        .route("/orch/in-force", get(nodes::in_force))
        .route("/orch/why", get(plan::why))
        .route("/orch/usage", get(usage::usage))
        .route("/orch/containers/{id}", get(remote::find))
        .route("/orch/page/links", post(page::link))
        .route("/orch/services/{id}/promote", post(services::promote))
        .route("/orch/services/{id}/run", post(schedules::run))
        .route(
            "/orch/rebalance",
            get(rebalance::progress).post(rebalance::begin),
        )
        .route("/orch/plan", post(plan::plan))
        .route(
            "/orch/api",
            get(remote_api::inspect).post(remote_api::update),
        )
        .route("/orch/audit", get(audit::read))
        .route("/orch/swarm/backup", post(backup::make))
        .route("/swarm", get(swarm::inspect))
        .route("/swarm/update", post(swarm::update))
        .route("/swarm/unlockkey", get(swarm::unlock_key))
        .route("/nodes", get(nodes::all))
        .route("/nodes/{id}", get(nodes::inspect).delete(nodes::remove))
        .route("/nodes/{id}/update", post(nodes::update))
        .route(
            "/orch/nodes/{id}/promotion/warnings",
            get(promotion::warnings),
        )
        .route("/services", get(services::all))
        .route("/services/create", post(services::create))
        .route(
            "/services/{id}",
            get(services::inspect).delete(services::remove),
        )
        .route("/services/{id}/update", post(services::update))
        .route("/services/{id}/logs", get(logs::of_service))
        .route("/tasks", get(tasks::all))
        .route("/tasks/{id}", get(tasks::inspect))
        .route("/tasks/{id}/logs", get(logs::of_task))
        .route("/networks", get(networks::list))
        .route("/networks/create", post(networks::create))
        .route("/networks/prune", post(prune::networks))
        .route(
            "/networks/{id}",
            get(networks::inspect).delete(networks::remove),
        )
        .route("/networks/{id}/connect", post(networks::connect))
        .route("/networks/{id}/disconnect", post(networks::connect))
        .merge(of_projects())
        .merge(of_monitoring())
        .merge(addresses::routes())
        .merge(backup_schedule::routes())
        .merge(bans::routes())
        .merge(certificates::routes())
        .merge(https::routes())
        .merge(ports::routes())
        .merge(net::policy::routes())
        .merge(tokens::routes())
        .merge(volumes::routes())
        .merge(files::routes(FileKind::Secret))
        .merge(files::routes(FileKind::Config))
}

/// Routes for problems, notifications and Prometheus.
fn of_monitoring() -> Router<Api> {
    receivers::routes()
        .route("/orch/swarm/rehearsal", get(backup::rehearsal))
        .route("/orch/problems", get(problems::list))
        .route("/orch/metrics/targets", get(metrics::targets))
}

/// Routes for `orchctl image` and `orchctl compose`.
fn of_projects() -> Router<Api> {
    Router::new()
        .merge(sleep::routes())
        .merge(stacks::routes())
        .route(
            "/orch/services/{id}/connect",
            get(forward::check).post(forward::connect),
        )
        .route("/orch/artifacts", get(artifacts::list))
        .route(
            "/orch/images",
            post(artifacts::push).delete(artifacts::remove),
        )
        .route(
            "/orch/files/{digest}",
            get(shipped::archive).post(artifacts::push_files),
        )
        .route("/orch/files/{digest}/manifest", get(shipped::manifest))
        .route("/orch/stacks/{name}/comparison", post(shipped::compare))
        .route("/orch/services/check", post(services::check))
        .route("/orch/stacks/check", post(stack_rights::check))
        .route("/orch/logs", post(merged_logs::read))
        .route("/orch/services/{id}/failed-logs", get(failed_logs::read))
        .route("/orch/services/{id}/start", post(services::start))
        .route(
            "/orch/stacks/{name}/volumes",
            get(stack_volumes::list).delete(stack_volumes::remove),
        )
}

/// Forwards requests that are not about the cluster. Refuses other requests about swarms, which the
/// engine would apply to its own.
async fn forward(State(api): State<Api>, request: Request<Body>) -> Result<Response, ApiError> {
    if request.method() != Method::OPTIONS && is_of_swarm(request.uri().path()) {
        return Err(page_not_found());
    }
    proxy::forward(&api.upstream, request).await
}

/// Whether an engine would take a path for one about swarms, however it is spelled.
fn is_of_swarm(path: &str) -> bool {
    let path = percent_decode_str(path).decode_utf8_lossy();
    let noun = path.split('/').find(|name| !name.is_empty());
    let nouns = ["configs", "nodes", "secrets", "services", "swarm", "tasks"];
    noun.is_some_and(|noun| nouns.contains(&noun))
}

/// `GET /distribution/...`: what the cluster or a registry knows about an image.
async fn ask_registry(
    State(api): State<Api>,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    if let Some(pushed) = images::describe_pushed(&api, request.uri().path()).await {
        return Ok(pushed);
    }
    let answer = registry::ask(&api.upstream, request, registry::PATIENCE);
    api.upstream.unless_hung(answer).await?
}
