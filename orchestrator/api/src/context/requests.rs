//! Counts the API's requests.

use axum::body::Body;
use axum::extract::{MatchedPath, State};
use axum::middleware::Next;
use axum::response::Response;
use http::Request;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

/// The number of requests by route and status. Clones share them.
#[derive(Clone, Default)]
pub struct Requests(Family<[(&'static str, String); 2], Counter>);

impl Requests {
    pub fn register(&self, registry: &mut Registry) {
        let help = "API requests handled";
        registry.register("orchd_api_requests", help, self.0.clone());
    }
}

/// Counts a request by the pattern of its route, never by its path, which the client chooses.
pub async fn count(State(counts): State<Requests>, request: Request<Body>, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>();
    let route = route.map_or("engine", MatchedPath::as_str).to_owned();
    let response = next.run(request).await;
    let code = response.status().as_str().to_owned();
    counts
        .0
        .get_or_create(&[("route", route), ("code", code)])
        .inc();
    response
}
