//! Every manager answers with everything that was committed before the request. While there is no
//! leader that confirms this, answers are marked as possibly old. A manager that has just started
//! answers when it has read its own log.

use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::header::WARNING;
use http::{HeaderValue, Request, StatusCode};
use orchd_cluster::rpc::control::Freshness;

use crate::context::Api;
use crate::error::ApiError;

/// Header of an answer that may be old (RFC 7234 section 5.5.1, which caches and clients know).
const MAY_BE_OLD: HeaderValue = HeaderValue::from_static(
    "110 orchd \"No leader confirmed this response in time, so it may be old\"",
);

/// Delays a request until this manager has the current state.
pub async fn catch_up(State(api): State<Api>, request: Request<Body>, next: Next) -> Response {
    let freshness = match api.manager() {
        Ok(control) => control.catch_up().await,
        Err(_) => Freshness::Current,
    };
    if freshness == Freshness::Incomplete {
        let words = "This manager is still replaying its Raft log. Try again in a moment.";
        return ApiError::new(StatusCode::SERVICE_UNAVAILABLE, words).into_response();
    }
    let mut response = next.run(request).await;
    if freshness == Freshness::MayBeOld {
        response.headers_mut().insert(WARNING, MAY_BE_OLD);
    }
    response
}
