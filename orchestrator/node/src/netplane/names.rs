//! The cluster's names, as seen by the container that asks the name server.
//!
//! The data plane answers most questions itself. It leaves to the name server questions over TCP,
//! and names that are too long for its maps. Look-ups do not wait for the data plane's owner, which
//! may be busy with a container for a moment.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use orch_core::network::policy::Policy;
use orch_core::network::{Known, Vni};
use orch_dataplane::Attachment;

use super::{NetPlane, NetPlaneError};

/// A question that reached the name server.
#[derive(Debug, Clone, Copy)]
pub struct Asked {
    /// IP protocol number of the question.
    pub protocol: u8,
    /// The client's address, as the name server sees it.
    pub client: SocketAddr,
    /// The address that was asked.
    pub server: SocketAddr,
}

/// The container that asks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asker {
    /// Path of its network namespace.
    pub namespace: PathBuf,
    /// The address that it asks from.
    pub address: IpAddr,
    /// Its networks, the one that it asks from first.
    pub networks: Vec<Vni>,
}

impl Asker {
    fn task(&self) -> Option<(Vni, IpAddr)> {
        Some((*self.networks.first()?, self.address))
    }
}

impl NetPlane {
    /// The container that asks; `None` when it is gone.
    pub fn asker(&self, asked: Asked) -> Option<Asker> {
        let Asked {
            protocol,
            client,
            server,
        } = asked;
        let (vni, address) = self.flows.task_behind(protocol, client, server)?;
        let attachments = self.attachments.borrow();
        let is_own =
            |known: &&Attachment| known.vni == vni && known.addresses().any(|own| own == address);
        let id = &attachments.iter().find(is_own)?.sandbox_id;
        let others = attachments
            .iter()
            .filter(|other| other.sandbox_id == *id && other.vni != vni)
            .map(|other| other.vni);
        Some(Asker {
            namespace: id.into(),
            address,
            networks: std::iter::once(vni).chain(others).collect(),
        })
    }

    /// What the cluster knows of a name in that container's networks.
    pub fn known(&self, asker: &Asker, name: &str) -> Option<Known> {
        let desired = self.desired.borrow();
        desired.as_ref()?.look_up(&asker.networks, name)
    }

    /// The policy of the container's service, if it restricts or audits outgoing connections.
    pub fn egress_policy(&self, asker: &Asker) -> Option<Policy> {
        let desired = self.desired.borrow();
        let identity = desired.as_ref()?.identities.get(&asker.task()?)?;
        let policy = desired.as_ref()?.policy_of(identity)?;
        (policy.is_audit || policy.to.is_some()).then(|| policy.clone())
    }

    /// Tells the data plane to which addresses a name has resolved for the container. Unlike the
    /// other calls here, this waits for the data plane's owner.
    pub async fn learn(
        &self,
        asker: &Asker,
        name: String,
        addresses: Vec<IpAddr>,
    ) -> Result<(), NetPlaneError> {
        match asker.task().filter(|_| !addresses.is_empty()) {
            Some(task) => {
                self.look(move |plane| plane.learn(task, &name, &addresses))
                    .await
            }
            None => Ok(()),
        }
    }

    /// What a Docker Swarm on the same hosts has under a name in copies of its networks.
    pub fn known_in_swarm(&self, asker: &Asker, name: &str) -> Option<Known> {
        let desired = self.desired.borrow();
        desired.as_ref()?.look_up_in_swarm(&asker.networks, name)
    }
}
