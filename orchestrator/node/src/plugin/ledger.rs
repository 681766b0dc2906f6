//! What the driver must remember across restarts of the daemon.
//!
//! The engine has its own ids for networks and endpoints, and describes each only once. So the
//! description is saved before the engine is answered. One task owns the records; a change is on
//! disk when [`Ledger::change`] returns.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::IpNet;
use orch_core::base::ids::NetworkId;
use orch_core::objects::Network;
use orchd_loops::{Loop, Round, supervise};
use orchd_trust::durable;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};

use super::ports::{self, Port, Published};

/// Maximum number of waiting changes.
const QUEUE: usize = 64;

/// The records could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum LedgerError {
    /// The file cannot be used.
    #[error("cannot use {}: {source}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// The daemon stops.
    #[error("orchd is stopping")]
    Closed,
}

/// The records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records {
    /// The engine's networks of this driver, each with its cluster network.
    pub networks: BTreeMap<String, NetworkId>,
    /// Cluster networks that containers were attached to, as the managers described them. After a
    /// power failure, there may be no manager to describe them again.
    #[serde(default)]
    pub described: BTreeMap<NetworkId, Network>,
    /// The engine's endpoints on them.
    pub endpoints: BTreeMap<String, Endpoint>,
    /// Addresses that the managers lent to containers that are not tasks, by the loan's name at the
    /// managers.
    pub leases: BTreeMap<String, Lease>,
}

/// An endpoint of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Its cluster network.
    pub network: NetworkId,
    /// Its IPv4 address with prefix length.
    pub address: IpNet,
    /// Its IPv6 address with prefix length.
    #[serde(default)]
    pub address_v6: Option<IpNet>,
    /// An IPv6 address that its container does not use, because it has IPv6 switched off. Its
    /// device keeps the address, so no other endpoint may get it.
    #[serde(default)]
    pub unused_v6: Option<IpNet>,
    /// Its link-layer address.
    pub mac: [u8; 6],
    /// Ports of this host that route to it.
    #[serde(default)]
    pub ports: Vec<Port>,
    /// The name of its container, once the engine has reported it.
    #[serde(default)]
    pub container: Option<String>,
    /// Whether its container belongs to a Docker Swarm, and keeps its way out.
    #[serde(default)]
    pub of_swarm: bool,
}

/// An address lent by the managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Its cluster network.
    pub network: NetworkId,
    /// Its state.
    pub state: LeaseState,
}

/// The state of a loan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseState {
    /// The managers have been asked, and may have lent it already.
    Asked,
    /// A container has this address.
    Held(IpAddr),
    /// No container has this address any more. The next container may get it, until a manager can
    /// be reached that takes it back.
    Free(IpAddr),
    /// It is being returned. The managers may have lent it to another container already.
    Released,
}

impl Records {
    /// The loan of an address that a container has.
    pub fn held(&mut self, network: &NetworkId, address: IpAddr) -> Option<&mut Lease> {
        let held = LeaseState::Held(address);
        self.leases
            .values_mut()
            .find(|lease| lease.network == *network && lease.state == held)
    }

    /// Lends a free address again: `wanted`, or any in `range`.
    pub fn reuse(
        &mut self,
        network: &NetworkId,
        wanted: Option<IpAddr>,
        range: IpNet,
    ) -> Option<IpAddr> {
        let mut leases = self.leases.values_mut();
        leases.find_map(|lease| match lease.state {
            LeaseState::Free(address)
                if lease.network == *network
                    && range.contains(&address)
                    && wanted.is_none_or(|wanted| wanted == address) =>
            {
                lease.state = LeaseState::Held(address);
                Some(address)
            }
            LeaseState::Free(_)
            | LeaseState::Asked
            | LeaseState::Held(_)
            | LeaseState::Released => None,
        })
    }

