//! The engine's copies of cluster networks.

use std::collections::HashMap;
use std::path::Path;

use bollard::models::{
    Ipam, IpamConfig, LocalNodeState, NetworkCreateRequest, NetworkDisconnectRequest,
    NetworkInspect,
};
use bollard::query_parameters::{InspectNetworkOptions, ListNetworksOptionsBuilder};
use orch_core::base::ids::NetworkId;
use orch_core::networking::network::{Family, Subnet};
use orch_core::objects::Network;
use orch_core::objects::network::REPLACES;
use orch_core::objects::options::http;

use super::error::found;
use super::values::unsorted;
use super::{CALL_TIMEOUT, Engine, EngineError};

/// Name of orchd's network and IPAM driver: the name of its socket in the plugin folder.
pub const DRIVER: &str = "orchd";
/// Option of an engine's network with the id of its cluster network.
pub const NETWORK_ID_OPTION: &str = "orchd.network.id";

/// A network of the engine that uses orchd's driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineNetwork {
    /// The engine's id of it.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its cluster network.
    pub cluster: Option<NetworkId>,
    /// Whether that is a copy of a Docker Swarm's network.
    pub is_copy: bool,
    /// Whether its containers get IPv6 addresses.
    pub has_ipv6: bool,
}

impl EngineNetwork {
    /// Whether it is a current copy. The engine cannot add IPv6 to a network, so the proxy's has
    /// two copies until its old container has stopped.
    pub fn stands_for(&self, network: &Network) -> bool {
        self.cluster.as_ref() == Some(&network.id) && (self.has_ipv6 || !needs_ipv6(network))
    }
}

/// Nobody has asked for IPv6 in the proxy's network, so it must work on a kernel without that too.
pub(super) fn omits_ipv6(network: &Network) -> bool {
    network.spec.name.split('.').next() == Some(http::NAME)
        && !Path::new("/proc/sys/net/ipv6").exists()
}

fn needs_ipv6(network: &Network) -> bool {
    network.families().contains(&Family::V6) && !omits_ipv6(network)
}

impl Engine {
    /// The networks that use orchd's driver.
    pub async fn cluster_networks(&self) -> Result<Vec<EngineNetwork>, EngineError> {
        let filters = HashMap::from([("driver", vec![DRIVER])]);
        let options = ListNetworksOptionsBuilder::new().filters(&filters).build();
        let list = self
            .docker(CALL_TIMEOUT)?
            .list_networks(Some(options))
            .await;
        Ok(list
            .map_err(self.error())?
            .into_iter()
            .filter_map(engine_network)
            .collect())
    }

    /// Makes the engine's copy of a cluster network, and returns its name. The caller must make
    /// sure that there is none yet, because the engine allows two networks with the same name.
    pub async fn create_network(&self, network: &Network) -> Result<String, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let mut name = network.spec.name.clone();
        if self.is_name_taken(&name).await? {
            name = substitute_name(network);
            // Its copy without IPv6 may have that name already.
            if needs_ipv6(network) && self.inspect_network(&name).await?.is_some() {
                name += ".ipv6";
            }
        }
        let created = docker.create_network(request(network, &name)).await;
        created.map_err(self.error())?;
        Ok(name)
    }

    /// Whether another network has this name, or may get it: while the engine is in a Swarm of its
    /// own, stacks can move back there with their networks.
    async fn is_name_taken(&self, name: &str) -> Result<bool, EngineError> {
        let info = self.docker(CALL_TIMEOUT)?.info().await;
        let swarm = info.map_err(self.error())?.swarm;
        let state = swarm.and_then(|swarm| swarm.local_node_state);
        if !matches!(
            state,
            None | Some(LocalNodeState::EMPTY | LocalNodeState::INACTIVE)
        ) {
            return Ok(true);
        }
        // The engine also accepts the beginning of an id instead of a name.
        let found = self.inspect_network(name).await?;
        Ok(found.is_some_and(|found| found.name.as_deref() == Some(name)))
    }

    /// Removes a network by its id; one that is gone is fine.
    pub async fn remove_network(&self, id: &str) -> Result<(), EngineError> {
        let removed = self.docker(CALL_TIMEOUT)?.remove_network(id).await;
        found(removed.map_err(self.error())).map(drop)
    }

    /// Disconnects all containers from a network.
    pub async fn disconnect_all(&self, id: &str) -> Result<(), EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let network = self.inspect_network(id).await?;
        let containers = network
            .and_then(|network| network.containers)
            .unwrap_or_default();
        for container in containers.into_keys() {
            let request = NetworkDisconnectRequest {
                container,
                force: Some(true),
            };
            let disconnected = docker.disconnect_network(id, request).await;
            found(disconnected.map_err(self.error()))?;
        }
        Ok(())
    }

    async fn inspect_network(
        &self,
        id_or_name: &str,
    ) -> Result<Option<NetworkInspect>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let seen = docker
            .inspect_network(id_or_name, None::<InspectNetworkOptions>)
            .await;
        found(seen.map_err(self.error()))
    }
}

