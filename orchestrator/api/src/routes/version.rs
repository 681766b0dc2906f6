//! Negotiates the API version with clients.

use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::{HeaderValue, Request};

use crate::context::Api;
use crate::error::ApiError;
use crate::wire::version::{API_VERSION, ClientVersion};

/// Names the newest version in each answer, and refuses clients that want a newer one.
pub async fn announce(
    State(api): State<Api>,
    client: ClientVersion,
    request: Request<Body>,
    next: Next,
) -> Response {
    let newest = api.upstream.newest_version().await;
    let checked = client.0.map_or(Ok(()), |version| version.check(newest));
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        Err(words) => ApiError::bad_request(words).into_response(),
    };
    if let Ok(newest) = HeaderValue::from_str(&newest.to_string()) {
        response.headers_mut().insert(API_VERSION, newest);
    }
    response
}
