//! The service of a case on one cluster: changes it, waits for it, and finds its containers.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use serde_json::Value;
use xtask_base::cmd::Cmd;
use xtask_base::wait::{self, secs};

use crate::cluster::{Cluster, NETWORK, TIMEOUT};

/// A service has settled when its tasks have not changed for this long. It is longer than the
/// default restart delay, and than a heartbeat period.
const QUIET: Duration = secs(8);

pub struct Service<'a> {
    pub cluster: &'a Cluster,
    pub name: &'static str,
}

/// A container that was started, according to its engine.
pub struct Container {
    pub host: Host,
    pub id: String,
    pub is_running: bool,
}

impl Container {
    /// A `docker` command for this container, which goes to the engine and not the orchestrator.
    pub fn docker(&self, verb: &str) -> Cmd {
        let engine = lab::docker(self.host, Daemon::Engine);
        engine.words(verb).arg(&self.id)
    }
}

impl Service<'_> {
    pub fn create(&self, options: &str, tag: &str) -> Result<()> {
        fs::create_dir_all(self.shared_directory())?;
        // With dnsrr, Swarm needs no IPVS in the kernel.
        let create = self.docker(&format!(
            "service create --detach --name {{name}} --network {NETWORK} --endpoint-mode dnsrr \
             {options}"
        ));
        let command = ["sh", "-c", include_str!("workload.sh")];
        create.arg(self.cluster.image(tag)).args(command).ok()?;
        Ok(())
    }

    /// Begins an update.
    pub fn update(&self, options: &str) -> Result<()> {
        let update = format!("service update --detach {options} {{name}}");
        self.docker(&update).ok().map(drop)
    }

    /// A `docker` command on the manager, with `{name}`, `{image}` and `{shared}` filled in.
    fn docker(&self, words: &str) -> Cmd {
        let words = words
            .replace("{name}", self.name)
            .replace("{image}", &self.cluster.image("latest"))
            .replace("{shared}", &self.shared_directory().to_string_lossy());
        lab::docker(self.cluster.manager, self.cluster.daemon).words(&words)
    }

    /// A directory of this service that has the same path on all hosts.
    pub fn shared_directory(&self) -> PathBuf {
        self.cluster.manager.state().join("shared").join(self.name)
    }

    /// The containers that run or have run, on the engines that respond.
    pub fn containers(&self) -> Result<Vec<Container>> {
        let filter = filter(
            "label",
            &format!("com.docker.swarm.service.name%3D{}", self.name),
        );
        let mut containers = Vec::new();
        for host in self.cluster.working_hosts() {
            let path = format!("/containers/json?all=1&{filter}");
            let listed = host.api(Daemon::Engine).want(&path)?;
            let listed = listed.as_array().into_iter().flatten();
            for container in listed.filter(|container| container["State"] != "created") {
                containers.push(Container {
                    host,
                    id: container["Id"].as_str().context("no id")?.to_owned(),
                    is_running: container["State"] == "running",
                });
            }
        }
        Ok(containers)
    }

    /// Waits for a running container.
    pub fn container(&self) -> Result<Container> {
        wait::until("a running container", TIMEOUT, || {
            let running = self.containers()?.into_iter().find(|c| c.is_running);
            running.context("there is none")
        })
    }

    /// Kills a running container. The engine can list it as running after `docker kill` has
    /// returned, so this waits until [`Self::container`] no longer finds it.
    pub fn crash(&self) -> Result<()> {
        let killed = self.container()?;
        killed.docker("kill").ok()?;
        let still_runs = |listed: &Container| listed.id == killed.id && listed.is_running;
        wait::until("the killed container to exit", TIMEOUT, || {
            ensure!(!self.containers()?.iter().any(still_runs), "it is running");
            Ok(())
        })
    }

    /// Waits until no task is starting or stopping, and none has changed for [`QUIET`].
    pub fn settle(&self) -> Result<()> {
        let (mut known, mut since) = (Vec::new(), Instant::now());
        wait::until("the tasks to settle", TIMEOUT, || {
            // All cases poll at once, and must leave the CPUs to the daemons.
            std::thread::sleep(secs(1));
            let tasks = self.tasks()?;
            if tasks != known {
                (known, since) = (tasks, Instant::now());
            }
            let is_quiet = since.elapsed() >= wait::patient(QUIET);
            ensure!(is_quiet && known.iter().all(Task::is_steady), "{known:?}");
            Ok(())
        })
    }

    /// The tasks, except for those on a broken node, whose states say nothing.
    fn tasks(&self) -> Result<Vec<Task>> {
        let path = format!("/tasks?{}", filter("service", self.name));
        let mut listed = self.cluster.list(&path)?;
        if let Some(broken) = &self.cluster.broken_node {
            listed.retain(|task| task["NodeID"] != *broken);
        }
        let mut tasks: Vec<Task> = listed.iter().map(Task::from_api).collect();
        tasks.sort();
        Ok(tasks)
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    id: String,
    state: String,
    desired: String,
}

impl Task {
    fn from_api(task: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Self {
            id: text(&task["ID"]),
            state: text(&task["Status"]["State"]),
            desired: text(&task["DesiredState"]),
        }
    }

    fn is_steady(&self) -> bool {
        match self.state.as_str() {
            "assigned" | "accepted" | "preparing" | "ready" | "starting" => false,
            "running" => !matches!(self.desired.as_str(), "shutdown" | "remove"),
            _ => true,
        }
    }
}

/// The query parameter for one filter of a list.
fn filter(key: &str, value: &str) -> String {
    format!("filters=%7B%22{key}%22%3A%7B%22{value}%22%3Atrue%7D%7D")
}
