//! The engine's network and IPAM driver `orchd`: how containers get onto cluster networks.
//!
//! The engine calls over a unix socket when it makes networks and starts or stops containers. The
//! socket is served as long as orchd runs, but containers can be attached only while the agent runs
//! ([`Driver::plug`]). A starting engine makes its calls before it answers its own clients, and
//! maybe before any manager can be reached. So what its old containers need comes from this host's
//! disk. The module owns the protocol and its records. The managers decide which addresses tasks
//! have, and the data plane what an attachment is in the kernel.

mod error;
mod fallen;
mod hosts;
mod ipam;
mod ledger;
mod leftovers;
mod loans;
mod names;
mod network;
mod ports;
mod protocol;
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orch_core::base::ids::NetworkId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Network;
use orchd_link::ManagerClient;
use orchd_loops::Loops;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub use error::PluginError;
pub use hosts::HostsFiles;
pub use ledger::{Ledger, LedgerError, Records};
pub use ports::{Port, Published};
pub use server::serve;

use crate::engine::Engine;
use crate::netplane::NetPlane;
use protocol::Call;

/// Time that calls wait for an agent that is starting. The engine waits for the answers, and its
/// clients for the engine. What fails meanwhile is started later ([`fallen`]).
const START_PATIENCE: Duration = Duration::from_secs(10);

/// Connects the socket with the agent, which may start and stop. Cheap to clone.
#[derive(Clone)]
pub struct Driver {
    agent: watch::Sender<Agent>,
}

/// The agent, which carries out the engine's calls.
#[derive(Clone)]
enum Agent {
    /// Not running yet: calls wait until this moment.
    Awaited(Instant),
    /// There will be none: this host is not a member, or is a locked one.
    None,
    /// It cannot run at the moment, for this reason.
    Fails(Arc<str>),
    /// The running agent.
    Runs(Arc<Node>),
}

/// What the driver needs of a member.
pub struct Node {
    /// The newest assignment.
    assignment: watch::Receiver<Option<Arc<Assignment>>>,
    plane: NetPlane,
    engine: Engine,
    manager: ManagerClient,
    ledger: Ledger,
    pub(crate) hosts_files: HostsFiles,
    /// Whether the managers know which loans this node still has.
    loans_known: watch::Sender<bool>,
    /// Notified when a loan is released.
    loan_released: Notify,
    /// The networks in which the managers lent no address when they were asked last.
    refusing: watch::Sender<BTreeSet<NetworkId>>,
}

/// A driver whose host does not know yet whether it is a member.
impl Default for Driver {
    fn default() -> Self {
        Self {
            agent: watch::Sender::new(Agent::awaited()),
        }
    }
}

impl Driver {
    /// Sets the running agent. From now on, containers can be attached.
    pub fn plug(&self, node: Arc<Node>) {
        self.agent.send_replace(Agent::Runs(node));
    }

    /// The agent has ended, and another one follows unless the host leaves its swarm.
    pub fn unplug(&self) {
        self.agent.send_replace(Agent::awaited());
    }

    /// The agent cannot run for now. Until the next one runs, calls fail at once with the reason.
    /// Does nothing while an agent runs.
    pub fn excuse(&self, reason: &str) {
        self.agent.send_if_modified(|agent| {
            let is_away = !matches!(agent, Agent::Runs(_));
            if is_away {
                *agent = Agent::Fails(reason.into());
            }
            is_away
        });
    }

    /// There will be no agent. From now on, containers can only be detached, and no call waits.
    pub fn dismiss(&self) {
        self.agent.send_replace(Agent::None);
    }

    /// Ports of this host that route to containers on its engine, by endpoint.
    pub fn ports(&self) -> BTreeMap<String, Vec<Port>> {
        let agent = self.agent.borrow().clone();
        let Agent::Runs(node) = agent else {
            return BTreeMap::new();
        };
        let assignment = node.assignment.borrow().clone().unwrap_or_default();
        ports::of_endpoints(&node.ledger.records(), &assignment)
    }

    /// Corrects the hosts file of a starting task. Without an agent none starts, so this does not
    /// wait for one.
    async fn correct_hosts_file(&self, endpoint: &str) {
        let agent = self.agent.borrow().clone();
        let Agent::Runs(node) = agent else {
            return;
        };
        let records = node.ledger.records();
        if let Some(endpoint) = records.endpoints.get(endpoint) {
            let (network, address) = (endpoint.network.clone(), endpoint.address.addr());
            node.hosts_files.correct(network, address).await;
        }
    }

    /// The running agent, if this host is a member. Waits for one that is starting.
    async fn node(&self) -> Result<Option<Arc<Node>>, PluginError> {
        let mut agent = self.agent.subscribe();
        loop {
            let until = match &*agent.borrow_and_update() {
                Agent::Awaited(until) => *until,
                Agent::None => return Ok(None),
                Agent::Fails(reason) => return Err(PluginError::Fails(Arc::clone(reason))),
                Agent::Runs(node) => return Ok(Some(Arc::clone(node))),
            };
            match tokio::time::timeout_at(until, agent.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) | Err(_) => return Err(PluginError::Starts),
            }
        }
    }

    /// Carries out a call and returns the answer's JSON.
    async fn carry_out(&self, call: Call) -> Result<Value, PluginError> {
        match self.node().await? {
            Some(node) => node.carry_out(call).await,
            None => without_node(&call),
        }
    }
}

