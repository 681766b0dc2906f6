//! Questions to an image's registry, which the host's engine asks. It knows proxies, mirrors and
//! certificates for it.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use http::{HeaderValue, Request, Response, StatusCode};
use orch_core::objects::RegistryCredentials;
use serde_json::Value;
use tokio::net::TcpStream;

use crate::convert::services::registry::{HEADER, credentials};
use crate::engine::proxy::forward;
use crate::engine::upstream::{Upstream, UpstreamError};
use crate::error::ApiError;

/// Time that a registry has to answer before orchd tests whether it can be reached.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// Time that it then gets if it can be reached.
const SLOW: Duration = Duration::from_secs(60);

/// A client's own question, `GET /distribution/IMAGE/json`.
///
/// Clients send it before they create a service, to add the digest to the image's name. They
/// continue without an answer.
pub async fn ask(
    upstream: &Upstream,
    mut request: Request<Body>,
    patience: Duration,
) -> Result<Response<Body>, ApiError> {
    let path = request.uri().path();
    let image = path.strip_prefix("/distribution/").unwrap_or(path);
    let image = image.strip_suffix("/json").unwrap_or(image).to_owned();
    // In the only spelling that engines read. They answer themselves to nonsense.
    if let Ok(Some(known)) = credentials(request.headers())
        && let Ok(value) = HeaderValue::from_str(&known.0)
    {
        request.headers_mut().insert(HEADER, value);
    }
    let answer = answer_about(upstream, &image, patience, forward(upstream, request)).await;
    answer.unwrap_or_else(|| {
        Err(ApiError::new(
            StatusCode::GATEWAY_TIMEOUT,
            "the image's registry did not answer in time",
        ))
    })
}

/// What the registry knows about an image; `None` if it does not answer in time.
pub async fn look_up(
    upstream: &Upstream,
    image: &str,
    credentials: Option<&RegistryCredentials>,
) -> Option<Result<Value, UpstreamError>> {
    let path = format!("/distribution/{image}/json");
    let asked = upstream.get_as(&path, credentials);
    answer_about(upstream, image, PATIENCE, asked).await
}

/// Waits for the answer of an image's registry. One that cannot be reached gets little time,
/// because the engine would let its client wait for 20 s and more.
async fn answer_about<T>(
    upstream: &Upstream,
    image: &str,
    patience: Duration,
    answer: impl Future<Output = T>,
) -> Option<T> {
    let mut answer = pin!(answer);
    if let Ok(answered) = tokio::time::timeout(patience, &mut answer).await {
        return Some(answered);
    }
    let (by_detour, directly) = tokio::join!(
        tokio::time::timeout(patience, has_detour(upstream)),
        tokio::time::timeout(patience, is_reached(image)),
    );
    match by_detour.unwrap_or_default() || directly.unwrap_or_default() {
        true => tokio::time::timeout(SLOW, answer).await.ok(),
        false => None,
    }
}

/// Whether the engine reaches registries by a proxy or a mirror. Then a connection from here says
/// nothing.
async fn has_detour(upstream: &Upstream) -> bool {
    let info = upstream.get("/info").await.unwrap_or_default();
    let names = ["HttpProxy", "HttpsProxy"];
    let has_proxy = names
        .iter()
        .any(|name| info[*name].as_str().is_some_and(|p| !p.is_empty()));
    let mirrors = info["RegistryConfig"]["Mirrors"].as_array();
    has_proxy || mirrors.is_some_and(|mirrors| !mirrors.is_empty())
}

async fn is_reached(image: &str) -> bool {
    TcpStream::connect(registry_of(image)).await.is_ok()
}

/// Host and port of an image's registry, by Docker's rules for names.
fn registry_of(image: &str) -> String {
    let host = image.split_once('/').map(|(host, _)| host);
    match host.filter(|host| host.contains(['.', ':']) || *host == "localhost") {
        None | Some("docker.io") => "registry-1.docker.io:443".to_owned(),
        Some(host) if host.contains(':') => host.to_owned(),
        Some(host) => format!("{host}:443"),
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use axum::{Json, Router};
    use serde_json::json;
    use tokio::net::{TcpListener, UnixListener};

    use super::*;

    const SHORT: Duration = Duration::from_millis(50);

    #[test]
    fn registry_of_an_image_is_determined_by_dockers_rules() {
        for (image, registry) in [
            ("redis:7", "registry-1.docker.io:443"),
            ("library/redis/json", "registry-1.docker.io:443"),
            ("docker.io/library/redis", "registry-1.docker.io:443"),
            ("ghcr.io/team/app:1", "ghcr.io:443"),
            ("localhost:5000/app", "localhost:5000"),
        ] {
            assert_eq!(registry_of(image), registry, "{image}");
        }
    }

    /// Whether an answer that takes longer than the usual time is awaited, if the engine says this
    /// about itself.
    async fn waits_for_slow(image: &str, info: Value) -> bool {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let version = json!({ "ApiVersion": "1.51" });
        let engine = Router::new()
            .route("/version", get(async move || Json(version)))
            .route("/v1.51/info", get(async move || Json(info)));
        let listener = UnixListener::bind(&socket).unwrap();
        tokio::spawn(async move { axum::serve(listener, engine).await });
        let upstream = Upstream::new(&socket);
        let slow = tokio::time::sleep(SHORT * 3);
        answer_about(&upstream, image, SHORT, slow).await.is_some()
    }

    #[tokio::test]
    async fn slow_registry_is_awaited_if_it_is_reachable_or_has_a_proxy_or_mirror() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let image = format!("{}/app", listener.local_addr().unwrap());
        assert!(waits_for_slow(&image, json!({})).await);
        drop(listener);
        assert!(!waits_for_slow(&image, json!({ "HttpsProxy": "" })).await);
        let proxy = json!({ "HttpsProxy": "http://192.0.2.1:3128" });
        assert!(waits_for_slow(&image, proxy).await);
        let mirror = json!({ "RegistryConfig": { "Mirrors": ["https://192.0.2.1/"] } });
        assert!(waits_for_slow(&image, mirror).await);
    }
}
