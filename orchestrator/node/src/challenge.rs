//! Answers the ACME challenges that this node's HTTP proxy passes on. It refuses other requests.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use nix::libc::IPPROTO_TCP;
use orch_core::cluster::dispatch::Assignment;
use orch_core::networking::http::proxy::{ENCODED_SLASH_PATH, ProxyConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

use crate::netplane::{Asked, NetPlane};

/// Anyone on the Internet can cause these requests. Further ones wait in the listener's backlog.
const MAX_CONNECTIONS: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub type Assigned = watch::Receiver<Option<Arc<Assignment>>>;

/// Never ends by itself.
pub async fn serve(listener: TcpListener, plane: NetPlane, assigned: Assigned) {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let Some(config) = config_of_client(&stream, &plane, &assigned) else {
            continue;
        };
        let service = service_fn(move |request: Request<_>| {
            ready(Ok::<_, Infallible>(respond(&config, request.uri().path())))
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        tokio::spawn(async move {
            _ = tokio::time::timeout(TIMEOUT, connection).await;
            drop(slot);
        });
    }
}

/// `None` unless the client is on the proxy's network. Every gateway has this port.
fn config_of_client(
    stream: &TcpStream,
    plane: &NetPlane,
    assigned: &Assigned,
) -> Option<Arc<ProxyConfig>> {
    let config = Arc::clone(&assigned.borrow().as_ref()?.http);
    let asker = plane.asker(Asked {
        protocol: IPPROTO_TCP as u8,
        client: stream.peer_addr().ok()?,
        server: stream.local_addr().ok()?,
    })?;
    asker
        .networks
        .contains(&config.gateway?.vni)
        .then_some(config)
}

fn respond(config: &ProxyConfig, path: &str) -> Response<String> {
    let (status, body) = match config.challenge_response(path) {
        Some(body) => (StatusCode::OK, body),
        None if path == ENCODED_SLASH_PATH => (
            StatusCode::BAD_REQUEST,
            "400 ambiguous spelling of the path\n".to_owned(),
        ),
        None => (StatusCode::NOT_FOUND, "404 page not found\n".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}
