//! Ports of this host that route to containers on its engine, as with `docker run --publish`.
//!
//! A service's port routes to its tasks on every host, so it takes precedence over a container's.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use orch_core::cluster::dispatch::Assignment;
use orch_core::networking::network::{Backend, Family, Frontend, Pool, Protocol};
use orch_core::objects::Network;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::ledger::{Endpoint, Records};
use super::protocol::{EndpointRef, PortBinding, Publish};
use super::{Node, PluginError};
use crate::engine::UsedEndpoint;
use crate::listeners;

/// Range for ports that the user leaves open: below those that managers give to services (30000)
/// and those that the kernel gives to clients (32768).
const FREE_PORTS: RangeInclusive<u16> = 20000..=29999;

/// Ports of this host and the pools behind them.
pub type Published = BTreeMap<Frontend, Pool>;

/// A port of this host that routes to a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// Transport protocol.
    pub protocol: Protocol,
    /// The only address of the host that answers; `None` for all.
    pub address: Option<IpAddr>,
    /// Port on the host.
    pub port: u16,
    /// The container's port.
    pub target: u16,
}

/// A user's request for one of these ports.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wanted {
    protocol: Protocol,
    address: Option<IpAddr>,
    ports: RangeInclusive<u16>,
    target: u16,
}

/// A port of this host that is taken.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Taken {
    protocol: Protocol,
    address: IpAddr,
    port: u16,
    owner: String,
}

/// All taken ports, and where to continue the search for free ones: an image can expose thousands.
#[derive(Default)]
struct TakenPorts {
    owners: BTreeMap<(Protocol, u16), Vec<(IpAddr, String)>>,
    /// Behind the last port that was chosen from a range for an address. All before are taken.
    next: BTreeMap<(Protocol, Option<IpAddr>, RangeStart), u16>,
}

/// The first port of a range, which stands for the range.
type RangeStart = u16;

impl Node {
    pub(super) async fn publish(&self, request: Publish) -> Result<Value, PluginError> {
        let bindings = request.options.and_then(|options| options.ports);
        let bindings = bindings.unwrap_or_default();
        let wanted: Vec<Wanted> = bindings.iter().map(read).collect::<Result<_, _>>()?;
        let mut taken = self.services_ports();
        taken.extend(listening(&wanted).await?);
        let (id, wanted, taken) = (&request.endpoint, Arc::new(wanted), Arc::new(taken));
        let record = || {
            let (id, wanted, taken) = (id.clone(), Arc::clone(&wanted), Arc::clone(&taken));
            let publish = move |records: &mut Records| publish(records, &id, &wanted, &taken);
            self.ledger.change(publish)
        };
        match record().await? {
            Err(PluginError::PortTaken { .. }) => {
                self.delete_ended().await?;
                record().await??;
            }
            recorded => recorded?,
        }
        Ok(json!({}))
    }

    /// Deletes the endpoints with ports whose containers have ended. The engine asks for that only
    /// once, maybe while orchd is away.
    async fn delete_ended(&self) -> Result<(), PluginError> {
        // An engine that boots answers nothing, and waits for this call.
        const PATIENCE: Duration = Duration::from_secs(2);
        let records = self.ledger.records();
        let used = tokio::time::timeout(PATIENCE, self.engine.used_endpoints()).await;
        let Ok(Ok(used)) = used else {
            return Ok(());
        };
        for endpoint in ended(&records, &used) {
            tracing::info!(
                endpoint,
                "its container has ended: its ports are free again"
            );
            self.delete_endpoint(EndpointRef { endpoint }).await?;
        }
        Ok(())
    }

    pub(super) async fn unpublish(&self, request: EndpointRef) -> Result<Value, PluginError> {
        let unpublish = move |records: &mut Records| {
            if let Some(endpoint) = records.endpoints.get_mut(&request.endpoint) {
                endpoint.ports.clear();
            }
        };
        self.ledger.change(unpublish).await?;
        Ok(json!({}))
    }

    /// The ports that services have on this host.
    fn services_ports(&self) -> Vec<Taken> {
        let Some(assignment) = self.assignment.borrow().clone() else {
            return Vec::new();
        };
        let common = assignment.network.frontends.iter();
        let all = common.chain(&assignment.published);
        all.filter_map(|(frontend, pool)| match *frontend {
            Frontend::Published {
                protocol,
                port,
                address,
            } => Some(Taken {
                protocol,
                address,
                port,
                owner: format!("service {}", pool.service),
            }),
            Frontend::Vip { .. } | Frontend::Route { .. } => None,
        })
        .collect()
    }
}

