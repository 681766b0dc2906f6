//! Hosts with real memory limits, and services that have neither reservations nor limits.

use anyhow::{Context, Result, ensure};
use orch_lab::isolation::REPORT;
use orch_lab::lab::memory::holder;
use orch_lab::lab::wiring::links;
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::Stage;
use serde_json::Value;
use xtask_base::wait::{self, secs};

use crate::support::faults::Fault;
use crate::support::harness::{in_lab, in_lab_with};
use crate::usage::entry;

/// MiB of each host.
const NODE: u64 = 2048;
/// MiB of the services, in the order of their deployment: 55 % of four nodes, and none above a
/// quarter of one. Every fourth is large, as in stacks of one database and three small services.
const SIZES: [u64; 24] = [
    512, 24, 96, 160, 496, 48, 16, 208, 512, 32, 128, 64, 480, 16, 240, 40, 512, 72, 24, 112, 504,
    32, 56, 122,
];

/// Four hosts under orchd, or under the engines' own Swarm.
struct Cluster<'a> {
    stage: &'a Stage,
    daemon: Daemon,
    manager: Host,
}

#[test]
fn full_cluster_survives_a_lost_node_and_an_update_without_an_oom_kill() -> Result<()> {
    ensure!(SIZES.iter().sum::<u64>() == (4 * NODE * 55).div_ceil(100));
    let kills = fill_lose_and_update(Daemon::Orchd)?;
    ensure!(kills == 0, "the kernel has killed {kills} processes");
    Ok(())
}

#[test]
fn docker_swarm_goes_through_the_same_steps_for_comparison() -> Result<()> {
    fill_lose_and_update(Daemon::Engine).map(drop)
}

/// Returns the number of OOM kills.
fn fill_lose_and_update(daemon: Daemon) -> Result<u64> {
    let options = Options {
        memory: Some(NODE),
        engines_only: daemon == Daemon::Engine,
        ..Options::daemons(4)
    };
    let before = oom_kills()?;
    in_lab_with(options, &[Fault::CutLink], |stage| {
        let cluster = Cluster::form(stage, daemon)?;
        let report = |step: &str, lost: Option<Host>| {
            let settled = cluster.settle(lost);
            let (placed, kills) = (cluster.placed()?, oom_kills()? - before);
            println!(
                "{REPORT}{}, {step}: {placed:?} MiB of tasks, {kills} OOM kills",
                daemon.name()
            );
            // Tasks that are killed again and again never settle.
            if kills > 0 { Ok(()) } else { settled }
        };
        cluster.deploy()?;
        report("deployed", None)?;
        let lost = stage.host(4)?;
        links::cut(&lost.name())?;
        report("without n4", Some(lost))?;
        links::heal(&lost.name())?;
        wait::until("n4 to return", secs(120), || {
            let states = cluster.docker("node ls --format {{.Status}}")?;
            let left = lab::docker(lost, Daemon::Engine).words("ps -q").ok()?;
            ensure!(
                states.matches("Ready").count() == 4 && left.is_empty(),
                "{states}{left}"
            );
            Ok(())
        })?;
        for number in 0..SIZES.len() {
            cluster.docker(&format!(
                "service update -d --force --no-resolve-image s{number}"
            ))?;
        }
        report("updated", None)
    })?;
    Ok(oom_kills()? - before)
}

/// The kernel's own count. Heavy scenarios run alone.
pub(super) fn oom_kills() -> Result<u64> {
    let counters = std::fs::read_to_string("/proc/vmstat")?;
    let count = counters
        .lines()
        .find_map(|line| line.strip_prefix("oom_kill "));
    Ok(count
        .context("the kernel does not count OOM kills")?
        .parse()?)
}

impl<'a> Cluster<'a> {
    fn form(stage: &'a Stage, daemon: Daemon) -> Result<Self> {
        let manager = stage.host(1)?;
        let (cluster, address) = (
            Self {
                stage,
                daemon,
                manager,
            },
            manager.address(),
        );
        cluster.docker(&format!("swarm init --advertise-addr {address}"))?;
        let token = cluster.docker("swarm join-token --quiet worker")?;
        for worker in &stage.cluster.hosts()[1..] {
            let join = lab::docker(*worker, daemon).words("swarm join --token");
            join.args([token.trim(), &address]).ok()?;
        }
        Ok(cluster)
    }

    fn docker(&self, words: &str) -> Result<String> {
        lab::docker(self.manager, self.daemon).words(words).ok()
    }

