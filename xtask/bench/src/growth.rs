//! Measures how the cost of a change grows with the size of a cluster. Docker Swarm and orchd are
//! measured one after the other, each with three managers and a worker.

mod bulk;
mod client;
mod goals;
mod report;
mod services;
mod turns;
mod waiting;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::Host;
use serde::Serialize;
use serde_json::json;

use super::machine::Machine;
use super::results::{self, Results};
use super::swarm::{Kind, Swarm};
use super::{curves, in_process};

/// The largest number of services, and of tasks that wait.
pub const LARGEST: u32 = 10_000;
/// The hosts of a swarm: three managers and a worker.
const HOSTS: u8 = 4;

/// A quantity that is measured, with its name and unit in the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct Metric {
    name: &'static str,
    unit: &'static str,
}

const fn metric(name: &'static str, unit: &'static str) -> Metric {
    Metric { name, unit }
}

impl Metric {
    /// The ratio of two figures of this metric.
    const fn as_ratio(self) -> Self {
        metric(self.name, "times")
    }
}

/// The figures that were measured with one number of services or of waiting tasks.
#[derive(Debug, Clone, Default, Serialize)]
struct Point {
    /// The number of services or of waiting tasks; 1 for the figures of logs and configs.
    size: u32,
    figures: Vec<(Metric, f64)>,
}

impl Point {
    fn at(size: u32) -> Self {
        println!("bench: size {size}");
        let figures = Vec::new();
        Self { size, figures }
    }

    /// Adds a figure, and prints it.
    fn add(&mut self, metric: Metric, figure: f64) {
        println!("  {}: {figure:.2} {}", metric.name, metric.unit);
        self.figures.push((metric, figure));
    }

    fn get(&self, metric: Metric) -> Option<f64> {
        let mut figures = self.figures.iter();
        figures.find_map(|(known, figure)| (*known == metric).then_some(*figure))
    }
}

/// The figures of Docker Swarm or of orchd.
#[derive(Debug, Clone, Default, Serialize)]
struct Measured {
    /// One point for each number of services in the cluster.
    services: Vec<Point>,
    /// How many times as long changes take in the largest cluster as in a small one, with one point
    /// for each size of the small one. Empty for Docker Swarm.
    growth: Vec<Point>,
    /// One point for each number of tasks that wait for a node.
    waiting: Vec<Point>,
    /// The figures with large configs and long logs.
    bulk: Point,
}

/// Measures Docker Swarm and orchd with up to `largest` services or waiting tasks. With `only`,
/// measures one of them: `docker` or `orchd`.
pub fn run(largest: u32, only: Option<&str>) -> Result<Results> {
    let is_known = matches!(only, None | Some("docker" | "orchd"));
    ensure!(
        is_known,
        "--only must be \"docker\" or \"orchd\" for growth"
    );
    let machine = Machine::look(&["dockerd"])?;
    let measure = |kind, name| match only {
        Some(only) if only != name => Ok(Measured::default()),
        _ => measure(kind, largest).context(name),
    };
    let docker = measure(Kind::Docker, "docker")?;
    let orchd = measure(Kind::Orchd, "orchd")?;
    println!("bench: building, then running tasks on simulated hosts");
    let simulated = in_process::output("growth")?;
    let json = results::json(&json!({ "docker": docker, "orchd": orchd }))?;
    Ok(Results {
        subject: "growth",
        machine: machine.short(),
        headline: report::headline(&docker, &orchd),
        page: report::markdown(&machine, (&docker, &orchd), &simulated)?,
        others: vec![
            ("json", json),
            ("svg", curves::svg(&report::curves(&docker, &orchd))),
        ],
    })
}

fn measure(kind: Kind, largest: u32) -> Result<Measured> {
    // For orchd, the lab also has the hosts of a second, small swarm. They stay idle while the
    // large swarm grows; then the two swarms are compared.
    let swarms = if kind == Kind::Orchd { 2 } else { 1 };
    let (services, growth) = in_new_swarm(kind, swarms * HOSTS, |large, spare| {
        let services = services::measure(large, largest)?;
        let growth = match spare {
            [] => Vec::new(),
            hosts => services::compare(large, &Swarm::of(kind, hosts)?)?,
        };
        Ok((services, growth))
    })?;
    Ok(Measured {
        services,
        growth,
        waiting: in_new_swarm(kind, HOSTS, |swarm, _| waiting::measure(swarm, largest))?,
        bulk: in_new_swarm(kind, HOSTS, |swarm, _| bulk::measure(swarm, kind))?,
    })
}

/// Runs `measure` in a new lab of this number of hosts, so that memory from earlier measurements
/// does not count. `measure` gets a swarm of the first [`HOSTS`], and the remaining hosts.
fn in_new_swarm<T>(
    kind: Kind,
    hosts: u8,
    measure: impl FnOnce(&Swarm, &[Host]) -> Result<T>,
) -> Result<T> {
    let lab = kind.lab(hosts)?;
    let (members, spare) = lab.hosts().split_at(HOSTS.into());
    let measured = Swarm::of(kind, members).and_then(|swarm| measure(&swarm, spare));
    lab.down()?;
    measured
}
