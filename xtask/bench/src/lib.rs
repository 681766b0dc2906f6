//! `cargo xtask bench`: runs benchmarks and writes their results to docs/benchmarks.
//!
//! A bad result does not make a run fail, because a shared machine is too noisy for that. The
//! reports mark each aim that is missed.

#![allow(clippy::print_stdout, reason = "a task runner talks to its user")]

mod balance;
mod cluster;
mod compose;
mod curves;
mod failover;
mod fixed_tunnel;
mod growth;
mod http;
mod in_process;
mod kernel;
mod machine;
mod many;
mod measure;
mod monitoring;
mod paths;
mod plain;
mod plot;
mod policy;
mod programs;
mod report;
mod results;
mod scene;
mod shares;
mod sleep;
mod starting;
mod statistics;
mod swarm;
mod volumes;
mod wireguard;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use anyhow::Result;
use clap::ValueEnum;
use xtask_base::ebpf;
use xtask_base::setup;
use xtask_base::workspace;

use machine::Machine;
use measure::{Round, compare};
use paths::{Implementation, PAIRS, Pair, Route};
use report::{NotMeasured, PairResult, Report};
use results::Results;
use scene::Scene;

/// Smallest number of rounds for which results are saved. With fewer rounds, they are only printed.
const LEAST_PAIRS: u32 = 5;

/// The benchmarks that `cargo xtask bench` can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Subject {
    /// Routes of the data path, compared with plain networks and with Docker's
    Datapath,
    /// Load balancing of a virtual IP, compared with HAProxy
    Balance,
    /// Nanoseconds per packet of the BPF programs
    Programs,
    /// Managers, compared with Docker Swarm's
    Cluster,
    /// Time until containers run and until they are removed, compared with Docker Swarm and plain
    /// containers
    Starting,
    /// Cost of one manager's updates to ten thousand hosts
    Dispatch,
    /// Number of tasks per second that the scheduler assigns to hosts
    Scheduler,
    /// Response times of a container while another one sends very many requests
    Shares,
    /// Cost of a change in a cluster with ten to ten thousand services, compared with Docker Swarm
    Growth,
    /// Cost of metrics and of the page for a manager
    Monitoring,
    /// Compose projects and image transfers, compared with Docker on one host
    Compose,
    /// The move of a volume, compared with rsync by hand
    Volumes,
    /// The failover of a floating IP, compared with keepalived
    Failover,
    /// Delay and cost of a change to network policy or bans
    Policy,
    /// Delay of a new host name, and requests per second compared with plain Traefik
    Http,
    /// Delay and reliability of waking a stack, and the cost of sleeping ones
    Sleep,
}

/// Options of `cargo xtask bench`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// What to measure
    #[arg(value_enum, default_value_t = Subject::Datapath)]
    pub subject: Subject,
    /// Number of rounds; results of fewer than 5 are printed but not saved
    #[arg(long, default_value_t = LEAST_PAIRS, value_parser = clap::value_parser!(u32).range(1..))]
    pub pairs: u32,
    /// Seconds to measure each kind of traffic
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=60))]
    pub seconds: u32,
    /// Measure only comparisons with a route or a metric whose name contains this text; for
    /// `growth`, only `docker` or `orchd`. Results are not saved
    #[arg(long)]
    pub only: Option<String>,
    /// Largest number of services for `growth`; results of fewer than 10,000 are not saved
    #[arg(long, default_value_t = growth::LARGEST)]
    pub services: u32,
}

impl Options {
    /// Whether the results are saved. Those of a quick try are only printed.
    fn saves(&self) -> bool {
        self.pairs >= LEAST_PAIRS && self.only.is_none() && self.services >= growth::LARGEST
    }
}

