//! Starts a lab for each scenario, always removes it, and checks that nothing of it is left.

use std::fs;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, Host, Lab, Options};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::group;
use crate::support::watch::Watch;

/// There can be only one lab at a time. So scenarios that run in the same process wait for this
/// lock. `cargo xtask test e2e` runs each scenario in a process of its own, as if it were alone on
/// the machine.
static ONE_LAB: Mutex<()> = Mutex::new(());

/// Like [`in_lab`], on `count` hosts whose daemons run but are in no swarm.
pub fn on_hosts(count: u8, play: impl FnOnce(&Stage) -> Result<()>) -> Result<()> {
    in_lab(Options::daemons(count), play)
}

/// Like [`in_lab`], in a swarm of `count` hosts with one manager.
pub fn in_swarm(count: u8, play: impl FnOnce(&Stage) -> Result<()>) -> Result<()> {
    in_lab(Options::swarm(count), play)
}

/// A part of a scenario that shares its swarm with others.
pub type Check = fn(&Stage) -> Result<()>;

/// Runs several checks in one swarm, because starting it takes longer than most of them. Each check
/// begins without services.
pub fn in_shared_swarm(count: u8, checks: &[Check]) -> Result<()> {
    in_swarm(count, |stage| {
        let n1 = stage.host(1)?;
        for (number, check) in (1..).zip(checks) {
            for service in group::services(n1)? {
                stage.orchctl(n1, &format!("service rm {service}"))?;
            }
            wait::until("the previous check's tasks to be gone", SOON, || {
                let tasks = n1.api(Daemon::Orchd).want("/tasks")?;
                ensure!(tasks.as_array().is_some_and(Vec::is_empty), "{tasks}");
                Ok(())
            })?;
            check(stage).with_context(|| format!("check {number} of {}", checks.len()))?;
        }
        Ok(())
    })
}

/// Starts a lab with these options, runs the scenario `play` in it, and removes the lab. Also fails
/// if the [`Watch`] finds unexpected drops or broken connections.
pub fn in_lab(options: Options, play: impl FnOnce(&Stage) -> Result<()>) -> Result<()> {
    in_lab_with(options, &[], play)
}

/// Like [`in_lab`], for a scenario that causes `faults` on purpose. Drops that they do not explain
/// still fail it.
pub fn in_lab_with(
    options: Options,
    faults: &[Fault],
    play: impl FnOnce(&Stage) -> Result<()>,
) -> Result<()> {
    watch_lab(options, faults, |stage, _| play(stage))
}

/// Like [`in_lab`], but the scenario gets the [`Watch`], to add connections or to allow a fault
/// from some point on.
pub fn in_watched_lab(
    options: Options,
    play: impl FnOnce(&Stage, &mut Watch) -> Result<()>,
) -> Result<()> {
    watch_lab(options, &[], play)
}

fn watch_lab(
    options: Options,
    faults: &[Fault],
    play: impl FnOnce(&Stage, &mut Watch) -> Result<()>,
) -> Result<()> {
    run_lab(options, |stage| {
        let mut watch = Watch::begin(stage.cluster.hosts(), faults)?;
        if options.no_init {
            watch.expect_joins();
        }
        play(stage, &mut watch)?;
        watch.end()
    })
}

/// An error in orchd's log fails the scenario, unless [`lab::expect_error`] has named it.
fn run_lab(options: Options, play: impl FnOnce(&Stage) -> Result<()>) -> Result<()> {
    // An earlier scenario that panicked may have poisoned the lock. Its lab was removed all the
    // same.
    let _one = ONE_LAB.lock().unwrap_or_else(PoisonError::into_inner);
    let lab = Lab::up(options)?;
    let played = play(&Stage::new(lab.hosts()));
    if played.is_err() {
        print_logs(lab.hosts());
    }
    let ended = lab.down();
    match (played, ended) {
        // An error in the log is often the cause.
        (Err(failure), Err(ending)) => return Err(failure.context(format!("{ending:#}"))),
        (played, ended) => played.and(ended)?,
    }
    let left = lab::leftovers()?;
    ensure!(left.is_empty(), "left behind: {left:?}");
    Ok(())
}

/// Prints the end of each orchd's log, because the next lab replaces the logs.
fn print_logs(hosts: &[Host]) {
    const LINES: usize = 25;
    for host in hosts {
        let log = fs::read_to_string(host.log(Daemon::Orchd)).unwrap_or_default();
        println!("  the last log lines of orchd on {}:", host.name());
        let lines: Vec<&str> = log.lines().collect();
        for line in &lines[lines.len().saturating_sub(LINES)..] {
            println!("    {line}");
        }
    }
}

/// Runs an `orchctl` command that must be refused. The message must have all of `wanted`, in upper
/// or lower case, and the cluster must stay as it is.
pub fn refused(stage: &Stage, host: Host, words: &str, wanted: &[&str]) -> Result<()> {
    let before = stage.cluster.memory()?;
    let message = stage.refused(host, words)?.to_lowercase();
    for word in wanted {
        ensure!(
            message.contains(&word.to_lowercase()),
            "{word:?} is not in {message:?}"
        );
    }
    let same = orch_lab::story::cluster::same(&before, &stage.cluster.memory()?);
    stage.holds("the refused command has changed nothing", same)
}
