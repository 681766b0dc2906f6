//! A swarm of orchd or of Docker, for benchmarks of managers.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::time::ClockId;
use nix::unistd::Pid;
use orch_lab::lab::http::Api;
use orch_lab::lab::{self, Daemon, Host, Lab, Options};
use serde_json::{Value, json};
use xtask_base::wait;

use super::statistics::Summary;

/// Pause between the start of the daemons and `docker swarm init`, whose time is measured. Users,
/// too, install the daemons some time before they make a swarm.
const STARTING: Duration = Duration::from_secs(5);
/// Command of the containers.
pub const SLEEP: [&str; 2] = ["sleep", "1000000"];
/// Time limit of each wait for the swarm, such as for tasks to run. Waits are normally far shorter.
pub const LONG: Duration = Duration::from_secs(300);

/// The orchestrator that runs a swarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Docker Swarm, which is part of the engines.
    Docker,
    /// orchd.
    Orchd,
}

impl Kind {
    /// Starts a lab with this number of hosts, which are in no swarm yet.
    pub(super) fn lab(self, hosts: u8) -> Result<Lab> {
        let lab = Lab::up(Options {
            engines_only: self == Self::Docker,
            ..Options::daemons(hosts)
        })?;
        thread::sleep(STARTING);
        Ok(lab)
    }
}

/// A swarm of orchd or of Docker, on hosts of a lab.
pub(super) struct Swarm<'lab> {
    hosts: &'lab [Host],
    daemon: Daemon,
    /// Seconds that `docker swarm init` took.
    pub(super) init: f64,
}

impl<'lab> Swarm<'lab> {
    /// Makes a swarm of these hosts. The first three are managers, any others are workers.
    pub(super) fn of(kind: Kind, hosts: &'lab [Host]) -> Result<Self> {
        let daemon = match kind {
            Kind::Orchd => Daemon::Orchd,
            Kind::Docker => Daemon::Engine,
        };
        let init = form(hosts, daemon)?;
        Ok(Self {
            hosts,
            daemon,
            init,
        })
    }

    /// The swarm's hosts. The first one has made the swarm, so it is the leader at the beginning.
    pub(super) fn hosts(&self) -> &[Host] {
        self.hosts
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

    fn proc(&self, host: Host, file: &str) -> Result<String> {
        let pid = host.pid(self.daemon).context("the leader runs")?;
        Ok(fs::read_to_string(
            host.path(&format!("/proc/{pid}/{file}"))?,
        )?)
    }

    /// Seconds of processor time that the host's orchd has used, or its dockerd in a Docker swarm.
    pub(super) fn used(&self, host: Host) -> Result<f64> {
        let pid = host.pid(self.daemon).context("the daemon runs")?;
        let clock = ClockId::pid_cpu_clock_id(outer_pid(host, pid)?)?;
        Ok(Duration::from(clock.now()?).as_secs_f64())
    }

    /// Resident memory (RSS) of the host's orchd, or of its dockerd in a Docker swarm, in MB.
    pub(super) fn memory(&self, host: Host) -> Result<f64> {
        let status = self.proc(host, "status")?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        Ok(kib.context("proc(5)")? * 1024.0 / 1e6)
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
        Ok(Summary::of(times).context("there are lists")?.median)
    }
}

/// This machine's number for the process that has the number `inner` on a host.
fn outer_pid(host: Host, inner: u32) -> Result<Pid> {
    let namespace = |pid: i32| fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
    let of_host = namespace(host.first_process()?.try_into()?);
    let is_it = |pid: &i32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        // The line has the process's number in each namespace, the innermost one last.
        let numbers = status.lines().find(|line| line.starts_with("NSpid:"));
        numbers.is_some_and(|numbers| numbers.ends_with(&format!("\t{inner}")))
    };
    let pids = fs::read_dir("/proc")?.flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let found = pids.filter(|pid| namespace(*pid) == of_host).find(is_it);
    found.map(Pid::from_raw).context("the daemon has ended")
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
