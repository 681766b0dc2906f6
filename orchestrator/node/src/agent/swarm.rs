//! Lets the services of a Docker Swarm and those of the cluster find each other, while the former
//! are moved to the latter.
//!
//! The cluster has copies of the Swarm's networks. This task connects each container that is on
//! such a network also to its copy. The data plane and the name server do the rest.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::StreamExt as _;
use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Network;
use orchd_loops::{Loop, long_round};
use tokio::sync::watch;

use super::executor::Executor;
use super::networks::Networks;
use crate::engine::{Engine, EngineError, SwarmContainer};
use crate::netplane::NetPlane;
use crate::plugin::{self, Ledger};

/// Pause before an engine that is away is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Time after which all containers are looked at again, and those that could not be connected are
/// tried again.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// Time in which a Swarm gives a new container its networks, beginning with the first one.
const SETTLING: Duration = Duration::from_millis(200);

/// Connects the containers.
pub struct Connector {
    engine: Engine,
    node: NodeId,
    networks: Networks,
    /// Gets addresses for the containers.
    driver: Arc<plugin::Node>,
    assigned: watch::Receiver<Option<Arc<Assignment>>>,
}

/// A copy of a Swarm's network.
struct NetworkCopy<'a> {
    network: &'a Network,
    /// Its name on this host's engine.
    on_engine: &'a str,
    /// Whether containers may count on an address there when they start.
    lends: bool,
}

/// A copy that a container must be connected to.
#[derive(Debug, PartialEq, Eq)]
struct Connection<'a> {
    /// The Swarm's network.
    from: &'a str,
    /// The copy's name on this host's engine.
    to: &'a str,
    /// The names that the container's service has there; `None` without a service.
    names: Option<Vec<String>>,
}

impl Loop for Connector {
    /// Connects containers whenever one appears. Never ends by itself.
    async fn run(&mut self) {
        // Each refusal is logged once.
        let mut refused = BTreeSet::new();
        loop {
            if let Err(error) = self.follow(&mut refused).await {
                tracing::debug!(%error, "cannot look for containers of a Swarm; will retry");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

impl Connector {
    /// Uses the same engine as `executor`.
    pub fn new(
        executor: &Executor,
        driver: Arc<plugin::Node>,
        assigned: watch::Receiver<Option<Arc<Assignment>>>,
    ) -> Self {
        Self {
            engine: executor.engine.clone(),
            node: executor.node.clone(),
            networks: executor.networks.clone(),
            driver,
            assigned,
        }
    }

    /// Connects containers to the copies that there are now, until these change.
    async fn follow(&mut self, refused: &mut BTreeSet<String>) -> Result<(), EngineError> {
        let has_copies = |now: &Option<Arc<Assignment>>| !copies(now.as_deref()).is_empty();
        let assigned = self.assigned.wait_for(has_copies).await;
        let assigned = assigned.map(|now| copies(now.as_deref()));
        let Ok(known) = assigned else {
            // The agent ends.
            return std::future::pending().await;
        };
        let mut on_engine = Vec::new();
        for network in &known {
            on_engine.push(self.networks.ensure(network).await?);
        }
        // The events begin before the list: some may be repeated, but none is missed.
        let mut events = self.engine.swarm_events(SystemTime::now())?;
        let mut pause = LOOK_AGAIN;
        loop {
            long_round(self.connect(&known, &on_engine, refused)).await?;
            let is_other = |now: &Option<Arc<Assignment>>| copies(now.as_deref()) != known;
            tokio::select! {
                event = events.next() => match event {
                    Some(event) => event.map(|()| pause = SETTLING)?,
                    None => return Err(self.engine.unreachable("it hung up")),
                },
                _ = self.assigned.wait_for(is_other) => return Ok(()),
                () = tokio::time::sleep(pause) => pause = LOOK_AGAIN,
            }
        }
    }

    async fn connect(
        &self,
        networks: &[Arc<Network>],
        on_engine: &[String],
        refused: &mut BTreeSet<String>,
    ) -> Result<(), EngineError> {
        let refusing = self.driver.refusing().await;
        let copies = networks.iter().zip(on_engine);
        let copies = copies.map(|(network, on_engine)| NetworkCopy {
            network,
            on_engine,
            lends: !refusing.contains(&network.id),
        });
        let copies: Vec<_> = copies.collect();
        let containers = self.engine.swarm_containers(&self.node).await?;
        refused.retain(|id| containers.iter().any(|container| container.id == *id));
        for container in containers {
            for connection in missing(&copies, &container) {
                self.connect_one(&container.id, connection, refused).await?;
            }
        }
        Ok(())
    }

    async fn connect_one(
        &self,
        container: &str,
        Connection { from, to, names }: Connection<'_>,
        refused: &mut BTreeSet<String>,
    ) -> Result<(), EngineError> {
        let names = match names {
            Some(names) => names,
            None => self.engine.aliases(container, from).await?,
        };
        match self.engine.connect_to_copy(container, to, &names).await {
            Ok(()) => tracing::debug!(container, network = to, "connected"),
            // It has ended meanwhile.
            Err(EngineError::NotFound(_) | EngineError::Conflict(_)) => {}
            Err(error) if error.is_unreachable() => return Err(error),
            Err(error) if refused.insert(container.to_owned()) => tracing::warn!(
                container, network = to, %error,
                "a container of the Swarm and the cluster's services cannot find each other"
            ),
            Err(_) => {}
        }
        Ok(())
    }
}

/// Lets the Swarm's containers ask their engine for names while no orchd runs. Otherwise, they
/// would not even find each other.
pub async fn part(plane: &NetPlane, ledger: &Ledger) {
    let swarm_endpoints = ledger.records().of_swarm();
    if swarm_endpoints.is_empty() {
        return;
    }
    if let Err(error) = plane
        .look(move |plane| plane.part_from(swarm_endpoints))
        .await
    {
        tracing::warn!(%error, "Swarm containers cannot resolve names until orchd restarts");
    }
}

/// The copies of a Swarm's networks.
fn copies(assigned: Option<&Assignment>) -> Vec<Arc<Network>> {
    let networks = assigned.into_iter().flat_map(|known| known.networks.iter());
    let copies = networks.filter(|network| network.spec.is_copy());
    copies.cloned().collect()
}

/// The connections that a container lacks.
///
/// It is connected before it starts, so that it finds all other containers from its first moment
/// on. But if it got no address then, it would not start. So where addresses have run out, it must
/// start first.
fn missing<'a>(copies: &[NetworkCopy<'a>], container: &SwarmContainer) -> Vec<Connection<'a>> {
    let needed = copies.iter().filter(|copy| {
        let may_connect = container.has_started || copy.lends;
        let is_on_original = container.in_swarm.contains(&copy.network.spec.name);
        may_connect && is_on_original && !container.networks.contains(copy.on_engine)
    });
    let connection = |copy: &NetworkCopy<'a>| Connection {
        from: &copy.network.spec.name,
        to: copy.on_engine,
        names: names(container, copy.network),
    };
    needed.map(connection).collect()
}

