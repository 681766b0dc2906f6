//! Connections that a manager accepts: TCP and TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use orchd_link::connection::CONNECT_TIMEOUT;
use orchd_loops::observe;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::{PkiError, tls};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_rustls::{TlsAcceptor, server};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::places::Places;
use super::{bulk, call_back};
use crate::manager::ManagerHandle;

/// Connections after their TLS handshake that wait for the server.
const ACCEPTED: usize = 64;

type Accepted = Result<server::TlsStream<TcpStream>, io::Error>;

/// The certificate that a server shows to clients.
pub(super) struct Identification {
    credentials: watch::Receiver<Arc<Credentials>>,
    acceptor: TlsAcceptor,
}

impl Identification {
    /// Shows each new client the latest of `credentials`.
    pub(super) fn new(
        mut credentials: watch::Receiver<Arc<Credentials>>,
    ) -> Result<Self, PkiError> {
        let first = Arc::clone(&credentials.borrow_and_update());
        Ok(Self {
            credentials,
            acceptor: acceptor(&first)?,
        })
    }

    fn latest(&mut self) -> TlsAcceptor {
        if let Ok(true) = self.credentials.has_changed() {
            let latest = Arc::clone(&self.credentials.borrow_and_update());
            match acceptor(&latest) {
                Ok(acceptor) => self.acceptor = acceptor,
                Err(error) => tracing::error!(%error, "still using the old certificate"),
            }
        }
        self.acceptor.clone()
    }
}

fn acceptor(credentials: &Credentials) -> Result<TlsAcceptor, PkiError> {
    Ok(TlsAcceptor::from(Arc::new(tls::server(credentials)?)))
}

/// Accepts connections and does their TLS handshakes until `stop` is cancelled. The port is free
/// when the task has ended. Returns the connections for gRPC; the others go to `manager`.
pub(super) fn accept(
    listener: TcpListener,
    mut identification: Identification,
    manager: ManagerHandle,
    stop: CancellationToken,
) -> (JoinHandle<()>, ReceiverStream<Accepted>) {
    let (out, accepted) = mpsc::channel(ACCEPTED);
    let mut places = Places::new();
    let accepting = async move {
        loop {
            let connection = tokio::select! {
                () = stop.cancelled() => return,
                () = out.closed() => return,
                connection = listener.accept() => connection,
            };
            let (stream, peer) = match connection {
                Ok(connection) => connection,
                Err(error) => {
                    // Probably out of file descriptors, which passes.
                    tracing::warn!(%error, "cannot accept a node-to-node connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let Some(place) = places.take(peer.ip(), &manager.state()) else {
                tracing::debug!(%peer, "too many unauthenticated connections: closing this one");
                continue;
            };
            let (acceptor, out) = (identification.latest(), out.clone());
            let manager = manager.clone();
            tokio::spawn(async move {
                let shaking = async {
                    let _turn = place.turn().await;
                    shake(acceptor, stream).await
                };
                let shaken = tokio::time::timeout(CONNECT_TIMEOUT, shaking).await;
                drop(place);
                match shaken {
                    Ok(Ok(stream)) => {
                        if let Err(error) = hand_over(stream, &manager, &out).await {
                            tracing::debug!(%peer, %error, "a connection was refused");
                        }
                    }
                    Ok(Err(error)) if hung_up(&error) => {
                        tracing::debug!(%peer, %error, "a client did not wait for the handshake");
                    }
                    Ok(Err(error)) => tracing::warn!(%peer, %error, "TLS handshake refused"),
                    Err(_) => tracing::warn!(%peer, "TLS handshake timed out"),
                }
            });
        }
    };
    let accepting = tokio::spawn(observe("node connections", accepting));
    (accepting, ReceiverStream::new(accepted))
}

/// Passes a connection to the server of its protocol.
async fn hand_over(
    stream: server::TlsStream<TcpStream>,
    manager: &ManagerHandle,
    grpc: &mpsc::Sender<Accepted>,
) -> io::Result<()> {
    if call_back::is_call_back(&stream) {
        tokio::time::timeout(
            CONNECT_TIMEOUT,
            call_back::receive(&manager.callers, stream),
        )
        .await?
    } else if bulk::is_bulk(&stream) {
        bulk::receive(manager, stream)
    } else {
        let sent = grpc.send(Ok(stream)).await;
        sent.map_err(|_| io::Error::other("the server has stopped"))
    }
}

fn hung_up(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
}

async fn shake(
    acceptor: TlsAcceptor,
    stream: TcpStream,
) -> io::Result<server::TlsStream<TcpStream>> {
    stream.set_nodelay(true)?;
    acceptor.accept(stream).await
}
