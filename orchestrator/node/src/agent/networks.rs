//! Keeps the engine's networks in step with the cluster's.
//!
//! One task owns them, because the engine allows two networks with the same name. Each network of
//! the assignment exists once, and old ones are removed as soon as no container uses them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orch_core::base::ids::NetworkId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Network;
use orchd_loops::{Loop, round, tick};
use tokio::sync::{mpsc, oneshot, watch};

use crate::engine::{Engine, EngineError, EngineNetwork};
use crate::plugin::Ledger;

/// Pause before another attempt, when the engine did not answer or a network was in use.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Pause between checks whether another program has removed networks from the engine.
const LOOK_PAUSE: Duration = Duration::from_secs(5);
/// Maximum number of waiting requests.
const QUEUE: usize = 64;

struct Ensure {
    network: Network,
    reply: oneshot::Sender<Result<String, EngineError>>,
}

/// Handle to the networks' owner.
#[derive(Clone)]
pub struct Networks {
    requests: mpsc::Sender<Ensure>,
}

impl Networks {
    /// Makes sure that the engine has this network. Returns its name there.
    pub async fn ensure(&self, network: &Network) -> Result<String, EngineError> {
        let stopping = || EngineError::Answer("the agent is stopping".to_owned());
        let (reply, answer) = oneshot::channel();
        let request = Ensure {
            network: network.clone(),
            reply,
        };
        self.requests.send(request).await.map_err(|_| stopping())?;
        answer.await.map_err(|_| stopping())?
    }
}

/// Returns the handle, and the networks' owner, which the caller must start.
pub fn keeper(
    engine: Engine,
    ledger: Ledger,
    assigned: watch::Receiver<Option<Arc<Assignment>>>,
) -> (Networks, impl Loop) {
    let (requests, queue) = mpsc::channel(QUEUE);
    (
        Networks { requests },
        Keeper {
            engine,
            ledger,
            assigned,
            queue,
            missing: BTreeSet::new(),
        },
    )
}

struct Keeper {
    engine: Engine,
    ledger: Ledger,
    assigned: watch::Receiver<Option<Arc<Assignment>>>,
    queue: mpsc::Receiver<Ensure>,
    /// Networks that could not be made. Each is logged once.
    missing: BTreeSet<NetworkId>,
}

impl Loop for Keeper {
    async fn run(&mut self) {
        self.assigned.mark_changed();
        let mut in_step = true;
        loop {
            let pause = if in_step { LOOK_PAUSE } else { RETRY_PAUSE };
            tokio::select! {
                Some(request) = self.queue.recv() => {
                    let result = round(self.ensure(&request.network)).await;
                    // If this fails, the caller has gone and needs no answer.
                    drop(request.reply.send(result));
                }
                changed = self.assigned.changed() => match changed {
                    Ok(()) => in_step = round(self.reconcile()).await,
                    Err(_) => return,
                },
                () = tick::wait(pause) => in_step = round(self.reconcile()).await,
            }
        }
    }
}

impl Keeper {
    /// The engine's networks. The engine describes each to the driver only once, so the driver is
    /// told about those that have outlived orchd's state directory.
    async fn existing(&self) -> Result<Vec<EngineNetwork>, EngineError> {
        let existing = self.engine.cluster_networks().await?;
        let records = self.ledger.records();
        let unknown = (existing.iter()).filter(|found| !records.networks.contains_key(&found.id));
        let unknown = unknown.filter_map(|found| Some((found.id.clone(), found.cluster.clone()?)));
        let unknown = Vec::from_iter(unknown);
        if !unknown.is_empty() {
            let adding = (self.ledger).change(move |records| records.networks.extend(unknown));
            if let Err(error) = adding.await {
                tracing::warn!(%error, "cannot record the engine's networks");
            }
        }
        Ok(existing)
    }

