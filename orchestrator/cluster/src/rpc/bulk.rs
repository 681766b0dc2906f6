//! Admits the connections on which nodes fetch bulk data. The API serves them on its own threads.

use std::io;

use orch_core::base::ids::NodeId;
use orchd_link::call_back::notice_loss;
use orchd_trust::pki::tls;

use super::control::Control;
use super::{access, call_back};
use crate::manager::ManagerHandle;
use crate::manager::callers::NodeStream;

impl Control {
    /// The next connection on which a member of the cluster sends HTTP requests for bulk data.
    pub async fn accept_bulk(&self) -> (NodeId, NodeStream) {
        self.manager().callers.next_bulk().await
    }
}

/// Whether an accepted connection is for bulk data, and not for gRPC.
pub(super) fn is_bulk(stream: &NodeStream) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(tls::BULK)
}

/// Queues a connection for [`Control::accept_bulk`], if it comes from a member.
pub(super) fn receive(manager: &ManagerHandle, stream: NodeStream) -> io::Result<()> {
    let identity = call_back::identity(&stream)?;
    access::check_owner(&identity, &manager.state()).map_err(io::Error::other)?;
    notice_loss(stream.get_ref().0)?;
    manager.callers.queue_bulk(identity.node, stream)
}
