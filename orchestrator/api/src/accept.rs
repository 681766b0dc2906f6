//! The API's connections: accepts clients, removes the version from each request's path, and adds
//! Docker's headers to each answer.

use std::convert::Infallible;
use std::future;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::CONNECTION;
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::engine::hijack::{Duplex, Hijack};
use crate::engine::proxy;
use crate::error::ApiError;
use crate::server::client::{Client, ClientCertificate};
use crate::server::connections::{Connection, Full, Limits, Places, UnderWay};
use crate::server::listener::{Caller, Listener, shake_hands};
use crate::server::long_query::LONGEST_HEAD;
use crate::server::stream::{ClientStream, Socket};
use crate::wire::version::{self, API_VERSION, ApiVersion, ClientVersion};

/// Pause after a failed accept, which mostly means that file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Most bytes of an anonymous request before its body. Strangers must not use much memory.
const ANONYMOUS_HEAD: usize = 32 << 10;

/// Clients that are being refused at the same time, because too many connections are in use.
const REFUSALS: usize = 1000;
/// Time that such a client has to send its request and to read the refusal.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(10);

/// Answers the clients of all listeners.
#[derive(Clone)]
pub struct Server {
    router: Router,
    limits: Limits,
    places: Places,
    refusals: Arc<Semaphore>,
}

impl Server {
    /// `router` has to check who may call it.
    pub fn new(router: Router, places: Places, limits: Limits) -> Self {
        Self {
            router,
            limits,
            places,
            refusals: Arc::new(Semaphore::new(REFUSALS)),
        }
    }

    /// A server whose clients cannot keep those of other servers out.
    pub fn separate(router: Router, limits: Limits) -> Self {
        Self::new(router, Places::new(limits), limits)
    }

    /// Answers a trusted client on a connection that this host has opened.
    pub async fn serve_opened(&self, socket: impl Socket, client: Client) -> anyhow::Result<()> {
        match self.places.take(client) {
            Ok(connection) => self.serve(socket, connection, true).await,
            Err(full) => refuse_on(socket, full).await,
        }
    }

    /// Answers the clients of one listener until `shutdown`, which cuts off requests under way.
    pub async fn listen(&self, listener: Listener, shutdown: CancellationToken) {
        loop {
            let (caller, client) = tokio::select! {
                () = shutdown.cancelled() => return,
                accepted = listener.accept() => match accepted {
                    Ok(caller) => caller,
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept an API connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                        continue;
                    }
                },
            };
            let connection = match self.places.take(client) {
                Ok(connection) => connection,
                Err(full) => {
                    self.turn_away(caller, client, full);
                    continue;
                }
            };
            let (server, shutdown) = (self.clone(), shutdown.clone());
            tokio::spawn(async move {
                let served = server.receive(caller, connection);
                if let Some(Err(error)) = shutdown.run_until_cancelled(served).await {
                    tracing::debug!(error = format!("{error:#}"), "API connection ended");
                }
            });
        }
    }

    /// Refuses a connection because its client's share or all places are taken. The client gets the
    /// refusal as the answer to its request: an answer before the request would be an error for
    /// many clients.
    fn turn_away(&self, caller: Caller, client: Client, full: Full) {
        match full {
            Full::All(limit) => {
                tracing::warn!(limit, "all API connections are in use: rejecting a client")
            }
            Full::Share(connections) => tracing::warn!(
                %client,
                connections,
                "an API client has reached its connection quota: rejecting new connections"
            ),
        }
        let Ok(permit) = Arc::clone(&self.refusals).try_acquire_owned() else {
            return;
        };
        tokio::spawn(async move {
            let refused = tokio::time::timeout(REFUSAL_PATIENCE, refuse(caller, full)).await;
            if let Ok(Err(error)) = refused {
                tracing::debug!(error = format!("{error:#}"), "a refusal was not read");
            }
            drop(permit);
        });
    }

    async fn receive(&self, caller: Caller, connection: Connection) -> anyhow::Result<()> {
        match caller {
            Caller::Local(stream) => self.serve(stream, connection, true).await,
            Caller::Plain(stream) => {
                connection.remember(stream.descriptor())?;
                self.serve(stream, connection, false).await
            }
            Caller::Tls(stream, acceptor) => {
                connection.remember(stream.descriptor())?;
                let shaken = tokio::select! {
                    shaken = shake_hands(stream, acceptor) => shaken?,
                    () = connection.overstays(self.limits.idle) => return Ok(()),
                };
                let certificate = shaken
                    .get_ref()
                    .1
                    .peer_certificates()
                    .and_then(<[_]>::first);
                let is_trusted = certificate.is_some();
                if let Some(certificate) = certificate {
                    connection.certify(ClientCertificate::of(certificate));
                }
                self.serve(shaken, connection, is_trusted).await
            }
        }
    }

    async fn serve(
        &self,
        socket: impl Socket,
        connection: Connection,
        is_trusted: bool,
    ) -> anyhow::Result<()> {
        let longest_head = if is_trusted {
            LONGEST_HEAD
        } else {
            ANONYMOUS_HEAD
        };
        let router = self.router.clone();
        let stream = ClientStream::new(
            socket,
            connection.clone(),
            self.limits.stalled,
            longest_head,
        );
        let (take_over, mut taken_over) = mpsc::channel(1);
        let requests = connection.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let (request, under_way) = (request.map(Body::new), requests.request());
            answer_or_take_over(router.clone(), request, under_way, take_over.clone())
        });
        // This server has its own time limits.
        let mut served = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(None)
            .max_buf_size(longest_head + longest_head / 8)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        let (mut engine, under_way) = tokio::select! {
            served = &mut served => return Ok(served?),
            () = connection.overstays(self.limits.idle) => return Ok(()),
            Some(taken) = taken_over.recv() => taken,
        };
        let parts = served.into_parts();
        let parts = parts.context("the connection was upgraded already")?;
        connection.hand_over();
        // The client may have sent input right behind its request.
        engine.write_all(&parts.read_buf).await?;
        let client = parts.io.into_inner();
        let gone = under_way.client_is_gone();
        Ok(proxy::join_streams(client, engine, future::ready(()), gone).await?)
    }
}

