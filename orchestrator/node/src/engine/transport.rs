//! Sends requests to the engine, each on its own connection and in a version of the API that the
//! engine knows. Engines refuse versions that are too new or too old for them, and answer a request
//! without a version in their newest format.

use std::path::Path;

use bollard::errors::Error;
use bollard::{BollardRequest, body_full};
use bytes::Bytes;
use http::header::HOST;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Response, Uri};
use hyper::body::Incoming;
use tokio::net::UnixStream;

use super::latency::{PING, route, timed};

/// The newest minor version whose answers orchd understands.
const NEWEST: u16 = 51;

/// Sends a request and returns the head of the answer.
pub(super) async fn send(
    socket: &Path,
    mut request: BollardRequest,
) -> Result<Response<Incoming>, Error> {
    let mut engine = orch_http::connect(UnixStream::connect(socket).await?).await?;
    let host = HeaderValue::from_static("docker");
    let ping = Request::builder().method(Method::HEAD).uri("/_ping");
    let ping = ping.header(HOST, &host).body(body_full(Bytes::new()))?;
    let answer = timed(PING, engine.send_request(ping)).await?;
    let known = answer.headers().get("api-version");
    let known = known.and_then(|version| version.to_str().ok());
    *request.uri_mut() = in_version(request.uri(), known)?;
    // A ping, `/VERSION/_ping`, has its response already.
    let path = request.uri().path();
    if path.split('/').skip(2).eq(["_ping"]) {
        return Ok(answer);
    }
    request.headers_mut().insert(HOST, host);
    engine.ready().await?;
    let route = route(request.uri().path());
    Ok(timed(route, engine.send_request(request)).await?)
}

/// The path in the newest version that both sides know, or without one if the engine names none.
fn in_version(uri: &Uri, engine: Option<&str>) -> Result<Uri, http::Error> {
    let asked = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let bare = match asked.strip_prefix("/v1.") {
        Some(rest) => rest.find('/').map_or("/", |slash| &rest[slash..]),
        None => asked,
    };
    let engine = engine.and_then(|version| version.strip_prefix("1.")?.parse::<u16>().ok());
    let path = match engine {
        Some(minor) => format!("/v1.{}{bare}", minor.min(NEWEST)),
        None => bare.to_owned(),
    };
    Uri::builder().path_and_query(path).build()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::Router;
    use axum::extract::Request;
    use tokio::net::UnixListener;

    use super::*;
    use crate::engine::Engine;

    /// The path of a request to an engine whose newest version is this.
    async fn asked(version: &'static str) -> String {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let paths = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&paths);
        let app = Router::new().fallback(move |request: Request| {
            seen.lock().unwrap().push(request.uri().to_string());
            async move { ([("api-version", version)], "{}") }
        });
        let _serving = tokio::spawn(async move { axum::serve(listener, app).await });
        Engine::new(&socket).describe().await.unwrap();
        let mut paths = paths.lock().unwrap();
        assert_eq!(paths.remove(0), "/_ping");
        paths.remove(0)
    }

    #[tokio::test]
    async fn engine_requests_use_the_newest_common_api_version() {
        assert_eq!(asked("1.41").await, "/v1.41/info");
        assert_eq!(asked("1.55").await, "/v1.51/info");
    }

    #[test]
    fn api_version_added_by_the_client_library_is_replaced() {
        let path = |uri: &str, engine| {
            in_version(&uri.parse().unwrap(), engine)
                .unwrap()
                .to_string()
        };
        let uri = "unix://engine/v1.53/containers/json?all=true";
        assert_eq!(path(uri, Some("1.45")), "/v1.45/containers/json?all=true");
        assert_eq!(path(uri, None), "/containers/json?all=true");
        assert_eq!(
            path("unix://engine/version", Some("1.45")),
            "/v1.45/version"
        );
        assert_eq!(path("unix://engine/volumes", Some("nonsense")), "/volumes");
    }
}