/// The names that a container's service has in a network: its own one, that without the name of its
/// stack, and its aliases; and `tasks.` with each of these.
fn names(container: &SwarmContainer, network: &Network) -> Option<Vec<String>> {
    let service = container.service.as_deref()?;
    let stack = container.stack.as_deref();
    let short = stack.and_then(|stack| service.strip_prefix(stack)?.strip_prefix('_'));
    let aliases = network.spec.aliases_in_swarm(service);
    let all: BTreeSet<&str> = aliases.chain(short).chain([service]).collect();
    let all = all.into_iter();
    let all = all.flat_map(|name| [name.to_owned(), format!("tasks.{name}")]);
    Some(all.collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use orch_core::base::ids::NetworkId;
    use orch_core::networking::network::Vni;
    use orch_core::objects::network::NetworkSpec;

    use super::*;

    fn network(name: &str) -> Network {
        let alias = ("com.orchd.adopt.aliases.shop_web", "www");
        Network::new(
            NetworkId::from_random(1),
            NetworkSpec {
                name: name.to_owned(),
                labels: BTreeMap::from([(alias.0.to_owned(), alias.1.to_owned())]),
                attachable: true,
                ..NetworkSpec::default()
            },
            Vni::MIN,
            Vec::new(),
        )
    }

    fn container(has_started: bool, networks: &[&str]) -> SwarmContainer {
        let networks: BTreeSet<String> = networks.iter().map(|name| (*name).to_owned()).collect();
        SwarmContainer {
            id: "c".to_owned(),
            has_started,
            in_swarm: networks.clone(),
            networks,
            service: Some("shop_web".to_owned()),
            stack: Some("shop".to_owned()),
        }
    }

    /// To which copies of `front` and `back` a container must be connected. The copy of `front` may
    /// have no addresses left.
    fn to(container: &SwarmContainer, front_lends: bool) -> Vec<String> {
        let networks = ["front", "back"].map(network);
        let [front, back] = &networks;
        let copy = |network, on_engine, lends| NetworkCopy {
            network,
            on_engine,
            lends,
        };
        let copies = [
            copy(front, "front.copy", front_lends),
            copy(back, "back.copy", true),
        ];
        let missing = missing(&copies, container).into_iter();
        missing.map(|connection| connection.to.to_owned()).collect()
    }

    #[test]
    fn swarm_containers_are_connected_only_to_network_copies_that_they_lack() {
        let all = container(true, &["ingress", "front", "back"]);
        assert_eq!(to(&all, true), ["front.copy", "back.copy"]);
        let half = container(true, &["front", "front.copy", "back"]);
        assert_eq!(to(&half, true), ["back.copy"]);
        let elsewhere = container(true, &["ingress"]);
        assert!(to(&elsewhere, true).is_empty());
    }

    #[test]
    fn container_is_connected_after_its_start_if_addresses_have_run_out() {
        let networks = ["front", "back"];
        assert_eq!(to(&container(false, &networks), false), ["back.copy"]);
        let after = container(true, &networks);
        assert_eq!(to(&after, false), ["front.copy", "back.copy"]);
    }

    #[test]
    fn swarm_service_keeps_its_names_and_aliases() {
        let network = network("front");
        let mut container = container(true, &["front"]);
        let all = [
            "shop_web",
            "tasks.shop_web",
            "web",
            "tasks.web",
            "www",
            "tasks.www",
        ];
        let named = |container: &SwarmContainer| names(container, &network).unwrap();
        assert_eq!(named(&container), all);
        container.stack = Some("sho".to_owned());
        container.service = Some("shop_db".to_owned());
        assert_eq!(named(&container), ["shop_db", "tasks.shop_db"]);
    }
}
