//! `/orch/services/{id}/connect`: one TCP connection of `orchctl forward`.
//!
//! The manager connects by itself, because a host is a client of every network. So balancing and
//! encryption apply, and a sleeping stack wakes. Network policy does not apply to hosts, which
//! makes the caller's rights the only check.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::pin::pin;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use http::header::{CONNECTION, UPGRADE};
use hyper_util::rt::TokioIo;
use orch_core::control::{find_service, forward_address};
use orch_core::projects::sleep::WAKE_TIMEOUT;
use tokio::io::{self, AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::engine::hijack::Duplex;
use crate::error::ApiError;
use crate::server::connections::UnderWay;
use crate::wire::extract::{Params, Path};

/// For a service that does not sleep.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// `GET`: fails like `POST`, but does not connect, and so wakes nothing.
pub async fn check(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    params: Params,
) -> Result<(), ApiError> {
    target(&api, &caller, &id, &params).map(drop)
}

/// `POST` with `port=N`, and perhaps `slot=N`. Connects first, so that a failure has a message.
pub async fn connect(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    params: Params,
    mut request: Request,
) -> Result<Response, ApiError> {
    let (name, address, timeout) = target(&api, &caller, &id, &params)?;
    let port = address.port();
    caller.change().objects.push(format!("{name}:{port}"));
    let under_way = request.extensions().get::<UnderWay>().cloned();
    let under_way = under_way
        .filter(|_| request.headers().contains_key(UPGRADE))
        .ok_or_else(|| ApiError::bad_request("this request needs the header \"Upgrade: tcp\""))?;
    under_way.keep(api.forwards.take()?);
    let service = dial(address, timeout).await.map_err(|error| {
        let message =
            format!("cannot connect to port {port} of {name}: {error}; see \"orchctl why {name}\"");
        ApiError::new(StatusCode::BAD_GATEWAY, message)
    })?;
    under_way.free_place();
    let client = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        if let Ok(client) = client.await
            && let Err(error) =
                relay(TokioIo::new(client), service, under_way.client_is_gone()).await
        {
            tracing::debug!(%error, name, port, "a forwarded connection broke off");
        }
    });
    let headers = [(CONNECTION, "Upgrade"), (UPGRADE, "tcp")];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

/// The service's name, its address, and how long it may take to accept a connection.
fn target(
    api: &Api,
    caller: &Caller,
    id: &str,
    params: &Params,
) -> Result<(String, SocketAddr, Duration), ApiError> {
    let state = api.manager()?.state();
    let service = find_service(&state, id)?;
    caller.actor().authorize_forward(&state, &service)?;
    let port = params.text("port").parse::<NonZeroU16>();
    let port =
        port.map_err(|_| ApiError::bad_request("the port must be a number from 1 to 65535"))?;
    let slot = Some(params.text("slot")).filter(|slot| !slot.is_empty());
    let slot = slot
        .map(str::parse)
        .transpose()
        .map_err(|_| ApiError::bad_request("the slot must be a number"))?;
    let address = SocketAddr::new(forward_address(&state, &service, slot)?, port.get());
    let timeout = service
        .spec
        .sleep_group()
        .map_or(CONNECT_TIMEOUT, |_| WAKE_TIMEOUT);
    Ok((service.spec.name.clone(), address, timeout))
}

async fn dial(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // Another route to the same range would lead to a machine outside the cluster.
    socket.bind_device(Some(orch_dataplane::HOST_LINK.as_bytes()))?;
    socket.set_nodelay(true)?;
    tokio::time::timeout(timeout, socket.connect(address)).await?
}

/// Copies both ways, and passes half-closes on. A silent service must not outlast its client.
async fn relay(
    client: impl Duplex,
    service: impl Duplex,
    client_is_gone: impl Future<Output = ()>,
) -> io::Result<()> {
    let (from_client, to_client) = io::split(client);
    let (from_service, to_service) = io::split(service);
    let mut input = pin!(pass_on(from_client, to_service));
    let mut output = pin!(pass_on(from_service, to_client));
    tokio::select! {
        sent = &mut input => sent?,
        received = &mut output => {
            received?;
            return input.await;
        }
    }
    tokio::select! {
        received = output => received,
        () = client_is_gone => Ok(()),
    }
}

async fn pass_on(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    io::copy(&mut from, &mut to).await?;
    to.shutdown().await
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn either_side_can_answer_after_the_other_has_closed_its_half() {
        for service_begins in [false, true] {
            let ((mut first, client), (mut second, service)) = (io::duplex(64), io::duplex(64));
            let relayed = tokio::spawn(relay(client, service, std::future::pending()));
            if service_begins {
                std::mem::swap(&mut first, &mut second);
            }
            let mut heard = String::new();
            pass_on(&b"ping "[..], &mut first).await.unwrap();
            second.read_to_string(&mut heard).await.unwrap();
            pass_on(&b"pong"[..], &mut second).await.unwrap();
            first.read_to_string(&mut heard).await.unwrap();
            assert_eq!(heard, "ping pong");
            relayed.await.unwrap().unwrap();
        }
    }
}
