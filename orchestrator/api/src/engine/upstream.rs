//! Client of the host's own engine: one connection per request, nothing buffered.

mod watchdog;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use orch_core::objects::RegistryCredentials;
pub use orch_http::exchange;
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::convert::services::registry;
use crate::error::ApiError;
use crate::wire::version::{self, ApiVersion};

/// Time that an engine has to answer which versions it speaks. Requests about the cluster do not
/// need the answer.
const VERSION_PATIENCE: Duration = Duration::from_secs(1);

/// Time that an engine has to describe itself. It takes longer the more containers it has. Clients
/// wait for such an answer without a limit of their own.
pub const DESCRIPTION_LIMIT: Duration = Duration::from_secs(20);

/// Time that an engine which answers pings has for its part of an answer about the cluster.
pub const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The engine gave no usable answer.
#[derive(Debug, thiserror::Error)]
pub enum UpstreamError {
    /// The engine does not accept connections on its socket.
    #[error(
        "cannot connect to the container engine at unix://{socket}: {source}. Is it running? \
         Start it (systemctl start docker), or give orchd its socket with --engine."
    )]
    Unreachable {
        socket: String,
        source: std::io::Error,
    },
    /// The connection broke before the answer.
    #[error("the container engine at unix://{socket} aborted the request: {source}")]
    Broken {
        socket: String,
        source: hyper::Error,
    },
    /// It accepted the request, and gave no answer in time.
    #[error(
        "the container engine at unix://{socket} has not responded for {} s. Check `systemctl \
         status docker`", limit.as_secs()
    )]
    Silent { socket: String, limit: Duration },
    /// It refused the request, with this message.
    #[error("{message}")]
    Refused { status: StatusCode, message: String },
    /// Its answer does not follow the API.
    #[error("the container engine at unix://{socket} sent an invalid response: {reason}")]
    Nonsense { socket: String, reason: String },
}

impl UpstreamError {
    /// Whether the engine is dead or hangs.
    pub fn is_outage(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::Broken { .. } | Self::Silent { .. }
        )
    }
}

impl From<UpstreamError> for ApiError {
    fn from(error: UpstreamError) -> Self {
        let status = match &error {
            UpstreamError::Unreachable { .. } | UpstreamError::Silent { .. } => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            UpstreamError::Refused { status, .. } => *status,
            UpstreamError::Broken { .. } | UpstreamError::Nonsense { .. } => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        Self::new(status, error.to_string())
    }
}

#[derive(Clone)]
pub struct Upstream {
    socket: Arc<Path>,
    /// The versions that the engine speaks. Forgotten when an answer names another version.
    spoken: Arc<watch::Sender<Option<Spoken>>>,
    /// Since when the watchdog has waited for the answer to a ping, if it does.
    pinged: watch::Sender<Option<Instant>>,
}

/// The API versions that an engine speaks.
#[derive(Debug, Clone, Copy)]
struct Spoken {
    oldest: ApiVersion,
    newest: ApiVersion,
}

impl Upstream {
    /// A client of the engine on this socket. Connects when it is used.
    pub fn new(socket: &Path) -> Self {
        Self {
            socket: Arc::from(socket),
            spoken: Arc::new(watch::Sender::new(None)),
            pinged: watch::Sender::new(None),
        }
    }

    /// A plain connection, for requests that take it over.
    pub async fn connect(&self) -> Result<UnixStream, UpstreamError> {
        UnixStream::connect(&*self.socket)
            .await
            .map_err(|source| UpstreamError::Unreachable {
                socket: self.name(),
                source,
            })
    }

    /// Sends a request as it is and returns the head of the answer; bodies stream both ways.
    /// Dropping the answer closes the connection, which cancels the request at the engine.
    pub async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>, UpstreamError> {
        let stream = self.connect().await?;
        let broken = |source| UpstreamError::Broken {
            socket: self.name(),
            source,
        };
        let response = exchange(stream, request).await.map_err(broken)?;
        self.notice_version(&response);
        Ok(response)
    }

    /// `client` if the engine knows that version, else the nearest one that it knows.
    pub async fn negotiate(&self, client: ApiVersion) -> Result<ApiVersion, UpstreamError> {
        let spoken = self.spoken().await?;
        Ok(client.max(spoken.oldest).min(spoken.newest))
    }

    /// Whether the engine does not know version 1.`minor` yet.
    pub async fn is_before(&self, minor: u16) -> Result<bool, UpstreamError> {
        Ok(self.spoken().await?.newest < ApiVersion::minor(minor))
    }

    /// Whether the engine is known to speak a newer version.
    pub fn is_newer_than(&self, version: ApiVersion) -> bool {
        self.spoken
            .borrow()
            .is_some_and(|spoken| spoken.newest > version)
    }

    /// The newest version that clients can speak on this host.
    pub async fn newest_version(&self) -> ApiVersion {
        let spoken = self.optional(VERSION_PATIENCE, self.spoken()).await;
        let engine = spoken.flatten().ok().map(|spoken| spoken.newest);
        let any = ApiVersion::WITH_ANY_ENGINE;
        engine.map_or(any, |engine| engine.clamp(any, ApiVersion::MAX))
    }

    async fn spoken(&self) -> Result<Spoken, UpstreamError> {
        let known = *self.spoken.borrow();
        if let Some(known) = known {
            return Ok(known);
        }
        let answer = self.answer(self.bare(Method::GET, "/version")?).await?;
        let version = |name: &str| answer[name].as_str().and_then(ApiVersion::parse);
        let newest = version("ApiVersion").ok_or_else(|| UpstreamError::Nonsense {
            socket: self.name(),
            reason: "/version has no ApiVersion".to_owned(),
        })?;
        let oldest = version("MinAPIVersion").unwrap_or(ApiVersion::MIN);
        let spoken = Spoken { oldest, newest };
        self.spoken.send_replace(Some(spoken));
        Ok(spoken)
    }