impl Agent {
    fn awaited() -> Self {
        Self::Awaited(Instant::now() + START_PATIENCE)
    }
}

/// The answer of a host that is not a member: everything of the cluster is already removed.
fn without_node(call: &Call) -> Result<Value, PluginError> {
    let only_removes = matches!(
        call,
        Call::DeleteNetwork(_)
            | Call::DeleteEndpoint(_)
            | Call::Leave(_)
            | Call::Unpublish(_)
            | Call::ReleaseAddress(_)
    );
    if only_removes {
        Ok(json!({}))
    } else {
        Err(PluginError::NotMember)
    }
}

impl Node {
    /// Connects the parts of a member.
    pub fn new(
        assignment: watch::Receiver<Option<Arc<Assignment>>>,
        plane: NetPlane,
        engine: Engine,
        manager: ManagerClient,
        ledger: Ledger,
    ) -> Self {
        Self {
            assignment,
            plane,
            engine,
            manager,
            ledger,
            hosts_files: HostsFiles::default(),
            loans_known: watch::Sender::new(false),
            loan_released: Notify::new(),
            refusing: watch::Sender::default(),
        }
    }

    /// Starts what follows the engine's containers, because the engine does not report everything.
    pub(crate) fn watch_engine(self: &Arc<Self>, loops: &mut Loops) {
        let handles = || (Arc::clone(self), self.engine.clone());
        loops.keep("address leases", handles(), |(node, engine)| {
            loans::keep_loans(node, engine)
        });
        loops.keep("container names", handles(), |(node, engine)| {
            names::keep_names(node, engine)
        });
        loops.keep("leftover endpoints", handles(), |(node, engine)| {
            leftovers::remove_leftovers(node, engine)
        });
        loops.repeat(
            "container restarts",
            fallen::Restarter::new(Arc::clone(self)),
        );
    }

    async fn carry_out(&self, call: Call) -> Result<Value, PluginError> {
        match call {
            Call::CreateNetwork(request) => self.create_network(request).await,
            Call::DeleteNetwork(request) => self.delete_network(request).await,
            Call::CreateEndpoint(request) => answer(self.create_endpoint(request).await?),
            Call::DeleteEndpoint(request) => self.delete_endpoint(request).await,
            Call::Join(request) => answer(self.join(request).await?),
            Call::Leave(request) => self.leave(request).await,
            Call::Publish(request) => self.publish(request).await,
            Call::Unpublish(request) => self.unpublish(request).await,
            Call::RequestPool(request) => answer(self.request_pool(request)?),
            Call::RequestAddress(request) => answer(self.request_address(request).await?),
            Call::ReleaseAddress(request) => self.release_address(request).await,
        }
    }

    /// A cluster network of the last assignment; before the first one, one that this host's
    /// containers had.
    fn network(&self, id: &NetworkId) -> Result<Network, PluginError> {
        let unknown = || PluginError::UnknownNetwork(id.to_string());
        let assignment = self.assignment.borrow().clone();
        if let Some(assignment) = assignment {
            let mut networks = assignment.networks.iter();
            let found = networks.find(|network| network.id == *id);
            return found.map(|known| Network::clone(known)).ok_or_else(unknown);
        }
        let records = self.ledger.records();
        records.described.get(id).cloned().ok_or_else(unknown)
    }
}

fn answer(value: impl serde::Serialize) -> Result<Value, PluginError> {
    serde_json::to_value(value).map_err(PluginError::Answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_outside_a_cluster_can_only_detach_containers() {
        let parse = |path: &str, body: Value| {
            Call::parse(path, body.to_string().as_bytes())
                .unwrap()
                .unwrap()
        };
        let endpoint = json!({"NetworkID": "n", "EndpointID": "e", "SandboxKey": "/s"});
        let leave = parse("/NetworkDriver.Leave", endpoint.clone());
        assert_eq!(without_node(&leave).unwrap(), json!({}));
        let join = parse("/NetworkDriver.Join", endpoint);
        assert!(matches!(without_node(&join), Err(PluginError::NotMember)));
    }

    #[tokio::test]
    async fn driver_calls_do_not_wait_for_an_agent_that_cannot_run() {
        let driver = Driver::default();
        let waiting = driver.node();
        driver.excuse("the disk is full");
        let outcome = tokio::time::timeout(START_PATIENCE / 2, waiting).await;
        let error = outcome.unwrap().err().unwrap();
        assert!(error.to_string().contains("the disk is full"), "{error}");
        assert!(error.is_temporary());
        driver.dismiss();
        assert!(driver.node().await.unwrap().is_none());
    }
}
