//! The desired state of a small cluster, which can be applied to the hosts of a lab.

use std::collections::BTreeSet;
use std::net::IpAddr;

use orch_core::base::ids::NetworkId;
use orch_core::networking::network::{
    Backend, DesiredNetwork, EncryptingHost, Family, Floating, Frontend, OverlayNetwork, Pool,
    Protocol, Subnet, Vni,
};
use orch_core::objects::encryption::Encryption;
use orch_dataplane::ENCRYPTION_PORT;

use crate::lab::{Container, Host, Lab, SECOND_VNI, TWIN_VNI, VNI, overlay, overlay_v6, second};

/// The virtual address that tests use.
pub const VIP: u8 = 200;
/// The port that servers listen on.
pub const PORT: u16 = 6379;
/// The port that is published for these servers.
pub const PUBLISHED: u16 = 8080;

/// A desired state under construction.
pub struct Cluster<'a> {
    lab: &'a Lab,
    desired: DesiredNetwork,
}

impl<'a> Cluster<'a> {
    /// A cluster with three networks and no tasks.
    pub fn new(lab: &'a Lab) -> Self {
        let subnet = |range: &str, gateway| Subnet {
            range: range.parse().unwrap(),
            gateway,
        };
        let network = |number, subnets| OverlayNetwork {
            id: NetworkId::from_random(number),
            name: format!("net{number}"),
            subnets,
            internal: false,
            gateway_is_host: false,
            encryption: Encryption::Plain,
        };
        let both = vec![
            subnet("10.0.10.0/24", overlay(1)),
            subnet("fd00:10::/64", overlay_v6(1)),
        ];
        let networks = [
            (VNI, network(1, both.clone())),
            (
                SECOND_VNI,
                network(2, vec![subnet("10.0.11.0/24", second(1))]),
            ),
            (TWIN_VNI, network(3, both)),
        ];
        let desired = DesiredNetwork {
            version: 0,
            peers: lab.hosts.iter().map(|host| host.address).collect(),
            networks: networks.into_iter().collect(),
            ..DesiredNetwork::default()
        };
        Self { lab, desired }
    }

    /// A cluster that knows these tasks, each on its host.
    pub fn with_tasks(lab: &'a Lab, tasks: &[&Container]) -> Self {
        let mut cluster = Self::new(lab);
        for task in tasks {
            let host = lab.hosts.iter().find(|host| host.address == task.node);
            cluster.endpoint(task, host.unwrap());
        }
        cluster
    }

    /// The state, for changes that only one test makes.
    pub fn desired(&mut self) -> &mut DesiredNetwork {
        &mut self.desired
    }

    /// Removes a network.
    pub fn without(&mut self, vni: Vni) -> &mut Self {
        self.desired.networks.remove(&vni);
        self
    }

    /// Closes all networks to the outside.
    pub fn internal(&mut self) -> &mut Self {
        let networks = std::mem::take(&mut self.desired.networks).into_iter();
        let closed = networks.map(|(vni, network)| {
            let internal = true;
            (
                vni,
                OverlayNetwork {
                    internal,
                    ..network
                },
            )
        });
        self.desired.networks = closed.collect();
        self
    }

    /// Sets how the first network's packets travel.
    pub fn encryption(&mut self, encryption: Encryption) -> &mut Self {
        self.encryption_of(VNI, encryption)
    }

    /// Sets how a network's packets travel.
    pub fn encryption_of(&mut self, vni: Vni, encryption: Encryption) -> &mut Self {
        self.desired.networks[&vni].encryption = encryption;
        self.desired.note_encryption();
        self
    }

    /// Publishes the current keys of all hosts.
    pub fn keys(&mut self) -> &mut Self {
        for (number, host) in (1..).zip(&self.lab.hosts) {
            let keys = host.keys.lock().unwrap().public(ENCRYPTION_PORT);
            let published = EncryptingHost {
                number,
                keys,
                has_fault: false,
            };
            self.desired.encrypting.insert(host.address, published);
        }
        self
    }

    /// Removes the keys of a host.
    pub fn without_keys(&mut self, host: &Host) -> &mut Self {
        self.desired.encrypting.remove(&host.address);
        self
    }

    /// Adds a task's address in the second network.
    pub fn second_endpoint(&mut self, address: IpAddr, host: &Host) -> &mut Self {
        self.desired
            .endpoints
            .insert((SECOND_VNI, address), host.address);
        self
    }

    /// Publishes the port for a task's address in the second network.
    pub fn publish_second(&mut self, protocol: Protocol, address: IpAddr) -> &mut Self {
        let backend = Backend {
            vni: SECOND_VNI,
            address,
            port: Some(PORT),
        };
        self.publish_to_all(protocol, &BTreeSet::from([backend]))
    }

    /// Publishes the port for tasks that have IPv4 addresses only.
    pub fn publish_v4(&mut self, protocol: Protocol, backends: &[&Container]) -> &mut Self {
        let backend = |container: &&Container| Backend {
            vni: VNI,
            address: container.address,
            port: Some(PORT),
        };
        self.publish_to_all(protocol, &backends.iter().map(backend).collect())
    }

    /// Makes the same backends available to clients of both families.
    fn publish_to_all(&mut self, protocol: Protocol, backends: &BTreeSet<Backend>) -> &mut Self {
        for family in Family::ALL {
            let frontend = Frontend::Published {
                protocol,
                port: PUBLISHED,
                address: family.unspecified(),
            };
            let pool = Pool {
                backends: backends.clone(),
                ..Pool::default()
            };
            self.desired.frontends.insert(frontend, pool);
        }
        self
    }

