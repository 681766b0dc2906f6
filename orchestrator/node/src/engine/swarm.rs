//! Containers on networks of the Docker Swarm that the engine belongs to.

use std::collections::{BTreeSet, HashMap};
use std::time::SystemTime;

use bollard::models::{
    ContainerSummary, ContainerSummaryStateEnum as State, EndpointSettings, NetworkConnectRequest,
};
use bollard::query_parameters::{InspectContainerOptions, ListContainersOptionsBuilder};
use futures_util::Stream;
use orch_core::base::ids::{NetworkId, NodeId};

use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError, labels};

/// Option of an endpoint whose container is on a network of a Docker Swarm: the names by which the
/// cluster finds it there while it serves clients, separated by commas.
pub const SWARM_OPTION: &str = "orchd.swarm";

/// Events after which a Swarm's container may need another network.
const ACTIONS: [&str; 2] = ["create", "start"];

/// A container of a Docker Swarm's service, which may not have started yet, or a running container
/// that a user has put on a network of the Swarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SwarmContainer {
    /// The engine's id of it.
    pub id: String,
    /// Whether it has started.
    pub has_started: bool,
    /// Names of its networks.
    pub networks: BTreeSet<String>,
    /// Those that may be the Swarm's.
    pub in_swarm: BTreeSet<String>,
    /// Its service, if it has one.
    pub service: Option<String>,
    /// The stack of that, if it is in one.
    pub stack: Option<String>,
}

impl Engine {
    /// The containers that may be on networks of the Swarm. Those of `node`, which orchd made, have
    /// the same labels.
    pub async fn swarm_containers(
        &self,
        node: &NodeId,
    ) -> Result<Vec<SwarmContainer>, EngineError> {
        let options = ListContainersOptionsBuilder::new().all(true).build();
        let docker = self.docker(CALL_TIMEOUT)?;
        let list = docker.list_containers(Some(options)).await;
        let list = list.map_err(self.error())?.into_iter();
        Ok(list
            .filter_map(|listed| swarm_container(listed, node))
            .collect())
    }

    /// Signals that a container was created or started, since `since`, to the second. The stream
    /// ends, usually with an error, when the engine goes away.
    pub fn swarm_events(
        &self,
        since: SystemTime,
    ) -> Result<impl Stream<Item = Result<(), EngineError>> + Unpin, EngineError> {
        let filters = HashMap::from([
            ("type", vec!["container".to_owned()]),
            ("event", ACTIONS.map(str::to_owned).to_vec()),
        ]);
        self.events(filters, since, |_| Some(()))
    }

    /// The names that a user has given to a container in a network.
    pub async fn aliases(
        &self,
        container: &str,
        network: &str,
    ) -> Result<Vec<String>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let inspect = docker.inspect_container(container, None::<InspectContainerOptions>);
        let settings = found(inspect.await.map_err(self.error()))?.and_then(|c| c.network_settings);
        let endpoint = settings.and_then(|settings| settings.networks?.remove(network));
        Ok(endpoint
            .and_then(|endpoint| endpoint.aliases)
            .unwrap_or_default())
    }

    /// Connects a container of the Swarm to orchd's copy of one of its networks, where it has these
    /// names. It keeps its way out. One that has not started is connected when it does.
    pub async fn connect_to_copy(
        &self,
        container: &str,
        copy: &str,
        names: &[String],
    ) -> Result<(), EngineError> {
        // They are no aliases, or the engine would answer questions for them, but only with
        // containers of this host.
        let option = (SWARM_OPTION.to_owned(), names.join(","));
        let request = NetworkConnectRequest {
            container: container.to_owned(),
            endpoint_config: Some(EndpointSettings {
                driver_opts: Some(HashMap::from([option])),
                ..EndpointSettings::default()
            }),
        };
        let docker = self.docker(CALL_TIMEOUT)?;
        let connected = docker.connect_network(copy, request).await;
        connected.map_err(self.error())
    }
}

/// The names by which the cluster finds a Swarm's container at this endpoint; `None` if the
/// endpoint is on no copy of a Swarm's network.
pub(super) fn names_in_swarm(endpoint: &EndpointSettings) -> Option<&str> {
    let options = endpoint.driver_opts.as_ref()?;
    options.get(SWARM_OPTION).map(String::as_str)
}

fn swarm_container(listed: ContainerSummary, own: &NodeId) -> Option<SwarmContainer> {
    let mut labels = listed.labels.unwrap_or_default();
    if labels
        .get(labels::NODE_ID)
        .is_some_and(|node| node == own.as_str())
    {
        return None;
    }
    let service = labels.remove(labels::SERVICE_NAME);
    let has_started = match listed.state? {
        // A user's container shows only later which networks it means.
        State::CREATED if service.is_some() => false,
        State::RUNNING | State::PAUSED => true,
        State::CREATED
        | State::EMPTY
        | State::RESTARTING
        | State::STOPPING
        | State::EXITED
        | State::STOPPED
        | State::REMOVING
        | State::DEAD => return None,
    };
    let networks = listed.network_settings?.networks.unwrap_or_default();
    // A network of this host alone may have the same name. Its id is longer than those of a Swarm.
    let is_swarms = |endpoint: &EndpointSettings| {
        let id = endpoint.network_id.as_deref().unwrap_or_default();
        service.is_some() || NetworkId::parse(id).is_ok()
    };
    let in_swarm = networks.iter().filter(|(_, endpoint)| is_swarms(endpoint));
    Some(SwarmContainer {
        id: listed.id?,
        has_started,
        in_swarm: in_swarm.map(|(name, _)| name.clone()).collect(),
        networks: networks.into_keys().collect(),
        service,
        stack: labels.remove(labels::STACK),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn listed(state: &str, labels: &Value) -> Option<SwarmContainer> {
        let listed = json!({
            "Id": "c1", "State": state, "Labels": labels, "NetworkSettings": {"Networks": {
                "front": {"NetworkID": "rkwux5ypgu3clm66zq5tnwdk5"},
                "home": {"NetworkID": "79d2d66b5e09fc44d359eb310fa021a9e2911baa808a73168a8020f446cccd68"},
            }},
        });
        let own = NodeId::from_random(1);
        swarm_container(serde_json::from_value(listed).unwrap(), &own)
    }

    fn known(has_started: bool, in_swarm: &[&str], service: Option<&str>) -> SwarmContainer {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        SwarmContainer {
            id: "c1".to_owned(),
            has_started,
            networks: names(&["front", "home"]),
            in_swarm: names(in_swarm),
            service: service.map(str::to_owned),
            stack: None,
        }
    }

    #[test]
    fn containers_of_the_swarm_are_distinguished_from_orchds() {
        let of = |node: &str| json!({labels::NODE_ID: node, labels::SERVICE_NAME: "web"});
        let web = |has_started| known(has_started, &["front", "home"], Some("web"));
        assert_eq!(listed("running", &of("other")), Some(web(true)));
        assert_eq!(listed("created", &of("other")), Some(web(false)));
        assert_eq!(listed("exited", &of("other")), None);
        let own = NodeId::from_random(1);
        assert_eq!(listed("running", &of(own.as_str())), None);
    }

    #[test]
    fn running_user_container_is_listed_with_the_networks_that_belong_to_the_swarm() {
        let running = listed("running", &json!({}));
        assert_eq!(running, Some(known(true, &["front"], None)));
        assert_eq!(listed("created", &json!({})), None);
    }
}
