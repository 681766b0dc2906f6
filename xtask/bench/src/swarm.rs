//! A swarm of orchd or of Docker, for benchmarks of managers.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::http::Api;
use orch_lab::lab::{self, Daemon, Host, Lab, Options};
use orch_lab::releases::Optimised;
use serde_json::{Value, json};
use xtask_base::{interrupt, wait};

use super::process::Process;
use super::report::samples::ORCHD;
use super::report::statistics::Summary;

pub const DOCKER: &str = "Docker Swarm";
/// Command of the containers.
pub const SLEEP: [&str; 2] = ["sleep", "1000000"];
/// Time limit of each wait for the swarm, such as for tasks to run. Waits are normally far shorter.
pub const LONG: Duration = Duration::from_secs(300);

/// The orchestrator that runs a swarm.
#[derive(Debug, Clone)]
pub(super) enum Kind {
    /// Docker Swarm, which is part of the engines.
    Docker,
    /// orchd.
    Orchd,
    /// The orchd of `--against`.
    Earlier(Optimised),
}

/// Starts a lab with a swarm of `size` hosts for each of `kinds`.
pub(super) fn start(kinds: &[Kind], size: u8) -> Result<(Lab, Vec<Swarm>)> {
    start_with_memory(kinds, size, None)
}

/// Like [`start`], with a limit in MiB for each host.
pub(super) fn start_with_memory(
    kinds: &[Kind],
    size: u8,
    memory: Option<u64>,
) -> Result<(Lab, Vec<Swarm>)> {
    let lab = Lab::up(Options {
        engines_only: true,
        memory,
        ..Options::daemons(size * u8::try_from(kinds.len())?)
    })?;
    let groups = kinds.iter().zip(lab.hosts().chunks(size.into()));
    let swarms = groups
        .map(|(kind, hosts)| Swarm::of(kind, hosts))
        .collect::<Result<_>>()?;
    Ok((lab, swarms))
}

/// A swarm of orchd or of Docker, on hosts of a lab.
pub(super) struct Swarm {
    /// The heading of its column.
    pub(super) name: String,
    hosts: Vec<Host>,
    pub(super) daemon: Daemon,
    /// Seconds that `docker swarm init` took.
    pub(super) init: f64,
}

impl Swarm {
    /// Makes a swarm of these hosts. The first three are managers, any others are workers.
    fn of(kind: &Kind, hosts: &[Host]) -> Result<Self> {
        let (name, daemon) = match kind {
            Kind::Docker => (DOCKER, Daemon::Engine),
            Kind::Orchd => (ORCHD, Daemon::Orchd),
            Kind::Earlier(build) => {
                lab::on_all(hosts, |host| build.install(host))?;
                (build.commit.as_str(), Daemon::Orchd)
            }
        };
        if daemon == Daemon::Orchd {
            lab::on_all(hosts, lab::start_cold)?;
        }
        // Neither the daemons' start nor the last join may slow what is measured next.
        let settle = || lab::on_all(hosts, |host| Process::of(host, daemon)?.settle());
        settle()?;
        let init = form(hosts, daemon)?;
        settle()?;
        Ok(Self {
            name: name.to_owned(),
            hosts: hosts.to_vec(),
            daemon,
            init,
        })
    }

    pub(super) fn leader(&self) -> Result<Host> {
        wait::until("a leader", LONG, || {
            let nodes = self.api(self.hosts[0]).want("/nodes")?;
            let mut nodes = nodes.as_array().into_iter().flatten();
            let leader = nodes.find(|node| node["ManagerStatus"]["Leader"] == true);
            let name = leader.and_then(|node| node["Description"]["Hostname"].as_str());
            lab::host::find(name.context("there is none")?)
        })
    }

    pub(super) fn follower_of(&self, leader: Host) -> Host {
        self.hosts[usize::from(self.hosts[0] == leader)]
    }