    /// Releases an address that the engine no longer needs. Returns the endpoints that had it: a
    /// starting engine releases the addresses of its old containers, but does not delete their
    /// endpoints. It begins with the IPv4 address. One that releases only the IPv6 address has
    /// found that the container does not use it, and needs the endpoint.
    pub fn release(&mut self, network: &NetworkId, address: IpAddr) -> Vec<String> {
        let mut endpoints = self.endpoints.values_mut();
        let without_v6 = endpoints.find(|endpoint| {
            let v6 = endpoint.address_v6.map(|v6| v6.addr());
            endpoint.network == *network && v6 == Some(address)
        });
        if let Some(endpoint) = without_v6 {
            endpoint.unused_v6 = endpoint.address_v6.take();
            return Vec::new();
        }
        self.free(network, address);
        let had = |endpoint: &Endpoint| endpoint.network == *network && endpoint.has(address);
        let endpoints = self.endpoints.iter().filter(|(_, known)| had(known));
        let endpoints: Vec<String> = endpoints.map(|(id, _)| id.clone()).collect();
        for id in &endpoints {
            self.remove_endpoint(id);
        }
        endpoints
    }

    /// Removes an endpoint. The engine releases the addresses that its container used.
    pub fn remove_endpoint(&mut self, id: &str) -> Option<Endpoint> {
        let endpoint = self.endpoints.remove(id)?;
        if let Some(unused) = endpoint.unused_v6 {
            self.free(&endpoint.network, unused.addr());
        }
        Some(endpoint)
    }

    /// Removes the endpoints of a container whose end the engine could not report, and frees their
    /// addresses. Returns their ids. Each start has new endpoints, so those that are not in
    /// `before` belong to a later one, and stay.
    pub fn forget_container(&mut self, name: &str, before: &Self) -> Vec<String> {
        let endpoints = self.endpoints.iter();
        let endpoints = endpoints.filter(|(id, _)| before.endpoints.contains_key(*id));
        let of_it = endpoints.filter(|(_, known)| known.container.as_deref() == Some(name));
        let ids: Vec<String> = of_it.map(|(id, _)| id.clone()).collect();
        for id in &ids {
            if let Some(endpoint) = self.remove_endpoint(id) {
                for address in std::iter::once(endpoint.address).chain(endpoint.address_v6) {
                    self.free(&endpoint.network, address.addr());
                }
            }
        }
        ids
    }

    fn free(&mut self, network: &NetworkId, address: IpAddr) {
        if let Some(lease) = self.held(network, address) {
            lease.state = LeaseState::Free(address);
        }
    }

    /// The name of a loan that must be returned. Begins with a free address only if no other loan
    /// is being returned: a container that starts may still get it.
    pub fn give_back(&mut self) -> Option<String> {
        let unused =
            |lease: &Lease| matches!(lease.state, LeaseState::Released | LeaseState::Free(_));
        let leases = self.leases.iter_mut().filter(|(_, lease)| unused(lease));
        let next = leases.min_by_key(|(_, lease)| lease.state != LeaseState::Released);
        let (name, lease) = next?;
        lease.state = LeaseState::Released;
        Some(name.clone())
    }

    /// Removes one of the engine's networks, and its description if no other network needs it.
    pub fn forget_network(&mut self, engine: &str) {
        if let Some(network) = self.networks.remove(engine)
            && !self.networks.values().any(|other| *other == network)
        {
            self.described.remove(&network);
        }
    }

    /// The ids of the endpoints whose containers belong to a Docker Swarm.
    pub fn of_swarm(&self) -> BTreeSet<String> {
        let endpoints = self.endpoints.iter();
        let of_swarm = endpoints.filter(|(_, endpoint)| endpoint.of_swarm);
        of_swarm.map(|(id, _)| id.clone()).collect()
    }

    /// Whether a container of a Docker Swarm has this address.
    pub fn is_of_swarm(&self, address: IpAddr) -> bool {
        let mut endpoints = self.endpoints.values();
        endpoints.any(|endpoint| endpoint.of_swarm && endpoint.has(address))
    }

    /// Whether an endpoint has this address.
    pub fn is_used(&self, network: &NetworkId, address: IpAddr) -> bool {
        let mut endpoints = self.endpoints.values();
        endpoints.any(|endpoint| endpoint.network == *network && endpoint.has(address))
    }
}

impl Endpoint {
    pub(super) fn has(&self, address: IpAddr) -> bool {
        let mut addresses = std::iter::once(self.address).chain(self.address_v6);
        addresses.any(|known| known.addr() == address)
    }
}