fn engine_network(network: bollard::models::Network) -> Option<EngineNetwork> {
    let option = network
        .options
        .and_then(|mut options| options.remove(NETWORK_ID_OPTION));
    let labels = network.labels.unwrap_or_default();
    Some(EngineNetwork {
        id: network.id?,
        name: network.name?,
        cluster: option.and_then(|id| NetworkId::parse(&id).ok()),
        is_copy: labels.contains_key(REPLACES),
        has_ipv6: network.enable_ipv6.unwrap_or_default(),
    })
}

/// The name of the engine's copy if the cluster network's own name is taken.
pub fn substitute_name(network: &Network) -> String {
    format!("{}.{}", network.spec.name, network.id)
}

fn request(network: &Network, name: &str) -> NetworkCreateRequest {
    let identity = HashMap::from([(NETWORK_ID_OPTION.to_owned(), network.id.to_string())]);
    // A prune through orchd's API keeps networks with this label, as it cannot select by options.
    let mut labels = unsorted(&network.spec.labels);
    labels.extend(identity.clone());
    let has_ipv6 = needs_ipv6(network);
    let subnets = network
        .subnets
        .iter()
        .filter(|subnet| has_ipv6 || subnet.gateway.is_ipv4());
    NetworkCreateRequest {
        name: name.to_owned(),
        driver: Some(DRIVER.to_owned()),
        internal: Some(network.spec.internal),
        enable_ipv6: Some(has_ipv6),
        ipam: Some(Ipam {
            driver: Some(DRIVER.to_owned()),
            config: Some(subnets.map(ipam_config).collect()),
            options: Some(identity.clone()),
        }),
        options: Some(identity),
        labels: Some(labels),
        ..NetworkCreateRequest::default()
    }
}

fn ipam_config(subnet: &Subnet) -> IpamConfig {
    IpamConfig {
        subnet: Some(subnet.range.to_string()),
        gateway: Some(subnet.gateway.to_string()),
        ..IpamConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use orch_core::networking::network::Vni;
    use orch_core::objects::network::NetworkSpec;

    use super::*;

    fn network() -> Network {
        Network::new(
            NetworkId::from_random(5),
            NetworkSpec {
                name: "sandbox".to_owned(),
                labels: BTreeMap::from([("team".to_owned(), "a".to_owned())]),
                attachable: true,
                internal: true,
                ..NetworkSpec::default()
            },
            Vni::MIN,
            vec![Subnet {
                range: "10.0.10.0/24".parse().unwrap(),
                gateway: "10.0.10.1".parse().unwrap(),
            }],
        )
    }

    #[test]
    fn engine_network_is_recognised_by_the_cluster_networks_id_in_its_options() {
        let request = request(&network(), "sandbox");
        assert_eq!(
            (request.name.as_str(), request.internal),
            ("sandbox", Some(true))
        );
        assert_eq!(request.driver.as_deref(), Some("orchd"));
        assert_eq!(request.labels.unwrap()["team"], "a");
        let options = request.options.unwrap();
        let ipam = request.ipam.unwrap();
        assert_eq!(ipam.driver.as_deref(), Some("orchd"));
        assert_eq!(
            ipam.options.unwrap()[NETWORK_ID_OPTION],
            network().id.as_str()
        );
        let config = &ipam.config.unwrap()[0];
        assert_eq!(config.subnet.as_deref(), Some("10.0.10.0/24"));
        assert_eq!(config.gateway.as_deref(), Some("10.0.10.1"));

        let listed = bollard::models::Network {
            id: Some("e1".to_owned()),
            name: Some("sandbox".to_owned()),
            options: Some(options),
            ..Default::default()
        };
        let expected = EngineNetwork {
            id: "e1".to_owned(),
            name: "sandbox".to_owned(),
            cluster: Some(network().id),
            is_copy: false,
            has_ipv6: false,
        };
        assert_eq!(engine_network(listed), Some(expected));
    }
}
