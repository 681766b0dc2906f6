//! Compares the load balancing of a virtual IP with HAProxy's, by what the clients get.
//!
//! The servers mostly sleep, so the three balancers are measured at the same time, each with
//! servers of its own. Every measurement has a new port, and so begins without ejections.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::host::daemon_path;
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, Lab, Options};
use orch_lab::story::cluster::Cluster;
use xtask_base::cmd::{Background, Cmd};
use xtask_base::{setup, workspace};

use crate::report::results::Results;
use crate::report::samples::{Aim, Samples, metric};
use crate::report::table::Limit;
use crate::run::Run;

/// The number of tasks, and of clients.
const TASKS: usize = 6;
const MILLISECONDS: u32 = 20;
const SECONDS: u32 = 3;
/// The time for a request with which `probe queue` fails it.
const FAILS_FAST: Option<u32> = Some(0);
/// A name, and the time that the first task needs for a request, if it listens.
type Case = (&'static str, Option<u32>);
const CASES: [Case; 4] = [
    ("equal tasks", Some(MILLISECONDS)),
    ("one task ten times slower", Some(10 * MILLISECONDS)),
    ("one task refuses connections", None),
    ("one task fails fast", FAILS_FAST),
];
/// The first ports of the virtual IP, of HAProxy's round robin, and of its leastconn.
const PORTS: [u32; 3] = [10_000, 15_000, 20_000];
const VIP: &str = "virtual IP";
const ROUND_ROBIN: &str = "round robin";
const LEASTCONN: &str = "leastconn";

struct Scene {
    vip: String,
    /// One container on each node.
    clients: Vec<Place>,
    servers: Vec<Place>,
}

pub fn run(run: &mut Run) -> Result<Results> {
    setup::bench()?;
    let lab = Lab::up(Options::swarm(3))?;
    let mut tables = [1, 3].map(|nodes| (nodes, Samples::of(VIP)));
    let scene = Scene::build(
        &lab,
        run.rounds * u32::try_from(tables.len() * CASES.len())?,
    )?;
    let mut offsets = 0..;
    for _ in run.each_round() {
        for (nodes, samples) in &mut tables {
            for (case, offset) in CASES.into_iter().zip(&mut offsets) {
                scene.measure(case, *nodes, offset, samples)?;
            }
        }
    }
    run.end(lab)?;
    let [(_, one), (_, three)] = tables;
    let [equal, slow, refusing, _] =
        CASES.map(|(case, _)| one.ratio(metric(&format!("{case}: requests"), "per s"), LEASTCONN));
    let headline = format!(
        "a virtual IP serves {equal:.2} times as many requests as HAProxy's leastconn with equal \
         tasks, {slow:.2} times with a slow one, and {refusing:.2} times with one that refuses \
         connections"
    );
    Ok(
        Results::new("Load balancing, compared with HAProxy", headline)
            .table("## Clients on one node", one.table())
            .table("## Clients on three nodes", three.table()),
    )
}

impl Scene {
    /// Starts the services, and beside each client a HAProxy with this many `ports` per algorithm.
    fn build(lab: &Lab, ports: u32) -> Result<Self> {
        let (cluster, manager) = (Cluster::new(lab.hosts()), lab.hosts()[0]);
        lab::orchctl(manager)
            .words("network create --driver overlay bench")
            .ok()?;
        let create = |name: &str, mode: &str| -> Result<Vec<Place>> {
            lab::orchctl(manager)
                .words("service create --network bench --name")
                .args([name, mode])
                .words("busybox:1.35 sleep 1000000")
                .ok()?;
            let tasks = cluster.running(name)?.into_iter();
            tasks
                .map(|task| Place::container(cluster.host_of(&task)?, &task.container))
                .collect()
        };
        let servers = create("servers", &format!("--replicas={TASKS}"))?;
        let clients = create("clients", "--mode=global")?;
        let mut config = "global\n maxconn 100\ndefaults\n mode tcp\n timeout connect 5s\n \
                          timeout client 1m\n timeout server 1m\n"
            .to_owned();
        let algorithms = [
            "roundrobin\n retries 0",
            "leastconn\n retries 3\n option redispatch 1",
        ];
        for (first, algorithm) in PORTS[1..].iter().zip(algorithms) {
            let last = first + ports;
            writeln!(
                config,
                "listen p{first}\n bind 127.0.0.1:{first}-{last}\n balance {algorithm}"
            )?;
            for address in cluster.addresses("servers", "bench")? {
                writeln!(config, " server {address} {address}")?;
            }
        }
        let file = Path::new(lab::RUN).join("balance.cfg");
        fs::write(&file, config)?;
        for client in &clients {
            client
                .cmd("haproxy")?
                .env("PATH", daemon_path())
                .args(["-D", "-f"])
                .arg(&file)
                .ok()?;
        }
        Ok(Self {
            vip: cluster.vip("servers", "bench")?,
            clients,
            servers,
        })
    }

    fn measure(
        &self,
        (case, first_time): Case,
        nodes: usize,
        offset: u32,
        samples: &mut Samples,
    ) -> Result<()> {
        let names = ["requests", "p99 latency", "failures"].map(|name| format!("{case}: {name}"));
        let (has_aims, fails_fast) = (nodes == 1, first_time == FAILS_FAST);
        let rate_aim = Aim::Ratio(LEASTCONN, Limit::AtLeast(0.9));
        let failure_aim = match fails_fast {
            true => Aim::Ratio(ROUND_ROBIN, Limit::AtMost(1.5)),
            false => Aim::Value(Limit::Below(1.0)),
        };
        let metrics = [
            metric(&names[0], "per s").aim_if(has_aims && !fails_fast, rate_aim),
            metric(&names[1], "ms"),
            metric(&names[2], "%").aim_if(has_aims, failure_aim),
        ];
        let targets = [&self.vip, "127.0.0.1", "127.0.0.1"].into_iter().zip(PORTS);
        let probes = targets.map(|(address, port)| {
            self.start(first_time, nodes, &format!("{address}:{}", port + offset))
        });
        let probes = probes.collect::<Result<Vec<_>>>()?;
        for (probe, side) in probes.into_iter().zip([VIP, ROUND_ROBIN, LEASTCONN]) {
            let line = probe.finish()?.pop().context("probe has failed")?;
            let numbers: Vec<f64> = line.split(' ').flat_map(str::parse).collect();
            ensure!(numbers.len() == metrics.len(), "probe printed {line:?}");
            for (metric, number) in metrics.into_iter().zip(numbers) {
                samples.add(metric, side, number);
            }
        }
        Ok(())
    }

    fn start(&self, first_time: Option<u32>, nodes: usize, target: &str) -> Result<Background> {
        let mut probe =
            Cmd::new(workspace::binary("probe")).args(["queue", &SECONDS.to_string(), target]);
        for (number, server) in self.servers.iter().enumerate() {
            probe = probe
                .arg("--client")
                .arg(self.clients[number % nodes].network()?);
            let time = if number == 0 {
                first_time
            } else {
                Some(MILLISECONDS)
            };
            if let Some(time) = time {
                probe = probe.arg(format!("--server={time},{}", server.network()?.display()));
            }
        }
        probe.background()
    }
}