/// A change, and where its outcome goes.
struct Change {
    make: Box<dyn FnOnce(&mut Records) + Send>,
    saved: oneshot::Sender<Result<(), LedgerError>>,
}

/// Handle to the records. Their owner ends when the last handle is dropped.
#[derive(Clone)]
pub struct Ledger {
    changes: mpsc::Sender<Change>,
    on_disk: watch::Receiver<Arc<Records>>,
    published: watch::Receiver<Published>,
}

impl Ledger {
    /// Reads the records at `path`, if that file exists, and starts their owner. Loans that were
    /// still being requested when the last daemon ended count as released.
    pub fn open(path: &Path) -> Result<Self, LedgerError> {
        let file_error = |source| LedgerError::File {
            path: path.to_owned(),
            source,
        };
        let mut records: Records = match std::fs::read(path) {
            Ok(bytes) => {
                serde_json::from_slice(&bytes).map_err(|error| file_error(error.into()))?
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Records::default(),
            Err(error) => return Err(file_error(error)),
        };
        for lease in records.leases.values_mut() {
            if lease.state == LeaseState::Asked {
                lease.state = LeaseState::Released;
            }
        }
        let (changes, requests) = mpsc::channel(QUEUE);
        let (publish, published) = watch::channel(ports::published(&records));
        let (keep, on_disk) = watch::channel(Arc::new(records));
        let owner = Owner {
            path: path.to_owned(),
            requests,
            keep,
            publish,
        };
        tokio::spawn(supervise("attachment records", owner));
        Ok(Self {
            changes,
            on_disk,
            published,
        })
    }

    /// The ports on record, in the form for the data plane.
    pub fn published(&self) -> watch::Receiver<Published> {
        self.published.clone()
    }

    /// The records as they are on disk. This never waits for a change that is being written: names
    /// are looked up here, and a busy disk may take seconds.
    pub fn records(&self) -> Arc<Records> {
        Arc::clone(&self.on_disk.borrow())
    }

    /// Changes the records. They are on disk when this returns, and unchanged after an error.
    pub async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Records) -> T + Send + 'static,
    ) -> Result<T, LedgerError> {
        let (reply, answer) = oneshot::channel();
        let (saved, on_disk) = oneshot::channel();
        let make = Box::new(move |records: &mut Records| drop(reply.send(change(records))));
        self.changes
            .send(Change { make, saved })
            .await
            .map_err(|_| LedgerError::Closed)?;
        on_disk.await.map_err(|_| LedgerError::Closed)??;
        answer.await.map_err(|_| LedgerError::Closed)
    }
}

/// Owns the records. Changes that come while the disk is busy are written together.
struct Owner {
    path: PathBuf,
    requests: mpsc::Receiver<Change>,
    keep: watch::Sender<Arc<Records>>,
    publish: watch::Sender<Published>,
}

impl Loop for Owner {
    async fn run(&mut self) {
        let mut changes = Vec::new();
        while self.requests.recv_many(&mut changes, QUEUE).await > 0 {
            let _round = Round::begin();
            let before = Arc::clone(&self.keep.borrow());
            let mut records = Records::clone(&before);
            let mut waiting = Vec::new();
            for Change { make, saved } in changes.drain(..) {
                make(&mut records);
                waiting.push(saved);
            }
            let written = if records == *before {
                Ok(())
            } else {
                save(&self.path, &records).await
            };
            if written.is_ok() {
                let published = ports::published(&records);
                self.keep.send_replace(Arc::new(records));
                self.publish.send_if_modified(|known| {
                    let changed = *known != published;
                    *known = published;
                    changed
                });
            }
            for saved in waiting {
                let outcome = written
                    .as_ref()
                    .copied()
                    .map_err(|error| LedgerError::File {
                        path: self.path.clone(),
                        source: io::Error::new(error.kind(), error.to_string()),
                    });
                // If this fails, the caller has gone and needs no answer.
                drop(saved.send(outcome));
            }
        }
    }
}

async fn save(path: &Path, records: &Records) -> io::Result<()> {
    let bytes = serde_json::to_vec(records)?;
    let target = path.to_owned();
    let written = tokio::task::spawn_blocking(move || durable::write(&target, &bytes)).await;
    written.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests;
