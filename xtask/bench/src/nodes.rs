//! Measures what the leader and a worker cost at rest while their cluster grows. Each node has one
//! task on an encrypted network, so only the number of its peers changes.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host, Lab, Options, crowd, https};
use orch_lab::story::cluster::Cluster;
use xtask_base::wait;

use super::process::{self, Process};
use super::report::results::Results;
use super::report::samples::{Aim, Metric, Samples, metric};
use super::report::table::Limit;
use super::run::Run;
use super::swarm::LONG;

const SMALLEST: &str = "4 nodes";
const LARGEST: &str = "32 nodes";
const HOSTS: u8 = 32;
const SIZES: [usize; 4] = [4, 8, 16, HOSTS as usize];

/// The leader probes each node, so its cost may follow their number.
const LEADER_CPU: Metric =
    metric("leader CPU", "% of a CPU").aim(Aim::Ratio(SMALLEST, Limit::AtMost(8.0)));
const WORKER_CPU: Metric =
    metric("worker CPU", "% of a CPU").aim(Aim::Ratio(SMALLEST, Limit::AtMost(2.0)));

pub fn run(run: &mut Run) -> Result<Results> {
    let mut samples = Samples::of(LARGEST);
    let lab = Lab::up(Options {
        engines_only: true,
        ..Options::daemons(HOSTS)
    })?;
    crowd::pin_neighbours(lab.hosts())?;
    let mut members = 0;
    for size in SIZES {
        let hosts = &lab.hosts()[..size];
        crowd::grow(hosts, members, &[])?;
        if members == 0 {
            deploy(hosts[0])?;
        }
        members = size;
        await_tasks(hosts)?;
        process::warm_up();
        for _ in run.each_round() {
            measure(hosts, &mut samples)?;
        }
    }
    run.end(lab)?;
    let [leader, worker] = [LEADER_CPU, WORKER_CPU].map(|metric| {
        let [small, large] = [SMALLEST, LARGEST].map(|size| samples.median(metric, size));
        format!("from {small:.2} to {large:.2} %")
    });
    let headline =
        format!("from 4 to 32 nodes, an idle leader goes {leader} of a CPU, and a worker {worker}");
    Ok(Results::new("Idle cost by cluster size", headline).table("", samples.table()))
}

fn deploy(manager: Host) -> Result<()> {
    for command in [
        "network create --driver overlay --opt encrypted private",
        "service create -d --name idle --mode global --network private busybox:1.35 sleep 1d",
    ] {
        lab::orchctl(manager).words(command).ok()?;
    }
    Ok(())
}

fn await_tasks(hosts: &[Host]) -> Result<()> {
    wait::until("a task on each node", LONG, || {
        let running = Cluster::new(hosts).running("idle")?.len();
        ensure!(running == hosts.len(), "{running} run");
        Ok(())
    })
}

fn measure(hosts: &[Host], samples: &mut Samples) -> Result<()> {
    let leader = Process::of(https::leader(hosts)?, Daemon::Orchd)?;
    let worker = Process::of(hosts[3], Daemon::Orchd)?;
    let usages = process::still_idle(&[leader, worker])?;
    let size = format!("{} nodes", hosts.len());
    let roles = [("leader", LEADER_CPU), ("worker", WORKER_CPU)];
    for ((role, cpu), usage) in roles.into_iter().zip(usages) {
        samples.add(cpu, &size, usage.cpu_percent);
        for (resource, unit, value) in [
            ("memory", "MB", usage.megabytes),
            ("wakeups", "per s", usage.wakeups_per_second),
            ("traffic", "kB/s", usage.uplink_bytes_per_second / 1e3),
        ] {
            samples.add(metric(&format!("{role} {resource}"), unit), &size, value);
        }
    }
    Ok(())
}
