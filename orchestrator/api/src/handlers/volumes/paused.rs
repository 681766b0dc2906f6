//! Lets an exec wait while a backup has paused its container, which the engine would refuse.
//!
//! A first backup follows a deployment, just when scripts run their commands in the new tasks.

use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::Response;
use http::Request;

use crate::context::Api;
use crate::engine::upstream::DESCRIPTION_LIMIT;

/// A middleware for the requests that create and start an exec.
pub async fn hold_exec(State(api): State<Api>, request: Request<Body>, next: Next) -> Response {
    let lookup = match Vec::from_iter(request.uri().path().split('/'))[..] {
        ["", "containers", name, "exec"] => Some((format!("/containers/{name}/json"), "Id")),
        // The ID of a remote exec continues with that of its container.
        ["", "exec", id, "start"] => Some((format!("/exec/{id:.64}/json"), "ContainerID")),
        _ => None,
    };
    if let Some((path, field)) = lookup
        && let Some(volumes) = api.daemon.volumes()
    {
        let container = async {
            let found = api
                .upstream
                .get_within(&path, DESCRIPTION_LIMIT)
                .await
                .ok()?;
            found[field].as_str().map(str::to_owned)
        };
        volumes.admit_exec(container).await;
    }
    next.run(request).await
}
