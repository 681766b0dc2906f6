//! The desired state of this host's data plane: the managers' part, and the ports that containers
//! on its engine publish.

use orch_core::networking::network::DesiredNetwork;
use tokio::sync::watch;

use crate::netplane::NetPlane;
use crate::plugin::Published;

/// Combines the two parts whenever one of them changes.
pub struct Desired {
    plane: NetPlane,
    assigned: Option<DesiredNetwork>,
    published: watch::Receiver<Published>,
}

impl Desired {
    /// Begins with the last state that this node received, if that is known.
    pub fn new(
        plane: NetPlane,
        assigned: Option<DesiredNetwork>,
        published: watch::Receiver<Published>,
    ) -> Self {
        let mut desired = Self {
            plane,
            assigned,
            published,
        };
        desired.apply();
        desired
    }

    /// Takes a new state from the managers.
    pub fn set_assigned(&mut self, assigned: DesiredNetwork) {
        self.assigned = Some(assigned);
        self.apply();
    }

    /// Follows the containers' ports. Ends with their records. Cancel-safe.
    pub async fn follow_ports(&mut self) {
        while self.published.changed().await.is_ok() {
            self.apply();
        }
    }

    fn apply(&mut self) {
        let published = self.published.borrow_and_update().clone();
        if let Some(assigned) = &self.assigned {
            self.plane
                .set_desired(with_ports(assigned.clone(), published));
        }
    }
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
    use std::net::Ipv4Addr;

    use orch_core::networking::network::{Frontend, Pool, Protocol};

    use super::*;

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
