//! Compares the load balancing of a virtual IP with HAProxy's, by what the clients get.
//!
//! The servers mostly sleep, so the three balancers are measured at the same time, each with
//! servers of its own. Every measurement has a new port, and so begins without ejections.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use orch_lab::lab::host::daemon_path;
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, Lab, Options};
use orch_lab::story::cluster::Cluster;
use xtask_base::cmd::{Background, Cmd};
use xtask_base::workspace;

use super::machine::Machine;
use super::results::Results;
use super::statistics::Summary;

/// The number of tasks, and of clients.
const TASKS: usize = 6;
const MILLISECONDS: u32 = 20;
const SECONDS: u32 = 3;
/// The time for a request with which `probe queue` fails it.
const FAILS_FAST: Option<u32> = Some(0);
/// The name of each case, and the time that the first task needs for a request, if it listens.
const CASES: [(&str, Option<u32>); 4] = [
    ("equal tasks", Some(MILLISECONDS)),
    ("one task ten times slower", Some(10 * MILLISECONDS)),
    ("one task refuses connections", None),
    ("one task fails every request at once", FAILS_FAST),
];
/// The first ports of the virtual IP, of HAProxy's round robin, and of its leastconn.
const PORTS: [u32; 3] = [10_000, 15_000, 20_000];
/// With clients on one node: the least ratio to leastconn, and the limit for failures in percent.
const AIMS: (f64, f64) = (0.9, 1.0);
/// With a task that fails fast: the most failures, as a multiple of round robin's.
const FAILURE_RATIO: f64 = 1.5;

#[derive(Clone, Copy)]
struct Sample {
    rate: f64,
    p99: f64,
    failed: f64,
}

struct Row {
    nodes: usize,
    case: (&'static str, Option<u32>),
    /// The samples of each balancer, in the order of [`PORTS`].
    samples: [Vec<Sample>; 3],
}

struct Scene {
    vip: String,
    /// One container on each node.
    clients: Vec<Place>,
    servers: Vec<Place>,
}

/// Measures every case `rounds` times.
pub fn run(rounds: u32) -> Result<Results> {
    let machine = Machine::look(&["dockerd"])?;
    let cases = [1, 3]
        .into_iter()
        .flat_map(|nodes| CASES.map(|case| (nodes, case)));
    let mut rows: Vec<_> = cases
        .map(|(nodes, case)| Row {
            nodes,
            case,
            samples: Default::default(),
        })
        .collect();
    let lab = Lab::up(Options::swarm(3))?;
    let scene = Scene::build(&lab, rounds * u32::try_from(rows.len())?)?;
    let mut offsets = 0..;
    for round in 1..=rounds {
        println!("bench: round {round} of {rounds}");
        for (row, offset) in rows.iter_mut().zip(&mut offsets) {
            scene.measure(row, offset)?;
        }
    }
    lab.down()?;
    let [equal, slow, refusing] = [0, 1, 2].map(|row| rows[row].ratio());
    Ok(Results {
        subject: "balance",
        machine: machine.short(),
        headline: Ok(format!(
            "a virtual IP serves {equal:.2} times as many requests as HAProxy's leastconn with \
             equal tasks, {slow:.2} times with a slow one, and {refusing:.2} times with one that \
             refuses connections"
        )),
        page: markdown(&machine, &rows)?,
        others: Vec::new(),
    })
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

    fn measure(&self, row: &mut Row, offset: u32) -> Result<()> {
        let targets = [&self.vip, "127.0.0.1", "127.0.0.1"].into_iter().zip(PORTS);
        let probes =
            targets.map(|(address, port)| self.start(row, &format!("{address}:{}", port + offset)));
        let probes = probes.collect::<Result<Vec<_>>>()?;
        for (probe, samples) in probes.into_iter().zip(&mut row.samples) {
            let line = probe.finish()?.pop().context("probe has failed")?;
            let numbers: Vec<f64> = line.split(' ').flat_map(str::parse).collect();
            let [rate, p99, failed] = numbers[..] else {
                bail!("probe printed {line:?}");
            };
            samples.push(Sample { rate, p99, failed });
        }
        Ok(())
    }

    fn start(&self, row: &Row, target: &str) -> Result<Background> {
        let mut probe =
            Cmd::new(workspace::binary("probe")).args(["queue", &SECONDS.to_string(), target]);
        for (number, server) in self.servers.iter().enumerate() {
            probe = probe
                .arg("--client")
                .arg(self.clients[number % row.nodes].network()?);
            let time = if number == 0 {
                row.case.1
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

impl Row {
    fn medians(&self) -> [Sample; 3] {
        self.samples.each_ref().map(|samples| {
            let median = |of: fn(&Sample) -> f64| {
                Summary::of(samples.iter().map(of)).map_or(f64::NAN, |all| all.median)
            };
            Sample {
                rate: median(|sample| sample.rate),
                p99: median(|sample| sample.p99),
                failed: median(|sample| sample.failed),
            }
        })
    }

    fn ratio(&self) -> f64 {
        let [vip, _, leastconn] = self.medians();
        vip.rate / leastconn.rate
    }

    fn meets_aim(&self) -> bool {
        let [vip, round_robin, _] = self.medians();
        match self.case.1 {
            FAILS_FAST => vip.failed <= FAILURE_RATIO * round_robin.failed,
            _ => self.ratio() >= AIMS.0 && vip.failed < AIMS.1,
        }
    }
}

fn markdown(machine: &Machine, rows: &[Row]) -> Result<String> {
    let (least, failures) = AIMS;
    let mut text = format!(
        "# Load balancing\n\n{}\n\
         {TASKS} tasks each serve one request at a time, in {MILLISECONDS} ms. {TASKS} clients \
         open a connection for each request.\nEach node with clients has its own HAProxy. The \
         table shows requests per second (p99), as medians of runs of {SECONDS} s.\nThe aim with \
         clients on one node is at least {least} of leastconn, and under {failures} % failures.\n\
         If a task fails every request, it is at most {FAILURE_RATIO} times round robin's \
         failures.\n\n\
         | nodes with clients | case | virtual IP | HAProxy round robin | HAProxy leastconn, with \
         retries | ratio to leastconn | aim |\n|---|---|---|---|---|---|---|\n",
        machine.markdown()
    );
    for row in rows {
        write!(text, "| {} | {}", row.nodes, row.case.0)?;
        for Sample { rate, p99, failed } in row.medians() {
            write!(text, " | {rate:.0} ({p99:.0} ms)")?;
            if failed > 0.0 {
                write!(text, ", {failed:.1} % fail")?;
            }
        }
        let verdict = match row.nodes {
            1 if row.meets_aim() => "met",
            1 => "**missed**",
            _ => "",
        };
        writeln!(text, " | {:.2} | {verdict} |", row.ratio())?;
    }
    Ok(text)
}
