//! The cluster's names, as seen by the container that asks the name server.
//!
//! The data plane answers most questions itself. It leaves to the name server questions over TCP,
//! and names that are too long for its maps. Look-ups do not wait for the data plane's owner, which
//! may be busy with a container for a moment.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use orch_core::networking::network::policy::Policy;
use orch_core::networking::network::{DesiredNetwork, Known, Resolver, Vni};
use orch_dataplane::{Attachment, DnsAnswer};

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

    fn resolver<'a>(&self, desired: &'a DesiredNetwork) -> Resolver<'a> {
        let identity = self.task().and_then(|task| desired.identities.get(&task));
        let project = self
            .task()
            .and_then(|(vni, address)| desired.project_at(vni, address));
        desired
            .resolver(identity, &self.networks)
            .in_project(project)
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
        asker.resolver(desired.as_ref()?).look_up(name)
    }

    /// The container's service and its policy, if that restricts or audits outgoing connections.
    pub fn egress_policy(&self, asker: &Asker) -> Option<(String, Policy)> {
        let desired = self.desired.borrow();
        let identity = desired.as_ref()?.identities.get(&asker.task()?)?;
        let policy = desired.as_ref()?.policy_of(identity)?;
        let service = identity.service()?;
        policy
            .watches_egress()
            .then(|| (service.to_owned(), policy.clone()))
    }

    /// Whether the container may resolve an outside name: its policy lists the name, or one whose
    /// response has referred to it. Counts a refusal.
    pub fn admit_query(&self, asker: &Asker, policy: &Policy, name: &str) -> bool {
        let referrers = || {
            self.dns_history
                .referrers(&asker.namespace.to_string_lossy(), name)
        };
        let is_admitted =
            policy.may_resolve(name) || referrers().iter().any(|name| policy.may_resolve(name));
        if !is_admitted {
            self.dns_history.note_refusal();
        }
        is_admitted
    }

    /// Tells the data plane where a name has led for the container. If that has a policy, this
    /// waits for the data plane's owner, unlike the other calls here.
    pub async fn learn(
        &self,
        asker: &Asker,
        name: String,
        answers: Vec<DnsAnswer>,
    ) -> Result<(), NetPlaneError> {
        if answers.is_empty() {
            return Ok(());
        }
        // In this order, a policy that arrives now is either seen here, or finds the response.
        let sandbox = asker.namespace.to_string_lossy();
        self.dns_history.note_response(&sandbox, &name, &answers);
        match self.egress_policy(asker).and(asker.task()) {
            Some(task) => {
                self.look(move |plane| plane.learn(task, &name, &answers))
                    .await
            }
            None => Ok(()),
        }
    }

    /// What a Docker Swarm on the same hosts has under a name in copies of its networks.
    pub fn known_in_swarm(&self, asker: &Asker, name: &str) -> Option<Known> {
        let desired = self.desired.borrow();
        asker.resolver(desired.as_ref()?).look_up_in_swarm(name)
    }
}