/// The endpoints with ports whose containers have run, and are not among those in use now. While a
/// container is being started, its name is not on record yet.
fn ended(records: &Records, used: &[UsedEndpoint]) -> Vec<String> {
    let endpoints = records.endpoints.iter();
    let ended = endpoints.filter(|(id, endpoint)| {
        !endpoint.ports.is_empty()
            && endpoint.container.is_some()
            && used.iter().all(|used| used.id != **id)
    });
    ended.map(|(id, _)| id.clone()).collect()
}

/// The ports of this host that route to containers: those of `docker run --publish`, and those that
/// tasks have on this host alone.
pub(super) fn of_endpoints(
    records: &Records,
    assignment: &Assignment,
) -> BTreeMap<String, Vec<Port>> {
    let mut all = BTreeMap::new();
    for (id, endpoint) in &records.endpoints {
        let mut ports = endpoint.ports.clone();
        for (frontend, pool) in &assignment.published {
            let leads_here = |backend: &&Backend| is_at(endpoint, backend, &assignment.networks);
            if let Frontend::Published {
                protocol,
                port,
                address,
            } = *frontend
                && let Some(target) = pool.backends.iter().find(leads_here).and_then(|b| b.port)
            {
                let port = Port {
                    protocol,
                    address: Some(address).filter(|address| !address.is_unspecified()),
                    port,
                    target,
                };
                // A port has one frontend for each family of clients.
                if !ports.contains(&port) {
                    ports.push(port);
                }
            }
        }
        if !ports.is_empty() {
            all.insert(id.clone(), ports);
        }
    }
    all
}

fn is_at(endpoint: &Endpoint, backend: &Backend, networks: &[Arc<Network>]) -> bool {
    let addresses = [Some(endpoint.address), endpoint.address_v6];
    let mut addresses = addresses.into_iter().flatten();
    let network = networks.iter().find(|known| known.id == endpoint.network);
    network.is_some_and(|network| network.vni == backend.vni)
        && addresses.any(|address| address.addr() == backend.address)
}

fn read(binding: &PortBinding) -> Result<Wanted, PluginError> {
    let protocol = match binding.proto {
        6 => Protocol::Tcp,
        17 => Protocol::Udp,
        132 => Protocol::Sctp,
        other => return Err(PluginError::Protocol(other)),
    };
    let address = match binding.host_ip.as_str() {
        "" => None,
        text => {
            let address = text.parse();
            Some(address.map_err(|_| PluginError::BadAddress(text.to_owned()))?)
        }
    };
    let (first, last) = (binding.host_port, binding.host_port_end);
    Ok(Wanted {
        protocol,
        address,
        ports: match first {
            0 => FREE_PORTS,
            first => first..=last.max(first),
        },
        target: binding.port,
    })
}

/// Those of the wanted ports on which processes of this host listen.
async fn listening(wanted: &[Wanted]) -> Result<Vec<Taken>, PluginError> {
    // Thousands of ports can have the same range.
    let ranges: BTreeSet<_> = wanted
        .iter()
        .map(|wanted| {
            let (first, last) = wanted.ports.clone().into_inner();
            (wanted.protocol, wanted.address, first, last)
        })
        .collect();
    let each = ranges
        .into_iter()
        .flat_map(|(protocol, address, first, last)| {
            let at = move |port| addresses(address).map(move |at| (protocol, port, at));
            (first..=last).flat_map(at)
        });
    let each: BTreeSet<listeners::WantedPort> = each.collect();
    let looked = tokio::task::spawn_blocking(move || listeners::taken(&each)).await;
    let found = looked.map_err(std::io::Error::other).flatten();
    let found = found.map_err(PluginError::Listeners)?;
    let taken = found.into_iter().flat_map(|taken| {
        // The address on which it listens no longer matters: it is one of the wanted ones.
        addresses(None).map(move |address| Taken {
            protocol: taken.protocol,
            address,
            port: taken.port,
            owner: taken.holder.clone(),
        })
    });
    Ok(taken.collect())
}

/// The data plane's addresses for one address, or for all.
fn addresses(address: Option<IpAddr>) -> impl Iterator<Item = IpAddr> {
    let families = Family::ALL.into_iter().map(Family::unspecified);
    let all = families.filter(move |_| address.is_none());
    address.into_iter().chain(all)
}

fn overlap(a: IpAddr, b: IpAddr) -> bool {
    Family::of(a) == Family::of(b) && (a.is_unspecified() || b.is_unspecified() || a == b)
}

