//! The connections that this manager has asked nodes for, and that have not come yet.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use orch_core::ids::NodeId;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::server::TlsStream;

/// A connection on which a node answers HTTP requests.
pub type NodeStream = TlsStream<TcpStream>;
/// Identifies a request for a connection.
pub type CallId = [u8; 16];

type Waiting = BTreeMap<(NodeId, CallId), oneshot::Sender<NodeStream>>;

/// The expected connections. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Callers(Arc<Mutex<Waiting>>);

impl Callers {
    /// Expects a connection of `node` until the receiver is dropped. Returns the id that the node
    /// has to send.
    pub(crate) fn expect(&self, node: NodeId) -> (CallId, oneshot::Receiver<NodeStream>) {
        let (id, (sender, receiver)) = (rand::random(), oneshot::channel());
        let mut waiting = self.waiting();
        waiting.retain(|_, sender| !sender.is_closed());
        waiting.insert((node, id), sender);
        (id, receiver)
    }

    /// Passes a node's connection on. Returns whether it was expected.
    pub(crate) fn deliver(&self, node: NodeId, id: CallId, stream: NodeStream) -> bool {
        let sender = self.waiting().remove(&(node, id));
        sender.is_some_and(|sender| sender.send(stream).is_ok())
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
