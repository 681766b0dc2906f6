//! What a node answers to managers, on the connections that it opens for them.

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};

use crate::context::Api;
use crate::engine::execs;
use crate::handlers::monitoring::{metrics, usage};
use crate::handlers::networking::{net, ports};
use crate::handlers::projects::{files, stack_volumes};
use crate::handlers::security::{audit as audit_log, remote_api};
use crate::handlers::volumes;
use crate::handlers::workloads::failed_logs;
use crate::peers::{audit_copies, bulk, remote};

pub fn router(api: Api) -> Router {
    let router = Router::new()
        .route(metrics::NODE_PATH, get(crate::metrics::scrape))
        .route(net::traffic::PATH, get(net::traffic::report))
        .route(net::ejections::PATH, get(net::ejections::report))
        .route(net::policy::NODE_PATH, get(net::policy::observed))
        .route(audit_log::NODE_PATH, get(audit_log::read_here))
        .route(audit_log::COPIES_PATH, get(audit_log::read_copies_here))
        .route(audit_copies::NODE_PATH, post(audit_copies::serve))
        .route(failed_logs::NODE_PATH, post(failed_logs::read_here))
        .route(failed_logs::REMOVAL_PATH, post(failed_logs::remove_here))
        .route(ports::NODE_PATH, post(ports::check_here))
        .route(ports::RULES_PATH, get(ports::rules_here))
        .route(usage::NODE_PATH, get(usage::read_here))
        .route(remote_api::NODE_PATH, get(remote_api::check_listener))
        .route(
            stack_volumes::NODE_PATH,
            get(stack_volumes::list_here).delete(stack_volumes::remove_here),
        )
        .route(files::NODE_PATH, post(files::compare_here))
        .merge(volumes::node_routes())
        .merge(bulk::source::routes());
    let track = from_fn_with_state(api.execs.clone(), execs::track);
    let hold = from_fn_with_state(api.clone(), volumes::hold_exec);
    let router = router.fallback(remote::answer).with_state(api);
    router.layer(hold).layer(track)
}
