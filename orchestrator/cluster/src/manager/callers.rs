//! Connections of nodes on their way to the API: those that this manager has asked for, and those
//! for bulk data.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use orch_core::base::ids::NodeId;
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};
use tokio_rustls::server::TlsStream;

/// A connection on which a node answers HTTP requests.
pub type NodeStream = TlsStream<TcpStream>;
/// Identifies a request for a connection.
pub type CallId = [u8; 16];

type Waiting = BTreeMap<(NodeId, CallId), oneshot::Sender<NodeStream>>;

/// Bulk connections that may wait for the API. Further ones are closed, and their nodes try again.
const BULK_BACKLOG: usize = 256;

/// Clones share the connections.
#[derive(Debug, Clone, Default)]
pub struct Callers {
    expected: Arc<Mutex<Waiting>>,
    bulk: Arc<Mutex<VecDeque<(NodeId, NodeStream)>>>,
    bulk_arrived: Arc<Notify>,
}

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

    /// Queues a connection for [`Self::next_bulk`].
    pub(crate) fn queue_bulk(&self, node: NodeId, stream: NodeStream) -> io::Result<()> {
        let mut queue = self.bulk.lock().unwrap_or_else(PoisonError::into_inner);
        if queue.len() >= BULK_BACKLOG {
            return Err(io::Error::other("too many bulk connections are waiting"));
        }
        queue.push_back((node, stream));
        self.bulk_arrived.notify_one();
        Ok(())
    }

    /// Waits for the next bulk connection.
    pub(crate) async fn next_bulk(&self) -> (NodeId, NodeStream) {
        let pop = || {
            self.bulk
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .pop_front()
        };
        loop {
            match pop() {
                Some(next) => return next,
                None => self.bulk_arrived.notified().await,
            }
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
