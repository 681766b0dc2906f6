//! Removes what is left of containers whose end the engine could not report.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_core::base::ids::NetworkId;
use orchd_loops::round;

use super::ledger::{LeaseState, Records};
use super::{Node, PluginError};
use crate::engine::{Engine, UsedEndpoint};

/// Time after which everything on record from before the start is either in use or left over: the
/// stand-in ends calls after 22 s, and then containers start or fail.
const PATIENCE: Duration = Duration::from_secs(40);
/// The same, while orchd runs: longer than any container takes to start.
const USUAL_PATIENCE: Duration = Duration::from_secs(600);
/// Pause before the next call to an engine that does not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Removes what is on record but not used by a running container: soon after the start, the
/// leftovers of an earlier daemon, and later those of calls for which the engine did not wait.
/// Never ends by itself.
pub async fn remove_leftovers(node: Arc<Node>, engine: Engine) {
    let mut patience = PATIENCE;
    loop {
        let suspects = node.ledger.records();
        let look = engine.used_endpoints();
        let (before, ()) = tokio::join!(look, tokio::time::sleep(patience));
        let mut used = before.unwrap_or_default();
        let now = loop {
            match engine.used_endpoints().await {
                Ok(used) => break used,
                Err(error) => {
                    tracing::debug!(%error, "cannot remove leftovers until the engine is back")
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        // This look alone would miss a container that restarts in that moment.
        used.extend(now);
        if let Err(error) = round(node.remove_unused(&suspects, &used)).await {
            tracing::warn!(%error, "cannot remove the leftovers of ended containers");
        }
        patience = USUAL_PATIENCE;
    }
}

impl Node {
    /// Frees an address whose container has run, and has ended without the engine's calls, as it
    /// does while orchd is stopped.
    pub(super) async fn free_if_ended(
        &self,
        network: &NetworkId,
        address: IpAddr,
    ) -> Result<(), PluginError> {
        let mut suspects = Records::clone(&self.ledger.records());
        suspects.leases.clear();
        suspects.endpoints.retain(|_, endpoint| {
            endpoint.network == *network && endpoint.has(address) && endpoint.container.is_some()
        });
        if suspects.endpoints.is_empty() {
            return Ok(());
        }
        // Without the engine's answer, the address stays in use.
        match self.engine.used_endpoints().await {
            Ok(used) => self.remove_unused(&suspects, &used).await,
            Err(_) => Ok(()),
        }
    }

    async fn remove_unused(
        &self,
        suspects: &Records,
        used: &[UsedEndpoint],
    ) -> Result<(), PluginError> {
        // First read what is attached, then what is on record: an endpoint is recorded before it is
        // attached, so a new one cannot be mistaken for a leftover.
        let mut gone = self.plane.attached().await?;
        let (endpoints, loans) = unused(suspects, used);
        let on_record = self
            .ledger
            .change(move |records| {
                records.endpoints.retain(|id, _| !endpoints.contains(id));
                for (name, lease) in &mut records.leases {
                    if loans.contains(name) {
                        lease.state = LeaseState::Released;
                    }
                }
                records.endpoints.clone()
            })
            .await?;
        self.loan_released.notify_one();
        gone.retain(|endpoint| !on_record.contains_key(endpoint));
        for endpoint in gone {
            tracing::info!(endpoint, "detaching an endpoint whose container is gone");
            self.plane.detach(&endpoint).await?;
        }
        Ok(())
    }
}

/// The endpoints and loans on record that no running container uses.
fn unused(records: &Records, used: &[UsedEndpoint]) -> (BTreeSet<String>, BTreeSet<String>) {
    let ids: BTreeSet<&str> = used.iter().map(|endpoint| endpoint.id.as_str()).collect();
    let addresses: BTreeSet<(&NetworkId, IpAddr)> = used
        .iter()
        .filter_map(|endpoint| Some((records.networks.get(&endpoint.network)?, endpoint)))
        .flat_map(|(network, endpoint)| endpoint.addresses.iter().map(move |ip| (network, *ip)))
        .collect();
    let endpoints = records
        .endpoints
        .keys()
        .filter(|id| !ids.contains(id.as_str()))
        .cloned()
        .collect();
    let loans = records
        .leases
        .iter()
        .filter(|(_, lease)| match lease.state {
            LeaseState::Held(address) => !addresses.contains(&(&lease.network, address)),
            LeaseState::Asked | LeaseState::Free(_) | LeaseState::Released => false,
        })
        .map(|(name, _)| name.clone())
        .collect();
    (endpoints, loans)
}

#[cfg(test)]
mod tests {
    use super::super::ledger::{Endpoint, Lease};
    use super::*;

    #[test]
    fn endpoints_and_leases_without_a_running_container_are_unused() {
        let network = NetworkId::from_random(1);
        let mut records = Records::default();
        records.networks.insert("e1".to_owned(), network.clone());
        for (id, address) in [("alive", "10.0.0.5"), ("dead", "10.0.0.6")] {
            let address: IpAddr = address.parse().unwrap();
            let endpoint = Endpoint {
                network: network.clone(),
                address: address.into(),
                address_v6: None,
                unused_v6: None,
                mac: [0; 6],
                ports: Vec::new(),
                container: None,
                of_swarm: false,
            };
            records.endpoints.insert(id.to_owned(), endpoint);
            let state = LeaseState::Held(address);
            records.leases.insert(
                id.to_owned(),
                Lease {
                    network: network.clone(),
                    state,
                },
            );
        }
        let used = [UsedEndpoint {
            id: "alive".to_owned(),
            network: "e1".to_owned(),
            addresses: vec!["10.0.0.5".parse().unwrap()],
        }];
        let dead = BTreeSet::from(["dead".to_owned()]);
        assert_eq!(unused(&records, &used), (dead.clone(), dead));
    }
}
