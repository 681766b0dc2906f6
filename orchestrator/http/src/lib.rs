//! HTTP/1 requests over a stream that the caller has opened. Bodies stream both ways, and a
//! response may upgrade the connection. Dropping a request or its response closes the stream.

use std::error::Error;

use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Opens a connection for several requests, one after the other.
pub async fn connect<B>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> hyper::Result<SendRequest<B>>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Its errors also appear in the response or in its body.
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

/// Sends the only request of a connection, and returns the head of the response.
pub async fn exchange<B>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<B>,
) -> hyper::Result<Response<Incoming>>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    connect(stream).await?.send_request(request).await
}