    /// The JSON behind a path, e.g. `/info`.
    pub async fn get(&self, path: &str) -> Result<Value, UpstreamError> {
        self.get_as(path, None).await
    }

    /// [`get`](Self::get), which fails if the engine takes longer than `limit`.
    pub async fn get_within(&self, path: &str, limit: Duration) -> Result<Value, UpstreamError> {
        let answer = tokio::time::timeout(limit, self.get(path)).await;
        answer.unwrap_or_else(|_| {
            let socket = self.name();
            Err(UpstreamError::Silent { socket, limit })
        })
    }

    /// [`get`](Self::get) with credentials for a registry.
    pub async fn get_as(
        &self,
        path: &str,
        credentials: Option<&RegistryCredentials>,
    ) -> Result<Value, UpstreamError> {
        let mut request = self.request(Method::GET, path).await?;
        let value = credentials.map(|known| HeaderValue::from_str(&known.0));
        if let Some(Ok(value)) = value {
            request.headers_mut().insert(registry::HEADER, value);
        }
        self.answer(request).await
    }

    /// The body behind a path, as it comes.
    pub async fn stream(&self, path: &str) -> Result<Body, UpstreamError> {
        let answer = self.send(self.request(Method::GET, path).await?).await?;
        match answer.status() {
            StatusCode::OK => Ok(Body::new(answer.into_body())),
            status => Err(UpstreamError::Refused {
                status,
                message: format!("{path}: {status}"),
            }),
        }
    }

    /// Sends JSON to a path, e.g. `/networks/{id}/connect`.
    pub async fn post(&self, path: &str, body: &Value) -> Result<(), UpstreamError> {
        let (mut head, _) = self.request(Method::POST, path).await?.into_parts();
        let json = HeaderValue::from_static("application/json");
        head.headers.insert(CONTENT_TYPE, json);
        let request = Request::from_parts(head, Body::from(body.to_string()));
        self.answer(request).await.map(drop)
    }

    /// Deletes the object at a path, e.g. `/networks/{id}`.
    pub async fn delete(&self, path: &str) -> Result<(), UpstreamError> {
        let request = self.request(Method::DELETE, path).await?;
        self.answer(request).await.map(drop)
    }

    /// Sends a request, and returns the JSON of the answer; null if the answer is empty.
    async fn answer(&self, request: Request<Body>) -> Result<Value, UpstreamError> {
        let response = self.send(request).await?;
        let status = response.status();
        let nonsense = |reason: String| UpstreamError::Nonsense {
            socket: self.name(),
            reason,
        };
        let body = response
            .into_body()
            .collect()
            .await
            .map_err(|e| nonsense(e.to_string()))?
            .to_bytes();
        if status.is_success() && body.is_empty() {
            return Ok(Value::Null);
        }
        let value: Value =
            serde_json::from_slice(&body).map_err(|error| nonsense(error.to_string()))?;
        if status.is_success() {
            return Ok(value);
        }
        let message = value["message"]
            .as_str()
            .unwrap_or("the engine gave no reason")
            .to_owned();
        Err(UpstreamError::Refused { status, message })
    }

    /// A header of the engine's answer to a ping, if it answers soon.
    pub async fn ping_header(
        &self,
        name: &HeaderName,
    ) -> Result<Option<HeaderValue>, UpstreamError> {
        let asked = self.send(self.bare(Method::GET, "/_ping")?);
        // A client asks orchd by a ping whether it answers, also beside an engine that does not.
        match self.optional(VERSION_PATIENCE, asked).await {
            Ok(response) => Ok(response?.headers().get(name).cloned()),
            Err(_) => Ok(None),
        }
    }

    /// A request in the newest version that both speak, unless the path names one. Engines are to
    /// refuse requests without a version.
    async fn request(&self, method: Method, path: &str) -> Result<Request<Body>, UpstreamError> {
        let is_versioned = version::split_path(path).is_ok_and(|(version, _)| version.is_some());
        if is_versioned || path == "/version" {
            return self.bare(method, path);
        }
        let newest = self.spoken().await?.newest.min(ApiVersion::MAX);
        self.bare(method, &format!("/v{newest}{path}"))
    }

    fn bare(&self, method: Method, path: &str) -> Result<Request<Body>, UpstreamError> {
        Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, "docker")
            .body(Body::empty())
            .map_err(|error| UpstreamError::Nonsense {
                socket: self.name(),
                reason: format!("{path}: {error}"),
            })
    }

    /// Forgets the engine's versions if it now names another one: it may have been replaced.
    fn notice_version(&self, response: &Response<Incoming>) {
        let named = response
            .headers()
            .get("api-version")
            .and_then(|value| value.to_str().ok());
        if let Some(version) = named.and_then(ApiVersion::parse) {
            self.spoken.send_if_modified(|spoken| {
                let is_old = spoken.is_some_and(|spoken| spoken.newest != version);
                spoken.take_if(|_| is_old).is_some()
            });
        }
    }

    fn name(&self) -> String {
        self.socket.display().to_string()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn engine_that_does_not_answer_in_time_is_reported_as_silent() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("docker.sock");
        // The kernel accepts connections to it, but no program reads the requests.
        let _hangs = UnixListener::bind(&socket).unwrap();
        let upstream = Upstream::new(&socket);
        let answer = upstream.get_within("/info", Duration::from_millis(10));
        let error = answer.await.unwrap_err();
        assert!(matches!(error, UpstreamError::Silent { .. }), "{error}");
    }
}
