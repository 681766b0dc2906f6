//! Opens a node's session.

use std::net::SocketAddr;

use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::{Claimant, SessionSender};
use orch_core::control;
use orch_proto::{SessionMessage, SessionRequest};
use tokio::sync::mpsc;
use tonic::Status;

use super::{Dispatcher, parse_address};
use crate::manager::SessionEvent;
use crate::rpc::feed::Feed;
use crate::rpc::refused::write_refused;

impl Dispatcher {
    /// Commits that the node is ready, and starts the feed of its assignments.
    pub(super) async fn open_session(
        &self,
        node: NodeId,
        request: SessionRequest,
    ) -> Result<mpsc::Receiver<Result<SessionMessage, Status>>, Status> {
        let address = parse_address(&request.address)?;
        let serves_at = match request.manager_address.as_str() {
            "" => None,
            text => Some(text.parse::<SocketAddr>().map_err(|_| {
                Status::invalid_argument(format!("\"{text}\" is not ADDRESS:PORT"))
            })?),
        };
        let description = self.description(&node, &request)?;
        // Before the session counts as opened: a node that is refused each time must not seem
        // alive.
        control::check_session(&description).map_err(|error| write_refused(error.into()))?;
        let claimant = Claimant {
            host: description.host.clone(),
            address,
        };
        self.admit(&node, claimant).await?;
        let session = format!("{:032x}", rand::random::<u128>());
        let opened = SessionEvent::Opened {
            node: node.clone(),
            session: session.clone(),
        };
        self.manager.session(opened).await;
        let of = node.clone();
        self.manager
            .write(move |tx| {
                control::open_session(tx, &of, description, address)?;
                serves_at.map_or(Ok(()), |address| control::relocate(tx, &of, address))
            })
            .await
            .map_err(write_refused)?;
        tracing::info!(%node, session, %address, "session opened");
        let (out, stream) = mpsc::channel(1);
        let source = self.source.clone();
        let sender = SessionSender::new(&request.summary);
        let feed = Feed::new((node, session), self.manager.clone(), source, sender, out);
        let stop = self.stop.clone();
        tokio::spawn(async move { stop.run_until_cancelled(feed.run()).await });
        Ok(stream)
    }
}
