//! This host's engine and its names for the cluster's networks. They are the cluster's names,
//! except where the engine already has a network with that name.

use std::time::Duration;

use orch_core::objects::Network;
use orchd_node::engine::{DRIVER, NETWORK_ID_OPTION};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::convert::network as convert;
use crate::engine::upstream::{Upstream, UpstreamError};

/// Time that the engine has to follow a network that was just created or removed.
pub const REACHING: Duration = Duration::from_secs(5);
/// Time that a container waits for its networks, also on a busy host.
pub const STARTING: Duration = Duration::from_secs(30);
/// Pause between two questions to the engine whether it has.
const REACHING_PAUSE: Duration = Duration::from_millis(20);

/// The networks of an engine, as it lists them.
#[derive(Debug, Default)]
pub struct EngineNetworks(pub Vec<Value>);

impl EngineNetworks {
    pub async fn of(upstream: &Upstream) -> Result<Self, UpstreamError> {
        let listed = upstream.get("/networks").await?;
        Ok(Self(listed.as_array().cloned().unwrap_or_default()))
    }

    /// The engine's name for a network of the cluster; `None` while the engine does not have it.
    pub fn name_of(&self, network: &Network) -> Option<&str> {
        let mut all = self.0.iter();
        let found = all.find(|known| stands_for(known) == Some(network.id.as_str()))?;
        found["Name"].as_str()
    }

    /// The cluster's id for a network that a container is on, from the engine's `name` and `id`.
    /// The engine leaves `id` empty until the container has run.
    pub fn cluster_id(&self, name: &str, id: &str) -> Option<&str> {
        let mut all = self.0.iter();
        let found = all.find(|known| match id {
            "" => known["Name"] == name,
            id => known["Id"] == id,
        });
        stands_for(found?)
    }

    /// Whether the engine has a network with that name.
    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|known| known["Name"] == name)
    }

    /// Whether the engine has a network of its own with that name.
    pub fn has_own(&self, name: &str) -> bool {
        let mut all = self.0.iter();
        all.any(|known| known["Name"] == name && is_engines_own(known))
    }
}

fn stands_for(network: &Value) -> Option<&str> {
    let has_orchd_driver = network["Driver"] == DRIVER;
    let id = network["Options"][NETWORK_ID_OPTION].as_str();
    id.filter(|_| has_orchd_driver)
}

/// Whether a network of the engine is shown beside the cluster's. Those that stand for a network of
/// the cluster are not, nor those of the engine's own Swarm, which the host may still be in:
/// services here cannot be attached to them.
pub fn is_engines_own(network: &Value) -> bool {
    network["Driver"] != DRIVER && network["Scope"] != convert::SCOPE
}

/// The engine's path for a network.
pub fn engine_network_path(name: &str) -> String {
    format!("/networks/{}", utf8_percent_encode(name, NON_ALPHANUMERIC))
}

/// The engine's name for a network of the cluster, or the name that it would have.
pub async fn engine_name(upstream: &Upstream, network: &Network) -> String {
    let listed = EngineNetworks::of(upstream).await.unwrap_or_default();
    let name = listed.name_of(network);
    name.unwrap_or(&network.spec.name).to_owned()
}

/// Like [`engine_name`], but first gives the engine time to learn of an attachable network: a
/// client that has just created one may connect a container at once.
pub async fn reach_engine(upstream: &Upstream, network: &Network) -> String {
    if network.spec.attachable {
        until_engine_has(upstream, network, true, STARTING).await;
    }
    engine_name(upstream, network).await
}

/// Waits until the engine has a network of the cluster, or does not have it any more: a client may
/// use its name at once. The engine gets the time `patience`.
pub async fn until_engine_has(
    upstream: &Upstream,
    network: &Network,
    wanted: bool,
    patience: Duration,
) {
    let settled = async {
        // Does not wait for an engine that does not answer.
        while let Ok(listed) = EngineNetworks::of(upstream).await
            && listed.name_of(network).is_some() != wanted
        {
            tokio::time::sleep(REACHING_PAUSE).await;
        }
    };
    if tokio::time::timeout(patience, settled).await.is_err() {
        let network = &network.spec.name;
        tracing::debug!(network, wanted, "the engine does not follow yet");
    }
}

#[cfg(test)]
mod tests {
    use orchd_cluster::fixtures;
    use serde_json::json;

    use super::*;

    #[test]
    fn list_of_engine_networks_leaves_out_those_of_docker_swarm_and_of_orchd() {
        let shown = |driver: &str, scope: &str| {
            is_engines_own(&json!({ "Name": "front", "Driver": driver, "Scope": scope }))
        };
        assert!(shown("bridge", "local"));
        assert!(!shown("overlay", "swarm"));
        assert!(!shown(DRIVER, "local"));
    }

    #[test]
    fn cluster_and_engine_networks_with_the_same_name_are_distinguished() {
        let network = fixtures::network();
        let id = network.id.as_str();
        let of_cluster = json!({
            "Name": "sandbox.1", "Id": "e1", "Driver": DRIVER, "Options": { NETWORK_ID_OPTION: id },
        });
        let other = json!({ "Name": "sandbox", "Id": "e2", "Driver": "bridge", "Scope": "local" });
        let listed = EngineNetworks(vec![other, of_cluster]);
        assert_eq!(listed.name_of(&network), Some("sandbox.1"));
        assert!(listed.has_own("sandbox") && !listed.has_own("sandbox.1"));
        assert_eq!(listed.cluster_id("sandbox.1", "e1"), Some(id));
        assert_eq!(listed.cluster_id("sandbox.1", ""), Some(id));
        assert_eq!(listed.cluster_id("sandbox", "e2"), None);
    }

    #[tokio::test]
    async fn container_waits_for_a_network_that_its_engine_gets_only_after_six_seconds() {
        let network = fixtures::network();
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let began = std::time::Instant::now();
        let id = network.id.to_string();
        // The engine gets the network only after the time that the removal of a network would wait
        // for it.
        let needed = REACHING + Duration::from_secs(1);
        let engine = axum::Router::new().fallback(async move |uri: http::Uri| {
            if uri.path().ends_with("/version") {
                return axum::Json(json!({ "ApiVersion": "1.51" }));
            }
            let options = json!({ NETWORK_ID_OPTION: id });
            let created = json!({ "Name": "sandbox.1", "Driver": DRIVER, "Options": options });
            let is_there = began.elapsed() > needed;
            axum::Json(Value::from_iter(is_there.then_some(created)))
        });
        let serving = tokio::spawn(async move { axum::serve(listener, engine).await });
        let name = reach_engine(&Upstream::new(&socket), &network).await;
        serving.abort();
        assert_eq!(name, "sandbox.1");
    }
}
