//! Compares orchd's managers with Docker Swarm's. Each orchestrator has three managers and a worker
//! in the same lab, and they take turns at each step. Every round has a new lab.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::Daemon;
use orch_lab::lab::host::set_link;
use xtask_base::wait;

use super::process::{self, Process, Usage};
use super::report::results::Results;
use super::report::samples::{Aim, Metric, ORCHD, Samples, in_turn, metric};
use super::report::statistics::Summary;
use super::report::table::Limit;
use super::run::Run;
use super::swarm::{self, DOCKER, LONG, SLEEP, Swarm};

/// Number of tasks in the idle cluster.
const TASKS: u64 = 60;
/// Number of hosts, and of tasks while one host is cut off.
const HOSTS: u8 = 4;
/// Turns per round for lists and for writes.
const TURNS: u32 = 10;
const LISTS_PER_TURN: u32 = 50;
const WRITES_PER_TURN: u32 = 50;
/// Lets a cluster apply its writes before the next one's turn.
const PAUSE: Duration = Duration::from_millis(100);

const INIT: Metric = metric("`docker swarm init`", "s").at_most(0.7);
const START: Metric = metric("start a service with 60 tasks", "s");
const SERVICES: Metric = metric("list services on the leader", "ms").at_most(10.0);
const TASK_LIST: Metric = metric("list tasks on the leader", "ms").at_most(10.0);
const WRITES: Metric = metric("sequential writes", "per s");
const DETECTION: Metric = metric("detect a partitioned node", "s").at_most(2.0);
const FAILOVER: Metric = metric("task failover, including container start", "s").at_most(5.0);
const ELECTION: Metric = metric("first write after the leader is killed", "s").at_most(1.5);
const SMALL_MAPS: Metric = metric("BPF maps", "MB").at_most(30.0);
const SMALL_DAEMON: Metric = metric("orchd with its maps", "MB").at_most(90.0);
const SMALL_TOTAL: Metric = metric("memory, including the engine", "MB");

pub fn run(run: &mut Run) -> Result<Results> {
    let [mut small, mut idle, mut active] = [ORCHD; 3].map(Samples::of);
    for round in run.each_round() {
        measure_small(run, round, &mut small)?;
        let (lab, swarms) = swarm::start(&in_turn(round, run.orchestrators()), HOSTS)?;
        for swarm in &swarms {
            active.add(INIT, &swarm.name, swarm.init);
            swarm.make_network("idle")?;
            let (leader, began) = (swarm.leader()?, Instant::now());
            swarm.create_of(leader, "idle", TASKS, Some("idle"), &SLEEP)?;
            swarm.running(leader, "idle", TASKS, None)?;
            active.add(START, &swarm.name, began.elapsed().as_secs_f64());
        }
        measure_idle(&swarms, &mut idle)?;
        if run.only.is_none() {
            measure_requests(&swarms, &mut active)?;
            measure_failures(&swarms, &mut active)?;
        }
        run.end(lab)?;
    }
    let [election, failover] = [ELECTION, FAILOVER].map(|metric| {
        let [orchd, docker] = [ORCHD, DOCKER].map(|side| active.median(metric, side));
        format!("{orchd:.1} s (Docker Swarm: {docker:.1} s)")
    });
    let idle = idle.table();
    let [orchd, docker] = [ORCHD, DOCKER].map(|side| {
        let cpu = idle.median("leader CPU, including the engine", side);
        let memory = idle.median("leader memory, including the engine", side);
        format!("{cpu:.2} % of a CPU and {memory:.0} MB")
    });
    let headline = format!(
        "writes resume {election} after the leader is killed; a partitioned node's task fails over \
         in {failover}; an idle leader and its engine use {orchd} (Docker Swarm: {docker})"
    );
    Ok(Results::new("Managers", headline)
        .table("## Idle with 60 tasks", idle)
        .table("## A single empty node with 1 GiB", small.table())
        .table("## Requests and failures", active.table()))
}

/// Each orchestrator has one host, in a lab of its own.
fn measure_small(run: &mut Run, round: u32, samples: &mut Samples) -> Result<()> {
    let kinds = in_turn(round, run.orchestrators());
    let (lab, swarms) = swarm::start_with_memory(&kinds, 1, Some(1024))?;
    let mut processes = Vec::new();
    for swarm in &swarms {
        let host = swarm.leader()?;
        processes.extend([swarm.process(host)?, Process::of(host, Daemon::Engine)?]);
    }
    let usages = process::idle(&processes)?;
    for (swarm, [daemon, engine]) in swarms.iter().zip(usages.as_chunks::<2>().0) {
        let mut total = engine.megabytes;
        if swarm.daemon == Daemon::Orchd {
            samples.add(SMALL_MAPS, &swarm.name, daemon.maps);
            samples.add(SMALL_DAEMON, &swarm.name, daemon.megabytes);
            total += daemon.megabytes;
        }
        samples.add(SMALL_TOTAL, &swarm.name, total);
    }
    run.end(lab)
}