    async fn ensure(&self, network: &Network) -> Result<String, EngineError> {
        let existing = self.existing().await?;
        if let Some(known) = stand_in(&existing, network) {
            return Ok(known.name.clone());
        }
        // An older cluster network had this name. While its last containers stop, the new one gets
        // another name in the engine.
        for former in existing
            .iter()
            .filter(|known| known.name == network.spec.name)
        {
            if let Err(error) = self.remove(former).await {
                tracing::debug!(%error, network = former.name, "its name is not free yet");
            }
        }
        let name = self.engine.create_network(network).await?;
        tracing::info!(
            network = network.spec.name,
            name,
            "created the engine's network"
        );
        Ok(name)
    }

    /// Removes a network from the engine. Containers of a Swarm leave it first: their own cluster
    /// does not know that they are on it.
    async fn remove(&self, network: &EngineNetwork) -> Result<(), EngineError> {
        if network.is_copy {
            self.engine.disconnect_all(&network.id).await?;
        }
        self.engine.remove_network(&network.id).await
    }

    /// Makes and removes networks. Returns whether the engine has exactly the assigned ones.
    async fn reconcile(&mut self) -> bool {
        let Some(assignment) = self.assigned.borrow_and_update().clone() else {
            return true;
        };
        let existing = match self.existing().await {
            Ok(existing) => existing,
            Err(error) => {
                tracing::debug!(%error, "cannot list the engine's networks; will retry");
                return false;
            }
        };
        let mut in_step = true;
        for network in obsolete(&existing, &assignment.networks) {
            if let Err(error) = self.remove(network).await {
                tracing::debug!(network = network.name, %error, "cannot remove a network yet");
                in_step = false;
            }
        }
        let networks = &assignment.networks;
        self.missing
            .retain(|id| networks.iter().any(|network| network.id == *id));
        for network in networks.iter() {
            if stand_in(&existing, network).is_some() {
                self.missing.remove(&network.id);
                continue;
            }
            let name = &network.spec.name;
            match self.ensure(network).await {
                Ok(_) => {
                    self.missing.remove(&network.id);
                }
                Err(error) => {
                    if self.missing.insert(network.id.clone()) {
                        tracing::warn!(network = name, %error, "cannot create a network");
                    }
                    in_step = false;
                }
            }
        }
        in_step
    }
}

/// The engine's copy of this network.
fn stand_in<'a>(existing: &'a [EngineNetwork], network: &Network) -> Option<&'a EngineNetwork> {
    existing.iter().find(|known| known.stands_for(network))
}

