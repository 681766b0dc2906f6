//! One of the two compared clusters, and the faults of its nodes.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::wiring::links;
use orch_lab::lab::{self, Daemon, Host};
use serde_json::Value;
use xtask_base::wait::{self, secs};

/// The overlay network of all services.
pub const NETWORK: &str = "parity";
/// Timeout of every wait for a cluster.
pub const TIMEOUT: Duration = secs(120);

/// A manager and two workers.
pub struct Cluster {
    /// The orchestrator: orchd, or the engine with its own Swarm.
    pub daemon: Daemon,
    pub manager: Host,
    /// The worker on which all replicas begin, and which most faults hit.
    pub home: Host,
    pub spare: Host,
    /// The node id of `home`, once its engine is broken for good.
    pub broken_node: Option<String>,
}

impl Cluster {
    /// Joins three hosts to a cluster that has the network and the image of the services.
    pub fn form(daemon: Daemon, [manager, home, spare]: [Host; 3]) -> Result<Self> {
        let cluster = Self {
            daemon,
            manager,
            home,
            spare,
            broken_node: None,
        };
        let address = manager.address();
        // The containers of ended tasks must stay, because their logs are the record.
        cluster.docker(&format!(
            "swarm init --task-history-limit 100 --advertise-addr {address}"
        ))?;
        if daemon == Daemon::Orchd {
            // With its default, orchd never parts a task from its data, so nothing would compare.
            let like_swarm = lab::orchctl(manager).words("swarm update --volumes prefer");
            like_swarm.ok()?;
        }
        let token = cluster.docker("swarm join-token --quiet worker")?;
        for worker in [home, spare] {
            let join = lab::docker(worker, daemon).words("swarm join --token");
            join.args([token.trim(), &address]).ok()?;
        }
        cluster.await_nodes()?;
        cluster.docker(&format!("network create --driver overlay {NETWORK}"))?;
        cluster.push("latest", &["ENV VERSION=1"])?;
        cluster.update_node(home, "--label-add home=true")?;
        Ok(cluster)
    }

    /// Runs a `docker` command on the manager.
    pub fn docker(&self, words: &str) -> Result<String> {
        lab::docker(self.manager, self.daemon).words(words).ok()
    }

    /// Gets a list from the manager's API.
    pub fn list(&self, path: &str) -> Result<Vec<Value>> {
        let list = self.manager.api(self.daemon).want(path)?;
        serde_json::from_value(list).with_context(|| format!("{path} is not a list"))
    }

    pub fn update_node(&self, node: Host, options: &str) -> Result<()> {
        let update = format!("node update {options} {}", node.name());
        self.docker(&update).map(drop)
    }

    /// The hosts whose engines respond.
    pub fn working_hosts(&self) -> impl Iterator<Item = Host> {
        let home = self.broken_node.is_none().then_some(self.home);
        [self.manager, self.spare].into_iter().chain(home)
    }

    /// The name of this cluster's image in the lab's registry.
    pub fn image(&self, tag: &str) -> String {
        format!("{}/{}:{tag}", registry_address(), self.daemon.name())
    }

    /// Pushes busybox with these Dockerfile instructions, and leaves no copy on a node.
    pub fn push(&self, tag: &str, instructions: &[&str]) -> Result<()> {
        let engine = || lab::docker(self.manager, Daemon::Engine);
        let ([busybox, ..], image) = (&lab::IMAGES, self.image(tag));
        let changes = instructions.iter().flat_map(|line| ["--change", line]);
        let import = engine().arg("import").args(changes);
        import.arg(busybox.tar()).arg(&image).ok()?;
        engine().args(["push", &image]).ok()?;
        engine().args(["rmi", &image]).ok().map(drop)
    }

    /// Pulls a host's cable for some time, and waits until all nodes are ready again.
    pub fn unplug(&self, host: Host, outage: Duration) -> Result<()> {
        links::cut(&host.name())?;
        thread::sleep(outage);
        links::heal(&host.name())?;
        self.await_nodes()
    }

    /// Sends a signal to the engine of `home`, which does not recover in this scenario.
    pub fn break_engine(&mut self, signal: &str) -> Result<()> {
        let inspect = format!("node inspect --format {{{{.ID}}}} {}", self.home.name());
        self.broken_node = Some(self.docker(&inspect)?.trim().to_owned());
        self.home.signal(Daemon::Engine, signal)
    }

    /// Waits until all nodes are ready.
    pub fn await_nodes(&self) -> Result<()> {
        wait::until("all nodes to be ready", TIMEOUT, || {
            let nodes = self.list("/nodes")?;
            let states: Vec<_> = nodes.iter().map(|node| &node["Status"]["State"]).collect();
            ensure!(states == ["ready"; 3], "their states are {states:?}");
            Ok(())
        })
    }
}

/// The one address at which the lab's engines accept a registry without TLS.
pub fn registry_address() -> String {
    format!("{}:5000", lab::switch_address())
}