/// Answers a client's first request with a refusal.
async fn refuse(caller: Caller, full: Full) -> anyhow::Result<()> {
    match caller {
        Caller::Local(stream) => refuse_on(stream, full).await,
        Caller::Plain(stream) => refuse_on(stream, full).await,
        Caller::Tls(stream, acceptor) => {
            refuse_on(shake_hands(stream, acceptor).await?, full).await
        }
    }
}

async fn refuse_on(socket: impl Socket, full: Full) -> anyhow::Result<()> {
    let service = service_fn(move |_: Request<Incoming>| {
        let mut refusal = ApiError::unavailable(full.to_string()).into_response();
        dress(refusal.headers_mut());
        future::ready(Ok::<_, Infallible>(refusal))
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    let served = http
        .keep_alive(false)
        .serve_connection(TokioIo::new(socket), service);
    Ok(served.await?)
}

/// Answers a request. If its handler takes the connection over instead, sends the handler's
/// connection to the engine to `take_over`, and does not return.
async fn answer_or_take_over(
    router: Router,
    mut request: Request<Body>,
    under_way: UnderWay,
    take_over: mpsc::Sender<(Box<dyn Duplex>, UnderWay)>,
) -> Result<Response, Infallible> {
    let takes_over = Hijack::is(&request);
    under_way.expect_hand_over(takes_over);
    if !takes_over {
        return answer(router, request, under_way).await;
    }
    let (hijack, mut joined) = mpsc::channel(1);
    request.extensions_mut().insert(Hijack(hijack));
    tokio::select! {
        Some(engine) = joined.recv() => {
            drop(take_over.send((engine, under_way)).await);
            future::pending().await
        }
        Ok(mut refusal) = answer(router, request, under_way.clone()) => {
            // What follows on the connection may be input for the process, and no request.
            refusal.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            Ok(refusal)
        }
    }
}

/// Answers one request: checks and removes the version, routes the request, and adds headers to the
/// answer.
async fn answer(
    router: Router,
    mut request: Request<Body>,
    under_way: UnderWay,
) -> Result<Response, Infallible> {
    request.extensions_mut().insert(under_way.clone());
    let routed = version::split_path(request.uri().path()).and_then(|(version, path)| {
        let uri = version::with_path(request.uri(), path);
        Ok((
            version,
            uri.map_err(|error| format!("invalid path: {error}"))?,
        ))
    });
    let mut response = match routed {
        Ok((version, uri)) => {
            *request.uri_mut() = uri;
            request.extensions_mut().insert(ClientVersion(version));
            match router.oneshot(request).await {
                Ok(response) => response,
                Err(never) => match never {},
            }
        }
        Err(message) => ApiError::bad_request(message).into_response(),
    };
    dress(response.headers_mut());
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        under_way.hand_over();
    }
    // The request is under way until the client has the whole answer.
    let lasting = move |body: Body| {
        Body::new(body.map_err(move |error| {
            let _ = &under_way;
            error
        }))
    };
    Ok(response.map(lasting))
}

/// Headers of every answer. Clients take the API version from them.
fn dress(headers: &mut HeaderMap) {
    const SERVER: &str = concat!("orchd/", env!("CARGO_PKG_VERSION"), " (linux)");
    let any = || HeaderValue::from_str(&ApiVersion::WITH_ANY_ENGINE.to_string());
    if !headers.contains_key(API_VERSION)
        && let Ok(version) = any()
    {
        headers.insert(API_VERSION, version);
    }
    headers.insert("ostype", HeaderValue::from_static("linux"));
    headers.insert("docker-experimental", HeaderValue::from_static("false"));
    headers.insert("server", HeaderValue::from_static(SERVER));
}

#[cfg(test)]
pub(crate) mod tests;