/// The engine's copies of cluster networks that are not wanted, or that exist twice.
fn obsolete<'a>(existing: &'a [EngineNetwork], wanted: &[Arc<Network>]) -> Vec<&'a EngineNetwork> {
    let mut kept: Vec<&str> = Vec::new();
    for wanted in wanted {
        kept.extend(
            existing
                .iter()
                .find(|known| known.stands_for(wanted))
                .map(|n| n.id.as_str()),
        );
    }
    existing
        .iter()
        .filter(|known| !kept.contains(&known.id.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Mutex;

    use axum::body::Bytes;
    use axum::http::{Method, StatusCode, Uri};
    use axum::{Json, Router};
    use orch_core::networking::network::Vni;
    use orch_core::objects::network::NetworkSpec;
    use serde_json::{Value, json};
    use tokio::net::UnixListener;

    use super::*;
    use crate::engine::substitute_name;

    fn wanted(number: u128) -> Network {
        Network::new(
            NetworkId::from_random(number),
            NetworkSpec {
                name: format!("net{number}"),
                attachable: true,
                ..NetworkSpec::default()
            },
            Vni::MIN,
            Vec::new(),
        )
    }

    fn existing(id: &str, cluster: Option<u128>) -> EngineNetwork {
        EngineNetwork {
            id: id.to_owned(),
            name: id.to_owned(),
            cluster: cluster.map(NetworkId::from_random),
            is_copy: false,
            has_ipv6: false,
        }
    }

    /// An engine on `socket` that lists `networks`. It also has a network that is found as `net1`,
    /// the beginning of its id, and as `net2`, its name.
    fn serve(socket: &Path, networks: Arc<Mutex<Vec<Value>>>, swarm: &'static str) -> Engine {
        let listener = UnixListener::bind(socket).unwrap();
        let answer = async move |method: Method, uri: Uri, body: Bytes| {
            let mut networks = networks.lock().unwrap();
            if uri.path().ends_with("/networks") {
                return (StatusCode::OK, Json(Value::from(networks.clone())));
            }
            if uri.path().ends_with("/info") {
                let info = json!({ "Swarm": { "LocalNodeState": swarm } });
                return (StatusCode::OK, Json(info));
            }
            if method != Method::POST {
                let own = json!({ "Name": "net2", "Id": "net1f" });
                let meant = ["/net1", "/net2"];
                return match meant.iter().any(|name| uri.path().ends_with(name)) {
                    true => (StatusCode::OK, Json(own)),
                    false => (
                        StatusCode::NOT_FOUND,
                        Json(json!({"message": "no such network"})),
                    ),
                };
            }
            let mut network: Value = serde_json::from_slice(&body).unwrap();
            network["Id"] = json!("e1");
            networks.push(network);
            (
                StatusCode::CREATED,
                Json(json!({"Id": "e1", "Warning": ""})),
            )
        };
        let app = Router::new().fallback(answer);
        tokio::spawn(async move { axum::serve(listener, app).await });
        Engine::new(socket)
    }

    #[tokio::test]
    async fn network_removed_from_the_engine_is_created_again() {
        let folder = tempfile::tempdir().unwrap();
        let networks = Arc::new(Mutex::new(Vec::new()));
        let socket = folder.path().join("docker.sock");
        let engine = serve(&socket, Arc::clone(&networks), "inactive");
        let assignment = Assignment {
            networks: Arc::new(vec![Arc::new(wanted(1))]),
            ..Assignment::default()
        };
        let (_assign, assigned) = watch::channel(Some(Arc::new(assignment)));
        let ledger = Ledger::open(&folder.path().join("ledger")).unwrap();
        let (_networks, mut run) = keeper(engine, ledger, assigned);
        let _keeper = tokio::spawn(async move { run.run().await });
        for _ in 0..2 {
            let made = async {
                while networks.lock().unwrap().is_empty() {
                    tokio::task::yield_now().await;
                }
            };
            tokio::time::timeout(LOOK_PAUSE * 4, made).await.unwrap();
            let network = networks.lock().unwrap().remove(0);
            assert_eq!(network["Name"], "net1");
        }
    }

    #[tokio::test]
    async fn driver_learns_of_an_engine_network_that_has_outlived_its_records() {
        let folder = tempfile::tempdir().unwrap();
        let engine = serve(
            &folder.path().join("docker.sock"),
            Arc::default(),
            "inactive",
        );
        engine.create_network(&wanted(1)).await.unwrap();
        let ledger = Ledger::open(&folder.path().join("ledger")).unwrap();
        let (_assign, assigned) = watch::channel(None);
        let (networks, mut run) = keeper(engine, ledger.clone(), assigned);
        let _keeper = tokio::spawn(async move { run.run().await });
        networks.ensure(&wanted(1)).await.unwrap();
        assert!(ledger.records().networks.values().eq([&wanted(1).id]));
    }

    #[tokio::test]
    async fn engine_network_gets_another_name_if_its_own_is_or_may_be_taken() {
        for (number, swarm, expected) in [
            (1, "inactive", "net1".to_owned()),
            (2, "inactive", substitute_name(&wanted(2))),
            (3, "active", substitute_name(&wanted(3))),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let engine = serve(&folder.path().join("docker.sock"), Arc::default(), swarm);
            let name = engine.create_network(&wanted(number)).await.unwrap();
            assert_eq!(name, expected);
        }
    }

    #[test]
    fn duplicate_and_unwanted_engine_networks_are_removed() {
        let networks = [
            existing("first", Some(1)),
            existing("second", Some(1)),
            existing("past", Some(9)),
            existing("unmarked", None),
        ];
        let gone = obsolete(&networks, &[wanted(1), wanted(2)].map(Arc::new));
        let names: Vec<&str> = gone.iter().map(|network| network.id.as_str()).collect();
        assert_eq!(names, ["second", "past", "unmarked"]);
    }
}