    /// Adds a task's addresses.
    pub fn endpoint(&mut self, container: &Container, host: &Host) -> &mut Self {
        let vni = container.attachment.vni;
        for address in [container.address, container.address_v6] {
            self.desired.endpoints.insert((vni, address), host.address);
        }
        self
    }

    /// Sets the backends of the virtual addresses.
    pub fn vip(&mut self, backends: &[&Container]) -> &mut Self {
        for address in [overlay(VIP), overlay_v6(VIP)] {
            let frontend = Frontend::Vip { vni: VNI, address };
            self.frontend(frontend, backends, None);
        }
        self
    }

    /// Sets the backends of the published port.
    pub fn publish(&mut self, protocol: Protocol, backends: &[&Container]) -> &mut Self {
        for family in Family::ALL {
            let frontend = Frontend::Published {
                protocol,
                port: PUBLISHED,
                address: family.unspecified(),
            };
            self.frontend(frontend, backends, Some(PORT));
        }
        self
    }

    /// Sets the backends of the TCP port that is published on this address only.
    pub fn publish_at(&mut self, address: IpAddr, backends: &[&Container]) -> &mut Self {
        let frontend = Frontend::Published {
            protocol: Protocol::Tcp,
            port: PUBLISHED,
            address,
        };
        self.frontend(frontend, backends, Some(PORT))
    }

    /// Changes the pool behind every frontend.
    pub fn each_pool(&mut self, change: impl Fn(&mut Pool)) -> &mut Self {
        let frontends = std::mem::take(&mut self.desired.frontends).into_iter();
        let changed = frontends.map(|(frontend, mut pool)| {
            change(&mut pool);
            (frontend, pool)
        });
        self.desired.frontends = changed.collect();
        self
    }

    fn frontend(
        &mut self,
        frontend: Frontend,
        backends: &[&Container],
        port: Option<u16>,
    ) -> &mut Self {
        let (Frontend::Vip { address, .. }
        | Frontend::Route { address, .. }
        | Frontend::Published { address, .. }) = frontend;
        let backend = |container: &&Container| Backend {
            vni: VNI,
            address: match Family::of(address) {
                Family::V4 => container.address,
                Family::V6 => container.address_v6,
            },
            port,
        };
        let pool = Pool {
            backends: backends.iter().map(backend).collect(),
            ..Pool::default()
        };
        self.desired.frontends.insert(frontend, pool);
        self
    }

    /// Sets the addresses of a name.
    pub fn name(&mut self, name: &str, addresses: &[IpAddr]) -> &mut Self {
        self.name_in(VNI, name, addresses)
    }

    /// Sets the addresses of a name in one network.
    pub fn name_in(&mut self, vni: Vni, name: &str, addresses: &[IpAddr]) -> &mut Self {
        let addresses = addresses.iter().copied().collect();
        self.desired.names.insert((vni, name.to_owned()), addresses);
        self
    }

    /// Removes all other hosts, for the host on which it is applied.
    pub fn alone(&mut self) -> &mut Self {
        self.desired.peers.clear();
        self
    }

    /// Gives a floating IP with ARP to a host, in a new epoch.
    pub fn float(&mut self, address: IpAddr, holder: &Host, previous: Option<&Host>) -> &mut Self {
        let number = self.desired.floating.len() as u8 + 1;
        let new = Floating {
            number,
            is_verified: true,
            ..Floating::default()
        };
        let ip = self.desired.floating.entry(address).or_insert(new);
        ip.epoch += 1;
        (ip.holders, ip.previous) = ([holder.address].into(), previous.map(|host| host.address));
        self
    }

    /// Removes the addresses of a container whose task has ended.
    pub fn remove_endpoint(&mut self, container: &Container) -> &mut Self {
        for address in [container.address, container.address_v6] {
            let key = (container.attachment.vni, address);
            self.desired.endpoints.remove(&key);
        }
        self
    }

    /// Marks a host as lost.
    pub fn down(&mut self, host: &Host) -> &mut Self {
        self.desired.down.insert(host.address);
        self
    }

    /// Lets the managers wait for these tasks of hosts that are down, and for no others.
    pub fn awaiting(&mut self, addresses: &[IpAddr]) -> &mut Self {
        let endpoints = self.desired.endpoints.keys().copied();
        self.desired.awaited = endpoints.filter(|(_, at)| addresses.contains(at)).collect();
        self
    }

    /// Makes these tasks standbys, and no others.
    pub fn standbys(&mut self, addresses: &[IpAddr]) -> &mut Self {
        let endpoints = self.desired.endpoints.keys().copied();
        self.desired.standbys = endpoints.filter(|(_, at)| addresses.contains(at)).collect();
        self
    }

    /// Marks a host as no longer lost.
    pub fn up(&mut self, host: &Host) -> &mut Self {
        self.desired.down.remove(&host.address);
        self
    }

    /// Applies the state on every host.
    pub fn apply(&mut self) {
        self.desired.version += 1;
        for host in &self.lab.hosts {
            self.apply_on(host);
        }
    }

    /// Applies the state on one host.
    pub fn apply_on(&self, host: &Host) {
        let mut desired = self.desired.clone();
        desired.peers.remove(&host.address);
        host.apply(&desired);
    }
}
