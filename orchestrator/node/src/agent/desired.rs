//! The desired state of this host's data plane: the managers' part, and the ports that containers
//! on its engine publish.

use std::path::Path;

use orch_core::cluster::dispatch::Assignment;
use orch_core::networking::network::{DesiredNetwork, Frontend};
use orch_dataplane::DataAddress;
use tokio::sync::watch;

use super::kept_ports::KeptPorts;
use crate::netplane::NetPlane;
use crate::plugin::{Ledger, Published};

/// Combines the two parts whenever one of them changes.
pub struct Desired {
    plane: NetPlane,
    address: DataAddress,
    assigned: Option<DesiredNetwork>,
    published: watch::Receiver<Published>,
    /// The ports that stay with programs of this host.
    pub kept: KeptPorts,
}

impl Desired {
    /// Begins with the last state that this node received, if that is known. `folder` is the
    /// agent's.
    pub fn new(
        plane: NetPlane,
        address: DataAddress,
        folder: &Path,
        last: Option<&Assignment>,
        ledger: &Ledger,
    ) -> Self {
        let assigned = last.map(|last| behind_nat(last.data_plane(), address));
        let mut desired = Self {
            plane,
            address,
            kept: KeptPorts::open(folder, assigned.as_ref()),
            assigned,
            published: ledger.published(),
        };
        desired.apply();
        desired
    }

    /// Takes a new state from the managers.
    pub async fn set_assigned(&mut self, assigned: DesiredNetwork) {
        let assigned = behind_nat(assigned, self.address);
        self.kept.follow(&assigned).await;
        self.assigned = Some(assigned);
        self.apply();
    }

    /// Follows the containers' ports, and the kept ones. Ends with the containers' records.
    /// Cancel-safe.
    pub async fn follow_ports(&mut self) {
        loop {
            tokio::select! {
                changed = self.published.changed() => if changed.is_err() { return },
                () = self.kept.changed() => {}
            }
            self.apply();
        }
    }

    fn apply(&mut self) {
        let published = self.published.borrow_and_update().clone();
        if let Some(assigned) = &self.assigned {
            let mut desired = with_ports(assigned.clone(), published);
            self.kept.withhold(&mut desired);
            self.plane.set_desired(desired);
        }
    }
}

/// Outside clients of a port at this node's public address arrive at its private one. The managers
/// cannot name that, because other nodes may have the same.
fn behind_nat(mut assigned: DesiredNetwork, own: DataAddress) -> DesiredNetwork {
    let Some(private) = own.private else {
        return assigned;
    };
    let ports = assigned.published_ports();
    let public = Vec::from_iter(ports.filter(|(.., address)| *address == own.advertised));
    for (protocol, port, public) in public {
        let at = |address| Frontend::Published {
            protocol,
            port,
            address,
        };
        if let Some(pool) = assigned.frontends.get(&at(public)).cloned() {
            assigned.frontends.insert(at(private), pool);
        }
    }
    assigned
}

/// A port that a service publishes on all hosts stays the service's.
fn with_ports(mut assigned: DesiredNetwork, published: Published) -> DesiredNetwork {
    for (frontend, pool) in published {
        assigned.frontends.entry(frontend).or_insert(pool);
    }
    assigned
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use orch_core::networking::network::{Pool, Protocol};

    use super::*;

    #[test]
    fn port_at_the_public_address_answers_at_the_private_one_of_only_that_node() {
        let [public, other, private] =
            ["203.0.113.2", "203.0.113.3", "172.31.0.3"].map(|it| it.parse::<IpAddr>().unwrap());
        let frontend = Frontend::Published {
            protocol: Protocol::Tcp,
            port: 7010,
            address: public,
        };
        let mut assigned = DesiredNetwork::default();
        assigned.frontends.insert(frontend, Pool::default());
        let served = |advertised| {
            let private = Some(private);
            let desired = behind_nat(
                assigned.clone(),
                DataAddress {
                    advertised,
                    private,
                },
            );
            let addresses = desired.published_ports().map(|(.., address)| address);
            Vec::from_iter(addresses)
        };
        assert_eq!(served(public), [public, private]);
        assert_eq!(served(other), [public]);
    }

    #[test]
    fn published_port_of_a_service_takes_precedence_over_a_containers() {
        let port = |port| Frontend::Published {
            protocol: Protocol::Tcp,
            port,
            address: Ipv4Addr::UNSPECIFIED.into(),
        };
        let pool = |service: &str| Pool {
            service: service.to_owned(),
            ..Pool::default()
        };
        let assigned = DesiredNetwork {
            frontends: [(port(80), pool("web"))].into_iter().collect(),
            ..DesiredNetwork::default()
        };
        let published = Published::from([(port(80), pool("")), (port(81), pool(""))]);
        let desired = with_ports(assigned, published).frontends;
        assert_eq!(
            desired,
            [(port(80), pool("web")), (port(81), pool(""))]
                .into_iter()
                .collect()
        );
    }
}
