//! The page at `--ui-addr`: a view of the cluster that updates by itself.
//!
//! | Module | Subject |
//! |---|---|
//! | `assets` | the files that the browser runs |
//! | `login` | links that work once |
//! | `view`, `details`, `traffic` | what is shown |
//! | `recorder` | records events, and the last hour's usage |
//! | `feed` | keeps that current while a page is open |
//! | `streams` | sends it, and logs |
//! | `actions`, `backups` | what a login may change |

mod actions;
mod assets;
mod backups;
mod details;
mod feed;
mod https;
mod login;
pub mod problems;
mod recorder;
mod routes;
mod streams;
mod traffic;
mod view;
mod volumes;

use axum::Router;
use axum::body::Body;
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Request, StatusCode};
use tower::ServiceExt as _;

use crate::access::gate::guard;
use crate::access::identify::Entrance;
use crate::access::{host_header, table};
use crate::context::Api;
pub use login::link;
pub use recorder::record;

/// The page loads only its own files, and no other site may show it in a frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'self'; \
    frame-ancestors 'none'";

/// The routes at the address of the page.
pub fn router(api: Api) -> Router {
    let mut router = Router::new();
    for asset in assets::ASSETS {
        router = router.route(asset.path, get(([(CONTENT_TYPE, asset.kind)], asset.text)));
    }
    let router = router.route("/login", post(login::log_in));
    let guarded = guard(api.clone(), Entrance::WebUi, after_login(&api));
    // Browsers ask for icons and the like, which must not count as failed logins.
    let router = router
        .with_state(api.clone())
        .fallback(async move |request: Request<Body>| {
            match table::find(table::web_ui(), request.method(), request.uri().path()) {
                Some(_) => guarded.oneshot(request).await.into_response(),
                None => StatusCode::NOT_FOUND.into_response(),
            }
        });
    router
        .layer(from_fn_with_state(api, host_header::check))
        .layer(map_response(async |response| protect(response)))
}

/// The routes that need a login.
pub fn after_login(api: &Api) -> Router {
    let router = details::router(api.clone()).merge(streams::router(api.clone()));
    router
        .merge(actions::router(api.clone()))
        .merge(backups::router(api.clone()))
}

fn protect(mut response: Response) -> Response {
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-store"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}
