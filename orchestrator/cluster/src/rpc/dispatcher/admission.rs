//! Checks who a node is before it gets a session.

use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::{Claimant, Verdict};
use orch_core::cluster::fitness;
use orch_core::objects::node::NodeDescription;
use orch_proto::SessionRequest;
use orchd_link::wire;
use tokio::sync::oneshot;
use tonic::Status;

use super::Dispatcher;
use crate::manager::SessionEvent;

impl Dispatcher {
    /// The description with which a node opens its session.
    pub(super) fn description(
        &self,
        id: &NodeId,
        sent: &SessionRequest,
    ) -> Result<NodeDescription, Status> {
        let state = self.manager.state();
        let known = state.node(id).and_then(|node| node.description.as_ref());
        let Some(known) = known.filter(|_| sent.description.is_empty()) else {
            return wire::decode_request("node description", &sent.description);
        };
        let partial = wire::decode_request("node description", &sent.partial_description)?;
        Ok(fitness::complete_description(partial, known))
    }

    /// Refuses a host that has a copy of another one's certificate.
    pub(super) async fn admit(&self, node: &NodeId, claimant: Claimant) -> Result<(), Status> {
        let address = claimant.address;
        let (verdict, answer) = oneshot::channel();
        let claimed = SessionEvent::Claimed {
            node: node.clone(),
            claimant,
            verdict,
        };
        self.manager.session(claimed).await;
        match answer.await {
            Ok(Verdict::Accepted) => Ok(()),
            Ok(Verdict::Undecided) => Err(Status::aborted(format!(
                "this host has a different machine ID, engine or address than node {node} had. \
                 Checking for 30 s whether the earlier host is still running"
            ))),
            Ok(Verdict::Copy) => {
                tracing::warn!(%node, %address, "a host has a copy of this node's state directory");
                Err(Status::already_exists(self.copy(node)))
            }
            Err(_) => Err(wire::not_leader(self.manager.leader())),
        }
    }

    /// The message for a host that has the same certificate as this node's. Which of them is the
    /// copy is not known: it may have been started first.
    fn copy(&self, id: &NodeId) -> String {
        let state = self.manager.state();
        let node = state.node(id);
        let name = node.map_or("another host", |node| node.name());
        let address = node.and_then(|node| node.status.address);
        let address = address.map(|a| format!(" at {a}")).unwrap_or_default();
        format!(
            "two hosts have the identity of node {id}: {name}{address} is active in the swarm, \
             and this one is not. If this host is the right one, stop orchd on the other and \
             restart it here. If not, rejoin it as a new node: run \"orchctl swarm leave \
             --force\", then \"orchctl swarm join\""
        )
    }
}
