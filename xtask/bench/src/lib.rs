//! `cargo xtask bench`: runs benchmarks and writes their results to docs/benchmarks.
//!
//! A bad result does not make a run fail, because a shared machine is too noisy for that. The
//! reports mark each aim that is missed.

#![allow(clippy::print_stdout, reason = "a task runner talks to its user")]

mod clones;
mod cluster;
mod compose;
mod growth;
mod in_process;
mod monitoring;
mod nodes;
mod process;
mod report;
mod run;
mod sleep;
mod starting;
mod swarm;
mod traffic;
mod volumes;

use anyhow::{Result, bail, ensure};
use clap::ValueEnum;
use orch_lab::lab::wiring::congestion::{CUBIC, Cubic};
use orch_lab::releases::Optimised;
use xtask_base::{ebpf, setup, workspace};

use report::machine::Machine;
use report::results::Results;
use run::Run;

/// Smallest number of rounds for which results are saved. With fewer rounds, they are only printed.
const LEAST_PAIRS: u32 = 5;

/// The benchmarks that `cargo xtask bench` can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Subject {
    /// Routes of the data path, compared with plain networks and with Docker's
    Datapath,
    /// Load balancing of a virtual IP, compared with HAProxy
    Balance,
    /// New connections while a node or a task fails, or packets are lost, compared with Docker's
    /// overlay and HAProxy
    Requests,
    /// Nanoseconds per packet of the BPF programs
    Programs,
    /// Managers, compared with Docker Swarm's
    Cluster,
    /// Idle cost of the leader and of a worker with 4 to 32 real nodes
    Nodes,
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
    /// Measure only a part, and do not save the results. `datapath`: any text in the name of a path
    /// or a metric, such as `floating`. `cluster`: `idle`. `growth`: `orchd`. `compose`:
    /// `commands`. `volumes`: `clones`
    #[arg(long)]
    pub only: Option<String>,
    /// Also measure this commit, in turns with the checkout; for `datapath`, `cluster`, `starting`
    /// and `growth`
    #[arg(long, value_name = "COMMIT")]
    pub against: Option<String>,
    /// Largest number of services for `growth`; results of fewer than 10,000 are not saved
    #[arg(long, default_value_t = growth::LARGEST)]
    #[arg(value_parser = clap::value_parser!(u32).range(10..))]
    pub services: u32,
}

impl Options {
    fn name(&self) -> String {
        format!("{:?}", self.subject).to_lowercase()
    }

    /// Refuses flags that the subject would ignore.
    fn check(&self) -> Result<()> {
        use Subject::{Cluster, Compose, Datapath, Growth, Starting};
        let (name, has_earlier) = (self.name(), self.against.is_some());
        ensure!(
            !has_earlier || matches!(self.subject, Datapath | Cluster | Starting | Growth),
            "`bench {name}` cannot measure another commit: --against works with datapath, cluster, \
             starting and growth"
        );
        match (self.subject, self.only.as_deref()) {
            (_, None)
            | (Cluster, Some("idle"))
            | (Compose, Some("commands"))
            | (Subject::Volumes, Some("clones"))
            | (Growth, Some("orchd")) => Ok(()),
            (Datapath, only) if !traffic::datapath::select(only, has_earlier).is_empty() => Ok(()),
            (_, Some(only)) => bail!("`bench {name}` has no part {only:?}: see --help for --only"),
        }
    }

    /// Whether the results are saved. Those of a quick try are only printed.
    fn saves(&self) -> bool {
        self.pairs >= LEAST_PAIRS && self.only.is_none() && self.services >= growth::LARGEST
    }
}

/// Runs a benchmark and prints its results. Also saves them, unless an option asks for a shorter
/// run than the default: fewer rounds, fewer services, or `--only`.
pub fn run(options: &Options) -> Result<()> {
    options.check()?;
    if options.saves() {
        report::machine::require_commit()?;
    }
    let mut run = Run {
        rounds: options.pairs,
        only: options.only.clone(),
        earlier: options
            .against
            .as_deref()
            .map(Optimised::prepare)
            .transpose()?,
        ..Run::default()
    };
    let has_lab = !matches!(
        options.subject,
        Subject::Programs | Subject::Dispatch | Subject::Scheduler
    );
    let _cubic = if has_lab { prepare_lab(options)? } else { None };
    let mut programs = Vec::from_iter(has_lab.then_some("dockerd"));
    programs.extend((options.subject == Subject::Volumes).then_some("rsync"));
    let machine = Machine::look(&programs)?;
    let results = measure(options, &mut run)?;

    let mut setup = machine.markdown();
    let algorithms = Vec::from_iter(run.algorithms).join(" and ");
    if has_lab {
        setup += &format!("- Release builds; TCP congestion control in the lab: {algorithms}\n");
    }
    if let Some(earlier) = &run.earlier {
        setup += &format!("- Earlier commit: {}\n", earlier.commit);
    }
    let page = results.page(&options.name(), &setup);
    println!("\n{page}");
    if options.saves() {
        ensure!(
            !has_lab || algorithms == CUBIC,
            "results not saved: the lab has used {algorithms}"
        );
        results.save(workspace::root(), &options.name(), &page, &machine.short())?;
    } else {
        println!("bench: results not saved: `--only`, `--services`, or under {LEAST_PAIRS} rounds");
    }
    run.failure.map_or(Ok(()), Err)
}

/// Installs and builds what a lab needs, and selects CUBIC. A quick run may do without that.
fn prepare_lab(options: &Options) -> Result<Option<Cubic>> {
    setup::run()?;
    println!("bench: building");
    ebpf::object()?;
    workspace::build_released()?;
    match Cubic::set() {
        Err(error) if !options.saves() => {
            println!("bench: {error:#}");
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn measure(options: &Options, run: &mut Run) -> Result<Results> {
    match options.subject {
        Subject::Datapath => traffic::datapath::run(run, options.seconds),
        Subject::Programs => traffic::programs::run(),
        Subject::Dispatch => in_process::dispatch(),
        Subject::Scheduler => in_process::scheduler(),
        Subject::Growth => growth::run(run, options.services),
        Subject::Balance => traffic::balance::run(run),
        Subject::Requests => traffic::requests::run(run),
        Subject::Cluster => cluster::run(run),
        Subject::Nodes => nodes::run(run),
        Subject::Starting => starting::run(run),
        Subject::Shares => traffic::shares::run(run),
        Subject::Monitoring => monitoring::run(run),
        Subject::Compose => compose::run(run),
        Subject::Failover => traffic::failover::run(run),
        Subject::Sleep => sleep::run(run),
        Subject::Policy => traffic::policy::run(run),
        Subject::Http => traffic::http::run(run),
        Subject::Volumes => volumes::run(run),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_that_a_subject_would_ignore_are_refused() {
        for (subject, only, against, is_accepted) in [
            (Subject::Cluster, Some("idle"), Some("HEAD"), true),
            (Subject::Datapath, Some("earlier"), Some("HEAD"), true),
            (Subject::Datapath, Some("earlier"), None, false),
            (Subject::Starting, Some("idle"), None, false),
            (Subject::Http, None, Some("HEAD"), false),
        ] {
            let [only, against] = [only, against].map(|value| value.map(str::to_owned));
            let options = Options {
                subject,
                only,
                against,
                pairs: 1,
                seconds: 1,
                services: 10,
            };
            assert_eq!(options.check().is_ok(), is_accepted, "{options:?}");
        }
    }
}
