//! Leaves a published port to the program that listened on it when this node came.
//!
//! A user who publishes a port is asked about the programs of the nodes that run. Nobody was asked
//! about those of a node that joins later, or whose orchd was stopped then. Such a program has a
//! claim for as long as the port is published, so that it gets the port back after a restart. The
//! service has the port whenever the program does not listen.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use orch_core::networking::network::{DesiredNetwork, Frontend};
use orchd_trust::durable;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::listeners::{self, WantedPort};

/// How soon it is noticed that a program with a claim has started or ended.
const PERIOD: Duration = Duration::from_secs(5);

type Ports = BTreeSet<WantedPort>;

/// The claims of this host's programs.
pub struct KeptPorts {
    file: PathBuf,
    /// The ports that were published when orchd last ran. `None` after the first assignment.
    known: Option<Ports>,
    claimed: Ports,
    /// Those of `claimed` whose programs listen.
    kept: watch::Sender<Ports>,
    next_look: Instant,
}

impl KeptPorts {
    /// Reads the claims in the agent's folder. `last` is what this node has served before.
    pub fn open(folder: &Path, last: Option<&DesiredNetwork>) -> Self {
        let file = folder.join("kept-ports.json");
        let claimed = load(&file).unwrap_or_else(|error| {
            tracing::warn!(%error, file = %file.display(), "cannot read the kept ports");
            Ports::new()
        });
        let known = last.into_iter().flat_map(DesiredNetwork::published_ports);
        Self {
            file,
            known: Some(known.collect()),
            kept: watch::Sender::new(claimed.clone()),
            claimed,
            next_look: Instant::now() + PERIOD,
        }
    }

    /// The ports that programs keep.
    pub fn subscribe(&self) -> watch::Receiver<Ports> {
        self.kept.subscribe()
    }

    /// Takes a new state from the managers.
    pub async fn follow(&mut self, assigned: &DesiredNetwork) {
        if self.known.is_none() && self.claimed.is_empty() {
            return;
        }
        let published = Ports::from_iter(assigned.published_ports());
        let mut claimed = &self.claimed & &published;
        if let Some(known) = self.known.take() {
            claimed.extend(listening(&published - &known).await);
        }
        if claimed == self.claimed {
            return;
        }
        self.claimed = claimed.clone();
        self.kept.send_replace(listening(claimed.clone()).await);
        let file = self.file.clone();
        let saved = spawn_blocking(move || save(&file, &claimed)).await;
        if let Err(error) = saved.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, "cannot save the kept ports");
        }
    }

    /// Returns when a program with a claim has started or ended. Cancel-safe.
    pub async fn changed(&mut self) {
        while !self.claimed.is_empty() {
            tokio::time::sleep_until(self.next_look).await;
            let kept = listening(self.claimed.clone()).await;
            self.next_look = Instant::now() + PERIOD;
            let before = self.kept.send_replace(kept.clone());
            if before != kept {
                return;
            }
        }
        std::future::pending().await
    }

    /// Removes the kept ports from what the data plane is to serve.
    pub fn withhold(&self, desired: &mut DesiredNetwork) {
        for &(protocol, port, address) in self.kept.borrow().iter() {
            let frontend = Frontend::Published {
                protocol,
                port,
                address,
            };
            desired.frontends.remove(&frontend);
        }
    }
}

/// Those of the ports on which programs listen.
async fn listening(ports: Ports) -> Ports {
    let looked = spawn_blocking(move || listeners::held(&ports)).await;
    let held = looked.map_err(io::Error::other).flatten();
    let held = held.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot tell which ports processes of this host listen on");
        Vec::new()
    });
    held.into_iter().map(|(port, _)| port).collect()
}

fn load(file: &Path) -> io::Result<Ports> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Ports::new()),
        content => Ok(serde_json::from_slice(&content?)?),
    }
}

fn save(file: &Path, claimed: &Ports) -> io::Result<()> {
    match claimed.is_empty() {
        true => durable::remove(file),
        false => durable::write(file, &serde_json::to_vec(claimed)?),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use orch_core::networking::network::{Pool, Protocol};

    use super::*;

    /// A listener, and a state that publishes its port.
    fn conflict(address: &str) -> (TcpListener, DesiredNetwork) {
        let listener = TcpListener::bind((address, 0)).unwrap();
        let at = listener.local_addr().unwrap();
        let frontend = Frontend::Published {
            protocol: Protocol::Tcp,
            port: at.port(),
            address: at.ip(),
        };
        let mut published = DesiredNetwork::default();
        published.frontends.insert(frontend, Pool::default());
        (listener, published)
    }

    fn is_served(kept: &KeptPorts, published: &DesiredNetwork) -> bool {
        let mut desired = published.clone();
        kept.withhold(&mut desired);
        desired == *published
    }

    #[tokio::test]
    async fn program_of_a_new_node_keeps_its_port_across_restarts_until_it_ends() {
        let folder = tempfile::tempdir().unwrap();
        let (listener, published) = conflict("127.0.0.71");
        let mut kept = KeptPorts::open(folder.path(), None);
        kept.follow(&published).await;
        assert!(!is_served(&kept, &published));

        let mut kept = KeptPorts::open(folder.path(), Some(&published));
        kept.follow(&published).await;
        assert!(!is_served(&kept, &published));
        drop(listener);
        kept.next_look = Instant::now();
        kept.changed().await;
        assert!(is_served(&kept, &published));
    }

    #[tokio::test]
    async fn port_that_is_published_while_the_node_runs_is_the_services() {
        let folder = tempfile::tempdir().unwrap();
        let (_listener, published) = conflict("127.0.0.72");
        let mut kept = KeptPorts::open(folder.path(), None);
        kept.follow(&published).await;
        kept.follow(&DesiredNetwork::default()).await;
        kept.follow(&published).await;
        assert!(is_served(&kept, &published));

        let mut kept = KeptPorts::open(folder.path(), Some(&published));
        kept.follow(&published).await;
        assert!(is_served(&kept, &published));
    }
}
