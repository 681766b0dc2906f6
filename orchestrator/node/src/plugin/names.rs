//! Reports the names of containers with a lent address to the managers, so that the cluster finds
//! them by name. Also notes which containers may forward packets.
//!
//! The engine does not report to its network driver which container an endpoint is for. So this
//! follows the engine's events, and inspects each container that joined a network. The names are
//! removed when the address is returned.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::StreamExt as _;
use orch_dataplane::DataPlane;
use orchd_link::RpcError;
use orchd_loops::round;
use tokio::sync::mpsc;

use super::Node;
use super::ledger::{Lease, LeaseState, Records};
use crate::engine::{Engine, EngineError, Inspections, NamedContainer, UsedEndpoint};

/// Pause before another attempt, when the engine or the managers did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Why following stopped.
#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Manager(#[from] RpcError),
}

/// Reports the names of containers. Never ends by itself.
pub async fn keep_names(node: Arc<Node>, engine: Engine) {
    loop {
        if let Err(error) = follow(&node, &engine).await {
            tracing::debug!(%error, "names of attached containers are not known for now");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Reports the names of all containers, and then of those that an event names.
async fn follow(node: &Node, engine: &Engine) -> Result<(), Stop> {
    let (found, mut names) = mpsc::unbounded_channel();
    let look = async {
        // The events begin before the list: some may be repeated, but none is missed.
        let mut events = engine.naming_events(SystemTime::now())?;
        let mut inspections = Inspections::default();
        for container in engine.running_containers().await? {
            inspect(engine, container, &mut inspections);
        }
        loop {
            tokio::select! {
                event = events.next() => match event {
                    Some(container) => inspect(engine, container?, &mut inspections),
                    None => return Ok(()),
                },
                (id, named) = inspections.next() => {
                    if let Some(named) = named {
                        round(node.note(&id, &named)).await;
                        found.send(named).ok();
                    }
                }
            }
        }
    };
    // At the same time, because the managers may be away for long.
    let report = async {
        while let Some(named) = names.recv().await {
            node.report_names(named).await?;
        }
        Ok(())
    };
    tokio::select! {
        looked = look => looked,
        reported = report => reported,
    }
}

/// Asks the engine about a container.
fn inspect(
    engine: &Engine,
    container: String,
    inspections: &mut Inspections<String, Option<NamedContainer>>,
) {
    let (engine, id) = (engine.clone(), container.clone());
    inspections.begin(container, move || {
        let (engine, id) = (engine.clone(), id.clone());
        async move { engine.container_names(&id).await }
    });
}

impl Node {
    /// Gives the data plane and the ledger what they have to know about a container.
    async fn note(&self, id: &str, named: &NamedContainer) {
        if named.may_route {
            let endpoints = named.endpoints.iter().map(|(known, _)| known.id.clone());
            let endpoints = endpoints.collect();
            let note = move |plane: &mut DataPlane| plane.expect_routing(&endpoints);
            if let Err(error) = self.plane.look(note).await {
                tracing::warn!(id, %error, "a container may lose packets that it sends on");
            }
        }
        self.note_container(named).await;
    }

    /// Records which container has these endpoints.
    async fn note_container(&self, named: &NamedContainer) {
        let ids = named.endpoints.iter().map(|(known, _)| known.id.clone());
        let (ids, name) = (ids.collect::<Vec<_>>(), named.name.clone());
        let note = move |records: &mut Records| {
            for id in ids {
                if let Some(known) = records.endpoints.get_mut(&id) {
                    known.container = Some(name.clone());
                }
            }
        };
        if let Err(error) = self.ledger.change(note).await {
            tracing::warn!(name = named.name, %error, "cannot record a container's name");
        }
    }

    async fn report_names(&self, named: NamedContainer) -> Result<(), Stop> {
        for (endpoint, attachment) in named.endpoints {
            for loan in loans_of(&self.ledger.records(), &endpoint) {
                self.manager
                    .name_attachment(loan, attachment.clone())
                    .await?;
            }
        }
        Ok(())
    }
}

/// The names of the loans of an endpoint's addresses. Endpoints of tasks or on other networks have
/// none.
fn loans_of(records: &Records, endpoint: &UsedEndpoint) -> Vec<String> {
    let network = records.networks.get(&endpoint.network);
    let held = |lease: &Lease| match lease.state {
        LeaseState::Held(address) => {
            Some(&lease.network) == network && endpoint.addresses.contains(&address)
        }
        LeaseState::Asked | LeaseState::Free(_) | LeaseState::Released => false,
    };
    let loans = records.leases.iter().filter(|(_, lease)| held(lease));
    loans.map(|(name, _)| name.clone()).collect()
}
