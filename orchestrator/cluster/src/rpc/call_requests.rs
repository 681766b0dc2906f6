//! The leader's way to ask a node for a call back. Nodes serve no calls, so each keeps a stream
//! open on which it gets these requests.

use std::collections::BTreeMap;

use orch_core::base::ids::NodeId;
use orch_proto::CallBackRequest;
use tokio::sync::{mpsc, watch};

/// Requests that may wait for their node.
const QUEUE: usize = 64;

/// The nodes that can be asked. Clones share them.
#[derive(Clone, Default)]
pub(super) struct CallRequests {
    nodes: watch::Sender<BTreeMap<NodeId, mpsc::Sender<CallBackRequest>>>,
}

impl CallRequests {
    /// Registers a node, and returns the requests for it.
    pub(super) fn watch(&self, node: NodeId) -> mpsc::Receiver<CallBackRequest> {
        let (ask, requests) = mpsc::channel(QUEUE);
        self.nodes.send_modify(|nodes| {
            nodes.retain(|_, ask| !ask.is_closed());
            nodes.insert(node, ask);
        });
        requests
    }

    /// Sends a request to a node. Waits for the node without a limit: after a change of the leader,
    /// the nodes need a moment to connect.
    pub(super) async fn send(&self, node: &NodeId, request: CallBackRequest) -> Option<()> {
        let mut nodes = self.nodes.subscribe();
        let is_there = |ask: &mpsc::Sender<_>| !ask.is_closed();
        let came = nodes.wait_for(|nodes| nodes.get(node).is_some_and(is_there));
        let ask = came.await.ok()?.get(node)?.clone();
        ask.send(request).await.ok()
    }
}