fn measure_idle(swarms: &[Swarm], samples: &mut Samples) -> Result<()> {
    let mut processes = Vec::new();
    for swarm in swarms {
        for host in [swarm.leader()?, swarm.worker()] {
            processes.extend([swarm.process(host)?, Process::of(host, Daemon::Engine)?]);
        }
    }
    let usages = process::idle(&processes)?;
    let cpu: fn(Usage) -> f64 = |usage| usage.cpu_percent;
    let memory: fn(Usage) -> f64 = |usage| usage.megabytes;
    for (swarm, [leader, ..]) in swarms.iter().zip(usages.as_chunks::<4>().0) {
        if swarm.daemon == Daemon::Orchd {
            samples.add(metric("leader BPF maps", "MB"), &swarm.name, leader.maps);
        }
    }
    // The aim for memory is 60 MB for the daemon, and 135 MB for maps of the full size.
    for (resource, unit, aim, of) in [
        ("CPU", "% of a CPU", 0.6, cpu),
        ("memory", "MB", 195.0, memory),
    ] {
        for (swarm, usages) in swarms.iter().zip(usages.as_chunks().0) {
            let [leader, mut leader_total, worker, mut worker_total] = usages.map(of);
            let mut add = |metric: Metric, value| samples.add(metric, &swarm.name, value);
            if swarm.daemon == Daemon::Orchd {
                add(
                    metric(&format!("leader {resource}, orchd only"), unit).at_most(aim),
                    leader,
                );
                add(
                    metric(&format!("worker {resource}, orchd only"), unit),
                    worker,
                );
                let name = format!("worker {resource}, relative to the leader");
                add(
                    metric(&name, "ratio").aim(Aim::Value(Limit::Below(1.0))),
                    worker / leader,
                );
                leader_total += leader;
                worker_total += worker;
            }
            for (role, total) in [("leader", leader_total), ("worker", worker_total)] {
                add(
                    metric(&format!("{role} {resource}, including the engine"), unit),
                    total,
                );
            }
        }
    }
    Ok(())
}

fn measure_requests(swarms: &[Swarm], samples: &mut Samples) -> Result<()> {
    for (metric, list) in [
        (SERVICES, Some("/services")),
        (TASK_LIST, Some("/tasks")),
        (WRITES, None),
    ] {
        let mut results = vec![Vec::new(); swarms.len()];
        for turn in 1..=TURNS {
            for (swarm, results) in in_turn(turn, swarms.iter().zip(&mut results)) {
                results.push(match list {
                    Some(path) => swarm.list(swarm.leader()?, path, LISTS_PER_TURN)?,
                    None => write_rate(swarm, turn)?,
                });
            }
        }
        for (swarm, results) in swarms.iter().zip(results) {
            samples.add(metric, &swarm.name, Summary::of(results).median);
        }
    }
    Ok(())
}

fn write_rate(swarm: &Swarm, turn: u32) -> Result<f64> {
    thread::sleep(PAUSE);
    let (leader, began) = (swarm.leader()?, Instant::now());
    for number in 0..WRITES_PER_TURN {
        swarm.create(leader, &format!("w{turn}-{number}"), 0)?;
    }
    Ok(f64::from(WRITES_PER_TURN) / began.elapsed().as_secs_f64())
}

fn measure_failures(swarms: &[Swarm], samples: &mut Samples) -> Result<()> {
    swarms
        .iter()
        .try_for_each(|swarm| swarm.remove(swarm.leader()?, "idle"))?;
    swarms.iter().try_for_each(Swarm::emptied)?;
    for swarm in swarms {
        let (leader, worker) = (swarm.leader()?, swarm.worker());
        swarm.create(leader, "spread", HOSTS.into())?;
        swarm.running(leader, "spread", HOSTS.into(), None)?;
        let info = swarm.api(worker).want("/info")?;
        let id = info["Swarm"]["NodeID"]
            .as_str()
            .context("the worker is no node")?;
        set_link(worker, false)?;
        let began = Instant::now();
        wait::until("the worker to be down", LONG, || {
            let node = swarm.api(leader).want(&format!("/nodes/{id}"))?;
            ensure!(node["Status"]["State"] != "ready", "it is ready");
            Ok(())
        })?;
        samples.add(DETECTION, &swarm.name, began.elapsed().as_secs_f64());
        swarm.running(leader, "spread", HOSTS.into(), Some(id))?;
        samples.add(FAILOVER, &swarm.name, began.elapsed().as_secs_f64());
        set_link(worker, true)?;
    }
    for swarm in swarms {
        samples.add(ELECTION, &swarm.name, swarm.kill_leader(swarm.leader()?)?);
    }
    Ok(())
}