/// Runs a benchmark and prints its results. Also saves them, unless an option asks for a shorter
/// run than the default: fewer rounds, fewer services, or `--only`.
pub fn run(options: &Options) -> Result<()> {
    if options.saves() {
        machine::require_commit()?;
    }
    let results = match options.subject {
        Subject::Datapath => datapath(options),
        Subject::Balance => {
            setup::bench()?;
            prepare(workspace::build)?;
            balance::run(options.pairs)
        }
        Subject::Programs => programs::run(),
        Subject::Cluster => {
            prepare(workspace::build_released)?;
            cluster::run(options.pairs)
        }
        Subject::Starting => {
            prepare(workspace::build_released)?;
            starting::run(options.pairs)
        }
        Subject::Dispatch => in_process::dispatch(),
        Subject::Scheduler => in_process::scheduler(),
        Subject::Shares => {
            prepare(workspace::build)?;
            shares::run(options.pairs)
        }
        Subject::Growth => {
            prepare(workspace::build_released)?;
            growth::run(options.services, options.only.as_deref())
        }
        Subject::Monitoring => {
            prepare(workspace::build_released)?;
            monitoring::run(options.pairs)
        }
        Subject::Compose => {
            prepare(workspace::build_released)?;
            compose::run(options.pairs)
        }
        Subject::Failover => {
            prepare(workspace::build)?;
            failover::run(options.pairs)
        }
        Subject::Sleep => {
            prepare(workspace::build)?;
            sleep::run(options.pairs)
        }
        Subject::Policy => {
            prepare(workspace::build_released)?;
            policy::run(options.pairs)
        }
        Subject::Http => {
            prepare(workspace::build_released)?;
            http::run(options.pairs)
        }
        Subject::Volumes => {
            prepare(workspace::build_released)?;
            volumes::run(options.pairs)
        }
    }?;
    println!("\n{}", results.page);
    if options.saves() {
        return results.save();
    }
    println!("bench: results not saved: `--only`, `--services`, or under {LEAST_PAIRS} rounds");
    Ok(())
}

/// Installs the programs that a lab needs, and builds those of this project that run in it.
fn prepare(build: fn() -> Result<()>) -> Result<()> {
    setup::run()?;
    println!("bench: building");
    ebpf::object()?;
    build()
}

fn datapath(options: &Options) -> Result<Results> {
    setup::bench()?;
    prepare(workspace::build)?;
    let implementation = kernel::wireguard()?;
    let wanted = || PAIRS.iter().filter(|pair| is_wanted(pair, options));
    let routes = wanted().flat_map(|pair| [pair.baseline, pair.measured]);
    let routes: Vec<Route> = routes.collect();
    if implementation == Implementation::Userspace && routes.iter().any(Route::is_encrypted) {
        wireguard::build_program()?;
    }
    let machine = Machine::look(&["dockerd"])?;
    println!("bench: starting the hosts and the plain networks to compare with");
    let scene = Scene::build(&routes, implementation)?;
    let (mut pairs, mut not_measured) = (Vec::new(), Vec::new());
    for pair in wanted() {
        match scene.lack(pair.measured).or(scene.lack(pair.baseline)) {
            Some(reason) => not_measured.push(NotMeasured::new(pair, reason)),
            None => pairs.push(pair),
        }
    }
    let results = play(&scene, pairs, options)?;
    scene.end()?;
    let report = Report {
        machine,
        seconds: options.seconds,
        results,
        not_measured,
    };
    Ok(Results {
        subject: "datapath",
        machine: report.machine.short(),
        headline: report.headline(),
        page: report.markdown(),
        others: vec![("json", results::json(&report)?), ("svg", report.plot())],
    })
}

/// Measures each pair of routes once in each round, so that gradual changes of the machine's speed
/// affect all pairs alike.
fn play(scene: &Scene, pairs: Vec<&Pair>, options: &Options) -> Result<Vec<PairResult>> {
    let mut probes = BTreeMap::new();
    for route in pairs.iter().flat_map(|pair| [pair.baseline, pair.measured]) {
        if let Entry::Vacant(entry) = probes.entry(route) {
            let probe = scene.probe(route)?;
            measure::ready(&probe, &route.title())?;
            entry.insert(probe);
        }
    }
    let mut rounds: Vec<Vec<Round>> = pairs.iter().map(|_| Vec::new()).collect();
    for number in 0..options.pairs {
        println!("bench: round {} of {}", number + 1, options.pairs);
        for (pair, rounds) in pairs.iter().zip(&mut rounds) {
            let (baseline, measured) = (&probes[&pair.baseline], &probes[&pair.measured]);
            let round = compare(baseline, measured, pair.metrics, options.seconds)?;
            show(pair, &round);
            rounds.push(round);
        }
    }
    Ok(pairs
        .into_iter()
        .zip(rounds)
        .map(|(pair, rounds)| PairResult::new(pair, rounds))
        .collect())
}

fn is_wanted(pair: &Pair, options: &Options) -> bool {
    let mut names = vec![pair.measured.title(), pair.baseline.title()];
    names.extend(pair.metrics.iter().map(ToString::to_string));
    options
        .only
        .as_ref()
        .is_none_or(|part| names.iter().any(|name| name.contains(part)))
}

fn show(pair: &Pair, round: &Round) {
    let figures = round.figures.iter();
    let shown: Vec<String> = figures
        .map(|(metric, figures)| format!("{metric} {:.2}", figures.ratio))
        .collect();
    let (measured, baseline) = (pair.measured.title(), pair.baseline.title());
    println!("  {measured}, against {baseline}: {}", shown.join(", "));
}
