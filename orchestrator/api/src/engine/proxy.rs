//! Forwards everything that is not about the cluster to the host's own engine, streams included.
//!
//! The proxy must not know what a request means: bodies, headers and upgraded connections pass
//! unchanged. Only the version in the path changes, if the engine does not speak the client's.

use std::future::{self, Future};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{Request, Response, StatusCode, response};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::engine::execs::OpenExec;
use crate::engine::hijack::{self, Duplex, Hijack};
use crate::engine::upstream::{Upstream, UpstreamError};
use crate::error::ApiError;
use crate::server::connections::UnderWay;
use crate::server::long_query;
use crate::wire::version::{self, ApiVersion, ClientVersion};

/// Time that a client has to close a hijacked stream that the engine has ended.
const FAREWELL: Duration = Duration::from_secs(10);

/// Sends a request to the engine, and returns the engine's answer.
pub async fn forward(
    upstream: &Upstream,
    mut request: Request<Body>,
) -> Result<Response<Body>, ApiError> {
    if long_query::find(request.headers()).is_some() {
        let words = "the query is too long for the container engine: ask for fewer objects at once";
        return Err(ApiError::new(StatusCode::URI_TOO_LONG, words));
    }
    let client = request
        .extensions()
        .get::<ClientVersion>()
        .and_then(|version| version.0);
    let path = engine_path(upstream, client, request.uri().path()).await?;
    version::set_path(&mut request, &path)?;
    if let Some(hijack) = request.extensions().get::<Hijack>().cloned() {
        let request = hijack::for_engine(request).await?;
        let mut engine = upstream.connect().await?;
        let sent = engine.write_all(&request).await;
        sent.map_err(|error| ApiError::unavailable(format!("the engine is gone: {error}")))?;
        return hijack.join(engine).await;
    }
    let upgrade = Upgrade::of(&mut request);
    let mut response = upstream.send(request).await?;
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(upgrade)) = (response.status(), upgrade) {
        let engine = hyper::upgrade::on(&mut response);
        upgrade.join(async { engine.await.map(TokioIo::new) });
    }
    Ok(response.map(Body::new))
}

/// The client's side of a request that asks for an upgrade.
pub struct Upgrade {
    client: OnUpgrade,
    under_way: Option<UnderWay>,
    exec: Option<Arc<OpenExec>>,
}

impl Upgrade {
    /// `None` if the request asks for no upgrade.
    pub fn of(request: &mut Request<Body>) -> Option<Self> {
        request.headers().contains_key(UPGRADE).then(|| Self {
            client: hyper::upgrade::on(&mut *request),
            under_way: request.extensions().get().cloned(),
            exec: request.extensions().get().cloned(),
        })
    }

    /// Joins the client with the engine once both connections are upgraded.
    pub fn join(self, engine: impl Future<Output = hyper::Result<impl Duplex>> + Send + 'static) {
        let Self {
            client,
            under_way,
            exec,
        } = self;
        tokio::spawn(async move {
            let gone = async {
                match &under_way {
                    Some(under_way) => under_way.client_is_gone().await,
                    None => future::pending().await,
                }
            };
            let relayed = under_way.as_ref().filter(|request| request.is_relayed());
            let end_input = async |is_broken: bool| match &exec {
                Some(exec) if is_broken && relayed.is_some() => exec.abort_input().await,
                Some(exec) => exec.set_input_open(false),
                None => {}
            };
            let joined = async {
                let (client, mut engine) =
                    tokio::try_join!(client, engine).map_err(io::Error::other)?;
                if let Some(exec) = &exec {
                    exec.set_input_open(true);
                }
                let at_eof = async { end_input(relayed.is_some_and(UnderWay::is_broken)).await };
                let joined = join_streams(TokioIo::new(client), &mut engine, at_eof, gone).await;
                end_input(joined.is_err()).await;
                joined
            };
            if let Err(error) = joined.await {
                tracing::debug!(%error, "a hijacked stream broke off");
            }
        });
    }
}

/// A request with `body` in the place of its own.
pub fn with_json(mut head: Parts, body: &Value) -> Request<Body> {
    head.headers.remove(CONTENT_LENGTH);
    head.headers.remove(TRANSFER_ENCODING);
    Request::from_parts(head, Body::from(body.to_string()))
}

/// An answer of the engine whose body was read whole. The server writes new framing headers;
/// together with the engine's own they would break the connection.
pub fn reframed(mut head: response::Parts, body: impl Into<Body>) -> Response<Body> {
    head.headers.remove(CONTENT_LENGTH);
    head.headers.remove(TRANSFER_ENCODING);
    Response::from_parts(head, body.into())
}

/// The path for the engine, with the client's version or the nearest one that the engine speaks.
/// Clients that name no version get at most the newest one that orchd speaks.
pub async fn engine_path(
    upstream: &Upstream,
    client: Option<ApiVersion>,
    path: &str,
) -> Result<String, UpstreamError> {
    let is_newer = upstream.is_newer_than(ApiVersion::MAX);
    let version = client.or(is_newer.then_some(ApiVersion::MAX));
    Ok(match version {
        Some(version) => format!("/v{}{path}", upstream.negotiate(version).await?),
        None => path.to_owned(),
    })
}

/// Passes bytes in both directions until the engine is done, or the client is `gone`. The end of
/// the client's input is passed on by itself, so that the process of `docker run -i` sees it and
/// can still answer. `at_eof` runs before that.
pub async fn join_streams(
    client: impl AsyncRead + AsyncWrite,
    engine: impl AsyncRead + AsyncWrite,
    at_eof: impl Future<Output = ()>,
    gone: impl Future<Output = ()>,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_engine, mut to_engine) = tokio::io::split(engine);
    let input = async {
        // An engine that reads no more may still send output.
        if let Err(error) = tokio::io::copy(&mut from_client, &mut to_engine).await {
            tracing::debug!(%error, "the input of a hijacked stream broke off");
        }
        at_eof.await;
        // If this fails, the engine is gone, which ends the output too.
        drop(to_engine.shutdown().await);
        gone.await;
    };
    tokio::select! {
        () = input => return Ok(()),
        said = tokio::io::copy(&mut from_engine, &mut to_client) => drop(said?),
    }
    to_client.shutdown().await?;
    // Closing a socket with unread input would discard output that the client has not read yet.
    let mut discarded = tokio::io::sink();
    let rest = tokio::io::copy(&mut from_client, &mut discarded);
    drop(tokio::time::timeout(FAREWELL, rest).await);
    Ok(())
}
