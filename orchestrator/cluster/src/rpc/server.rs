//! Serves the nodes' calls to a manager.

use std::sync::Arc;
use std::time::Duration;

use orch_proto::ca_server::CaServer;
use orch_proto::dispatcher_server::DispatcherServer;
use orch_proto::managers_server::ManagersServer;
use orchd_loops::observe;
use orchd_trust::pki::PkiError;
use orchd_trust::pki::credentials::Credentials;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

use super::accept::{self, Identification};
use super::access::{Access, GuardLayer, TABLE};
use super::ca::Ca;
use super::call_requests::CallRequests;
use super::carrier::Inbox;
use super::dispatcher::Dispatcher;
use super::managers::Managers;
use crate::manager::ManagerHandle;
use orchd_link::connection::Timeouts;
use orchd_link::wire;

/// Time that open calls have to end when the server stops.
const GRACE: Duration = Duration::from_secs(2);
/// Bytes of a call that may wait for their reader. Then the sender waits.
const STREAM_WINDOW: u32 = 256 << 10;
/// The same for all calls of a connection. HTTP/2 also ends a connection when too many short
/// messages wait, and measures that by this window.
const CONNECTION_WINDOW: u32 = 32 << 20;

/// Serves on `listener` until `stop` is cancelled. Raft's messages go to `inbox`. New connections
/// use the latest credentials; existing ones continue.
pub async fn serve(
    listener: TcpListener,
    credentials: watch::Receiver<Arc<Credentials>>,
    manager: ManagerHandle,
    inbox: Inbox,
    stop: CancellationToken,
) -> Result<(), PkiError> {
    serve_with(TABLE, listener, credentials, manager, inbox, stop).await
}

/// [`serve`] with other access rules.
pub(super) async fn serve_with(
    table: &'static [(&'static str, Access)],
    listener: TcpListener,
    credentials: watch::Receiver<Arc<Credentials>>,
    manager: ManagerHandle,
    inbox: Inbox,
    stop: CancellationToken,
) -> Result<(), PkiError> {
    let shown = credentials.clone();
    let identification = Identification::new(credentials)?;
    let (mut accepting, incoming) =
        accept::accept(listener, identification, manager.clone(), stop.clone());
    let calls = CallRequests::default();
    let (dispatcher, publisher) = Dispatcher::new(manager.clone(), calls.clone(), stop.clone());
    let publishing = observe("publication", publisher.run());
    let publishing = tokio::spawn(stop.clone().run_until_cancelled_owned(publishing));
    let source = dispatcher.source();
    let dispatcher = DispatcherServer::new(dispatcher)
        .max_decoding_message_size(wire::MAX_MESSAGE)
        .max_encoding_message_size(wire::MAX_MESSAGE);
    let managers = Managers::new(manager.clone(), (inbox, source), calls, stop.clone());
    let managers = ManagersServer::new(managers).max_decoding_message_size(wire::MAX_MESSAGE);
    let patience = Timeouts::of_nodes(manager.tick());
    let serving = Server::builder()
        .http2_keepalive_interval(Some(patience.keep_alive))
        .http2_keepalive_timeout(Some(patience.answer))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .layer(GuardLayer {
            table,
            manager: manager.clone(),
        })
        .add_service(CaServer::new(Ca::new(manager, shown)))
        .add_service(dispatcher)
        .add_service(managers)
        .serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned());
    let overdue = async {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        served = serving => {
            if let Err(error) = served {
                tracing::error!(%error, "the node-to-node server failed");
            }
        }
        () = overdue => tracing::debug!("cannot end node-to-node calls in time"),
        // After a panic in one of these, the caller restarts the manager.
        Err(_) = publishing => {}
        Err(_) = &mut accepting => {}
    }
    // Wait until the port is free: the caller may want to serve on it again at once.
    if !accepting.is_finished()
        && let Err(error) = accepting.await
    {
        tracing::error!(%error, "the node-to-node server stopped with an error");
    }
    Ok(())
}