/// Records the ports that route to an endpoint: all that are wanted, or none.
fn publish(
    records: &mut Records,
    id: &str,
    wanted: &[Wanted],
    taken: &[Taken],
) -> Result<(), PluginError> {
    let unknown = || PluginError::UnknownEndpoint(id.to_owned());
    let others = records.endpoints.iter().filter(|(other, _)| *other != id);
    let mut all = TakenPorts::default();
    all.extend(taken.iter().cloned());
    all.extend(others.flat_map(|(id, endpoint)| taken_by(id, endpoint)));
    let mut ports = Vec::new();
    for wanted in wanted {
        let port = all.choose(wanted)?;
        all.extend(as_taken(&port, "this container"));
        ports.push(port);
    }
    records.endpoints.get_mut(id).ok_or_else(unknown)?.ports = ports;
    Ok(())
}

fn taken_by(id: &str, endpoint: &Endpoint) -> Vec<Taken> {
    let owner = match &endpoint.container {
        Some(name) => format!("container {name}"),
        None => format!("the container with endpoint {id}"),
    };
    let ports = endpoint.ports.iter();
    ports.flat_map(|port| as_taken(port, &owner)).collect()
}

fn as_taken(port: &Port, owner: &str) -> impl Iterator<Item = Taken> {
    addresses(port.address).map(|address| Taken {
        protocol: port.protocol,
        address,
        port: port.port,
        owner: owner.to_owned(),
    })
}

impl Extend<Taken> for TakenPorts {
    fn extend<T: IntoIterator<Item = Taken>>(&mut self, taken: T) {
        for taken in taken {
            let owners = self.owners.entry((taken.protocol, taken.port));
            owners.or_default().push((taken.address, taken.owner));
        }
    }
}

impl TakenPorts {
    /// The first of the wanted ports that is free.
    fn choose(&mut self, wanted: &Wanted) -> Result<Port, PluginError> {
        let (protocol, address) = (wanted.protocol, wanted.address);
        let (first, last) = wanted.ports.clone().into_inner();
        let searched = self.next.get(&(protocol, address, first));
        let start = searched.copied().unwrap_or(first);
        let free = (start..=last).find(|port| self.owner(wanted, *port).is_none());
        let Some(port) = free else {
            return Err(PluginError::PortTaken {
                port: first,
                protocol,
                owner: self.owner(wanted, first).unwrap_or_default().to_owned(),
            });
        };
        self.next
            .insert((protocol, address, first), port.saturating_add(1));
        Ok(Port {
            protocol,
            address,
            port,
            target: wanted.target,
        })
    }

    /// The owner of `port`, if that is taken at an address of `wanted`.
    fn owner(&self, wanted: &Wanted, port: u16) -> Option<&str> {
        let mut owners = self.owners.get(&(wanted.protocol, port))?.iter();
        let meets = |taken: IpAddr| addresses(wanted.address).any(|at| overlap(at, taken));
        let owner = owners.find(|(address, _)| meets(*address));
        owner.map(|(_, owner)| owner.as_str())
    }
}

/// The desired state for the ports on record.
pub(super) fn published(records: &Records) -> Published {
    let mut published = Published::new();
    for endpoint in records.endpoints.values() {
        let Some(network) = records.described.get(&endpoint.network) else {
            continue;
        };
        for port in &endpoint.ports {
            let all =
                addresses(port.address).filter_map(|at| frontend(port, at, endpoint, network));
            published.extend(all);
        }
    }
    published
}

/// The backend of a port at one address, or at all addresses of its family. A container without an
/// address of that family is reached by its other one, except with SCTP, whose messages contain
/// addresses.
fn frontend(
    port: &Port,
    address: IpAddr,
    endpoint: &Endpoint,
    network: &Network,
) -> Option<(Frontend, Pool)> {
    let family = Family::of(address);
    let own = [Some(endpoint.address), endpoint.address_v6];
    let own = own.into_iter().flatten().map(|own| own.addr());
    let same = own.clone().find(|own| Family::of(*own) == family);
    let other = own.take(1).find(|_| port.protocol != Protocol::Sctp);
    let backend = Backend {
        vni: network.vni,
        address: same.or(other)?,
        port: Some(port.target),
    };
    let frontend = Frontend::Published {
        protocol: port.protocol,
        port: port.port,
        address,
    };
    let pool = Pool {
        backends: BTreeSet::from([backend]),
        ..Pool::default()
    };
    Some((frontend, pool))
}

#[cfg(test)]
mod tests;