    pub(super) fn worker(&self) -> Host {
        self.hosts[self.hosts.len() - 1]
    }

    /// Returns the seconds from the leader's death until a follower accepts a write.
    pub(super) fn kill_leader(&self, leader: Host) -> Result<f64> {
        self.kill(leader)?;
        let api = self.api(self.follower_of(leader));
        let config = json!({ "Name": "elected", "Data": "eA==" }).to_string();
        let ((), seconds) = soon("a write", || {
            // An earlier attempt may have succeeded without a response, and taken the name.
            let (status, body) = api.post("/configs/create", &config)?;
            ensure!(matches!(status, 201 | 409), "{status} {body}");
            Ok(())
        })?;
        let (status, body) = api.request("DELETE", "/configs/elected", "")?;
        ensure!(status == 204, "{status} {body}");
        Ok(seconds)
    }

    /// The swarm's hosts. The first one has made the swarm, so it is the leader at the beginning.
    pub(super) fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// The API of the host's orchd, or of its dockerd in a Docker swarm.
    pub(super) fn api(&self, host: Host) -> Api {
        host.api(self.daemon)
    }

    /// Makes an overlay network.
    pub(super) fn make_network(&self, name: &str) -> Result<()> {
        let host = self.hosts().first().context("a lab has hosts")?;
        let network = json!({ "Name": name, "Driver": "overlay" });
        let made = self
            .api(*host)
            .post("/networks/create", &network.to_string());
        let (status, words) = made?;
        ensure!(status == 201, "{name}: {status} {words}");
        Ok(())
    }

    /// Kills the host's orchd, or its dockerd in a Docker swarm.
    pub(super) fn kill(&self, host: Host) -> Result<()> {
        host.kill(self.daemon)
    }

    /// Starts the host's killed orchd again, or its killed dockerd in a Docker swarm.
    pub(super) fn start(&self, host: Host) -> Result<()> {
        lab::start(host, self.daemon)
    }

    /// Removes a service.
    pub(super) fn remove(&self, host: Host, name: &str) -> Result<()> {
        let api = self.api(host);
        let (status, words) = api.request("DELETE", &format!("/services/{name}"), "")?;
        ensure!(status == 200, "{name}: {status} {words}");
        Ok(())
    }

    /// Creates a service without a network.
    pub(super) fn create(&self, host: Host, name: &str, replicas: u64) -> Result<()> {
        self.create_of(host, name, replicas, None, &SLEEP)
    }

    /// Creates a service whose containers run `command`. They use `network`, if it is given.
    pub(super) fn create_of(
        &self,
        host: Host,
        name: &str,
        replicas: u64,
        network: Option<&str>,
        command: &[&str],
    ) -> Result<()> {
        let networks: Vec<Value> = network
            .iter()
            .map(|name| json!({ "Target": name }))
            .collect();
        let container = json!({
            "Image": "busybox:1.35", "Command": command, "StopGracePeriod": 1_000_000_000,
        });
        let spec = json!({
            "Name": name, "TaskTemplate": { "ContainerSpec": container, "Networks": networks },
            "Mode": { "Replicated": { "Replicas": replicas } },
        });
        let made = host
            .api(self.daemon)
            .post("/services/create", &spec.to_string());
        let (status, words) = made?;
        ensure!(status == 201, "{name}: {status} {words}");
        Ok(())
    }