    /// Creates a service whose task holds `size` MiB.
    fn create(&self, name: &str, size: u64, options: &str) -> Result<()> {
        let create = format!("service create -d --init --no-resolve-image --name {name} {options}");
        let create = lab::docker(self.manager, self.daemon).words(&create);
        let script = holder(size);
        create
            .args(["busybox:1.35", "sh", "-c", &script])
            .ok()
            .map(drop)
    }

    fn deploy(&self) -> Result<()> {
        for (number, size) in SIZES.into_iter().enumerate() {
            self.create(&format!("s{number}"), size, "")?;
            wait::until("the task", secs(60), || {
                ensure!(self.running()?.len() > number, "it does not run");
                Ok(())
            })?;
        }
        for number in (0..SIZES.len()).filter(|_| self.daemon == Daemon::Orchd) {
            wait::until("a peak", secs(90), || {
                let service = entry(self.manager, "Services", &format!("s{number}"))?;
                service["PeakMemory"].as_u64().context("there is none")
            })?;
        }
        Ok(())
    }

    /// The host and the size of each task that runs, and should.
    fn running(&self) -> Result<Vec<(String, u64)>> {
        let api = self.manager.api(self.daemon);
        let list = |path| Ok::<Vec<Value>, anyhow::Error>(serde_json::from_value(api.want(path)?)?);
        let (nodes, mut tasks) = (list("/nodes")?, list("/tasks")?);
        tasks.retain(|task| {
            task["Status"]["State"] == "running" && task["DesiredState"] == "running"
        });
        let placed = tasks.iter().map(|task| {
            let node = nodes.iter().find(|node| node["ID"] == task["NodeID"])?;
            let script = task["Spec"]["ContainerSpec"]["Args"][2].as_str()?;
            let size = script
                .split_once("bs=")?
                .1
                .split_once('M')?
                .0
                .parse()
                .ok()?;
            Some((node["Description"]["Hostname"].as_str()?.to_owned(), size))
        });
        placed
            .collect::<Option<_>>()
            .context("a task has no node or no size")
    }

    /// MiB of tasks on each host.
    fn placed(&self) -> Result<Vec<u64>> {
        let running = self.running()?;
        let on = |host: &Host| {
            running
                .iter()
                .filter(|of| of.0 == host.name())
                .map(|of| of.1)
                .sum()
        };
        Ok(self.stage.cluster.hosts().iter().map(on).collect())
    }

    /// Waits until every service has a task outside of the `lost` host, which holds its memory.
    fn settle(&self, lost: Option<Host>) -> Result<()> {
        let hosts = self
            .stage
            .cluster
            .hosts()
            .iter()
            .filter(|host| Some(**host) != lost);
        wait::until("all tasks to hold their memory", secs(90), || {
            let services = self.manager.api(self.daemon).want("/services")?;
            let mut services = services.as_array().into_iter().flatten();
            ensure!(
                services.all(|of| of["UpdateStatus"]["State"] != "updating"),
                "updating"
            );
            let mut held = Vec::new();
            for host in hosts.clone() {
                // Fails if there is no such process.
                let sizes = host.cmd("ps")?.words("-C dd -o rss=").output()?.stdout;
                held.extend(sizes.split_whitespace().flat_map(str::parse::<u64>));
            }
            let (count, sum) = (held.len(), held.iter().sum::<u64>() / 1024);
            ensure!(
                count == SIZES.len() && sum >= SIZES.iter().sum(),
                "{count} hold {sum} MiB"
            );
            Ok(())
        })
    }
}

#[test]
fn task_with_the_label_leaves_a_node_under_lasting_pressure() -> Result<()> {
    let options = Options {
        memory: Some(NODE),
        ..Options::daemons(2)
    };
    in_lab(options, |stage| {
        let cluster = Cluster::form(stage, Daemon::Orchd)?;
        cluster.docker("node update --availability pause n1")?;
        cluster.create("movable", 500, "--label orch.rebalance=true")?;
        let used = wait::until("its figures", secs(60), || {
            let [task, node] = [("Tasks", "movable.1"), ("Nodes", "n2")]
                .map(|(list, name)| entry(cluster.manager, list, name));
            ensure!(
                task?["Memory"].as_u64() >= Some(500 << 20),
                "it is still growing"
            );
            Ok(node?["Memory"].as_u64().context("n2 is not measured")? >> 20)
        })?;
        cluster.create("fixed", NODE * 93 / 100 - used, "")?;
        stage.running("fixed", 1)?;
        cluster.docker("node update --availability active n1")?;
        wait::until("the move", secs(200), || {
            let placed = cluster.placed()?;
            ensure!(placed == [500, NODE * 93 / 100 - used], "{placed:?}");
            Ok(())
        })
    })
}
