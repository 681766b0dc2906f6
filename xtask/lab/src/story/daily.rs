//! The story's Compose project loses a node, moves with its data, and sleeps.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use xtask_base::wait::{self, secs};

use super::compose::{self, PROJECT};
use super::stage::{SOON, Stage};
use crate::lab::projects::Project;
use crate::lab::{CLIENT, Host, host};
use crate::sleep;

const WEB: &str = "counter_web";
const DATABASE: &str = "counter_redis";
const REPLICAS: usize = 3;
/// So many visits in a row reach every replica, almost certainly.
const STREAK: u32 = 30;

/// Disconnects a worker during a series of requests. Its web server must be replaced, and only a
/// request that it had accepted may fail.
pub fn lose_node(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    stage.orchctl(n1, "swarm update --volumes move")?;
    let project = Project::copy(n1, PROJECT)?;
    stage.typed(n1, &project, "orchctl compose up -d --sleep-after 1h")?;
    compose::visit(stage, "visitor")?;
    let spared = [n1, database_host(stage)?];
    let lost = web_hosts(stage)?
        .into_iter()
        .find(|host| !spared.contains(host));
    let lost = lost.context("no worker runs only a web server")?;

    let mut visits = Visits::default();
    (0..STREAK).for_each(|_| visits.add(n1));
    let failover = thread::scope(|scope| {
        let failover = scope.spawn(|| disconnect(stage, lost));
        while !failover.is_finished() {
            visits.add(n1);
        }
        failover.join().ok().context("the failover has panicked")?
    })?;
    (0..STREAK).for_each(|_| visits.add(n1));
    stage.holds("at most the request in flight has failed", visits.check())?;
    let (name, seconds) = (lost.name(), failover.as_secs_f32());
    stage.tell(&format!(
        "{name} lost its cable. After {seconds:.1} s, its web server ran on another node."
    ));
    stage.tell(&format!(
        "Of {} requests, {} failed. The slowest response took {:.1} s.",
        visits.count,
        visits.errors.len(),
        visits.slowest.as_secs_f32()
    ));

    stage.detail(format!("  # cargo xtask lab heal {name}"));
    host::set_link(lost, true)?;
    let all_ready = |list: &str| {
        ensure!(
            list.matches("Ready").count() == stage.cluster.hosts().len(),
            "{list}"
        );
        Ok(())
    };
    stage
        .orchctl_until(n1, "node ls", "the node returns", all_ready)
        .map(drop)
}

/// Returns the time until all web servers run on other nodes.
fn disconnect(stage: &Stage, lost: Host) -> Result<Duration> {
    stage.detail(format!("  # cargo xtask lab cut {}", lost.name()));
    let start = Instant::now();
    host::set_link(lost, false)?;
    let replaced = wait::until("it", SOON, || {
        let mut hosts = web_hosts(stage)?;
        hosts.retain(|host| *host != lost);
        ensure!(hosts.len() == REPLICAS, "{} web servers run", hosts.len());
        Ok(start.elapsed())
    });
    stage.holds("the other nodes run all web servers", replaced)
}

/// Drains the node of Redis, which must continue to count on another one.
pub fn drain(stage: &Stage) -> Result<()> {
    let (n1, old) = (stage.host(1)?, database_host(stage)?);
    let before = visit(n1, SOON)?;
    stage.orchctl(
        n1,
        &format!("node update --availability drain {}", old.name()),
    )?;
    let moved = wait::until("it", SOON, || {
        let (new, web) = (database_host(stage)?, web_hosts(stage)?);
        ensure!(new != old, "Redis has not moved");
        ensure!(
            web.len() == REPLICAS && !web.contains(&old),
            "a web server has not moved"
        );
        Ok(new)
    });
    let new = stage.holds("the project has left the node", moved)?;
    let after = wait::until("Redis to count again", SOON, || visit(n1, SOON))?;
    counts_on(stage, before, after)?;
    stage.tell(&format!(
        "Redis counted visitor {before} on {}, and visitor {after} on {}.",
        old.name(),
        new.name()
    ));
    stage
        .orchctl(
            n1,
            &format!("node update --availability active {}", old.name()),
        )
        .map(drop)
}

/// Puts the project to sleep. A single request must wake it and get its response.
pub fn sleep_and_wake(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let before = visit(n1, SOON)?;
    // The last connection may still be closing.
    stage.orchctl_until(
        n1,
        "stack sleep counter",
        "the project falls asleep",
        |text| super::stage::contains(text, &["counter is asleep"]),
    )?;
    let stopped = sleep::await_stopped(stage.cluster.hosts(), "counter");
    stage.holds("none of its containers runs", stopped)?;
    let start = Instant::now();
    let after = stage.holds("one request wakes it", visit(n1, SOON))?;
    let seconds = start.elapsed().as_secs_f32();
    counts_on(stage, before, after)?;
    stage.tell(&format!("None of its containers ran. Visitor {after} connected, and had the page after {seconds:.1} s."));
    Ok(())
}

fn counts_on(stage: &Stage, before: u32, after: u32) -> Result<()> {
    let truth = super::stage::ensure(after == before + 1, format!("{after} follows {before}"));
    stage.holds("Redis has kept its count", truth)
}

fn database_host(stage: &Stage) -> Result<Host> {
    stage.cluster.host_of(&stage.cluster.only(DATABASE)?)
}

fn web_hosts(stage: &Stage) -> Result<Vec<Host>> {
    let tasks = stage.cluster.running(WEB)?;
    tasks
        .iter()
        .map(|task| stage.cluster.host_of(task))
        .collect()
}

/// Sends one request from outside the cluster, and returns the visitor's number.
fn visit(entry: Host, timeout: Duration) -> Result<u32> {
    let (address, seconds) = (entry.address(), wait::patient(timeout).as_secs());
    let request = format!("-fsS --noproxy * -m {seconds} http://{address}:8000/cgi-bin/count");
    let page = host::cmd_in(CLIENT, "curl").words(&request).ok()?;
    let number = page
        .split_whitespace()
        .last()
        .and_then(|word| word.parse().ok());
    number.with_context(|| format!("the page has no number: {page:?}"))
}

/// The results of requests that are sent one after the other.
#[derive(Default)]
struct Visits {
    count: u32,
    errors: Vec<String>,
    slowest: Duration,
}

impl Visits {
    fn add(&mut self, entry: Host) {
        let start = Instant::now();
        self.count += 1;
        match visit(entry, secs(15)) {
            Ok(_) => self.slowest = self.slowest.max(start.elapsed()),
            Err(error) => self.errors.push(format!("{error:#}")),
        }
    }

    fn check(&self) -> Result<()> {
        ensure!(self.errors.len() <= 1, "{}", self.errors.join("\n"));
        Ok(())
    }
}