    /// Replaces all tasks of a service by new ones, one after the other, and waits until they run.
    /// A second call for the same service replaces nothing, because `ForceUpdate` is always 1.
    pub(super) fn update(&self, host: Host, name: &str, replicas: u64) -> Result<()> {
        let api = self.api(host);
        let service = api.want(&format!("/services/{name}"))?;
        let mut spec = service["Spec"].clone();
        spec["TaskTemplate"]["ForceUpdate"] = json!(1);
        let version = &service["Version"]["Index"];
        let path = format!("/services/{name}/update?version={version}");
        let (status, words) = api.post(&path, &spec.to_string())?;
        ensure!(status == 200, "{name}: {status} {words}");
        let path = format!("/tasks?filters=%7B%22service%22%3A%7B%22{name}%22%3Atrue%7D%7D");
        wait::until(name, LONG, || {
            let tasks = api.want(&path)?;
            let running = |task: &&Value| task["Status"]["State"] == "running";
            let mut tasks = tasks.as_array().into_iter().flatten().filter(running);
            let (all, new) = tasks.by_ref().fold((0, 0), |(all, new), task| {
                (all + 1, new + u64::from(task["Spec"]["ForceUpdate"] == 1))
            });
            ensure!((all, new) == (replicas, replicas), "{new} of {all} are new");
            Ok(())
        })
    }

    /// Waits until exactly `count` tasks of a service run, not counting tasks on the node `lost`.
    pub(super) fn running(
        &self,
        host: Host,
        service: &str,
        count: u64,
        lost: Option<&str>,
    ) -> Result<()> {
        let filter = format!("%7B%22service%22%3A%7B%22{service}%22%3Atrue%7D%7D");
        let path = format!("/tasks?filters={filter}");
        wait::until(service, LONG, || {
            let tasks = self.api(host).want(&path)?;
            let tasks = tasks.as_array().into_iter().flatten();
            let running = tasks.filter(|task| {
                task["Status"]["State"] == "running" && task["NodeID"].as_str() != lost
            });
            let running = running.count() as u64;
            ensure!(running == count, "{running} of {count} run");
            Ok(())
        })
    }

    /// Waits until no host has a container.
    pub(super) fn emptied(&self) -> Result<()> {
        wait::until("the containers to be gone", LONG, || {
            for host in self.hosts() {
                let left = host.api(Daemon::Engine).want("/containers/json?all=1")?;
                ensure!(left.as_array().is_some_and(Vec::is_empty), "some are left");
            }
            Ok(())
        })
    }

    /// The host's orchd, or its dockerd in a Docker swarm.
    pub(super) fn process(&self, host: Host) -> Result<Process> {
        Process::of(host, self.daemon)
    }

    /// Median time of a list request in milliseconds.
    pub(super) fn list(&self, host: Host, path: &str, requests: u32) -> Result<f64> {
        let mut times = Vec::new();
        for _ in 0..requests {
            let began = Instant::now();
            let list = self.api(host).text("GET", path, "")?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
            ensure!(list.contains(" 200 OK\r\n"), "{path}: {list}");
        }
        Ok(Summary::of(times).median)
    }
}

/// Repeats an attempt until it succeeds, with shorter pauses than `wait::until`. Returns its
/// result, and the seconds until then.
pub fn soon<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<(T, f64)> {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(result) => return Ok((result, began.elapsed().as_secs_f64())),
            Err(error) if began.elapsed() > LONG || interrupt::raised() => {
                return Err(error.context(format!("waited for {what}")));
            }
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    }
}

/// Makes a swarm: the first three hosts are managers, the others workers. Returns the seconds that
/// `docker swarm init` took.
fn form(hosts: &[Host], daemon: Daemon) -> Result<f64> {
    let docker = |host: Host, words: &str| lab::docker(host, daemon).words(words).ok();
    let [first, others @ ..] = hosts else {
        anyhow::bail!("a lab has hosts");
    };
    let began = Instant::now();
    docker(
        *first,
        &format!("swarm init --advertise-addr {}", first.address()),
    )?;
    let took = began.elapsed().as_secs_f64();
    for (number, host) in others.iter().enumerate() {
        let role = if number < 2 { "manager" } else { "worker" };
        let token = docker(*first, &format!("swarm join-token --quiet {role}"))?;
        let join = format!("swarm join --token {} {}", token.trim(), first.address());
        docker(*host, &join)?;
    }
    Ok(took)
}
