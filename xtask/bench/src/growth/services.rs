//! Measures changes, lists and restarts in a cluster with more and more services without tasks.

use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_lab::lab::Host;
use serde_json::json;

use super::client::{
    CHANGES, CREATE, Client, NETWORK, PUBLISH, START, TURNS, UPDATE, service, take_turns,
};
use super::{LARGEST, Points, SMALL};
use crate::report::samples::{Aim, Metric, ORCHD, Samples, metric};
use crate::report::table::Limit::AtMost;
use crate::swarm::{DOCKER, Swarm, soon};

const SLOWEST: Metric = metric("slowest creation during growth", "ms");
pub const LIST: Metric =
    metric("list all services", "ms").aim(Aim::Difference(DOCKER, AtMost(0.3)));
const LEADER: Metric = metric("leader CPU per change", "ms");
const FOLLOWER: Metric = metric("follower CPU per change", "ms");
const WORKER: Metric = metric("worker CPU per change", "ms");
const SINGLE: Metric = metric("worker CPU per unbatched change", "ms");
const MEMORY: Metric = metric("leader memory", "MB");
const FOLLOWER_MEMORY: Metric = metric("follower memory", "MB");
const WORKER_MEMORY: Metric = metric("worker memory", "MB");
const ADDED_MEMORY: Metric = metric("leader memory growth since 10 services", "MB");
const RESTART: Metric = metric("manager restart", "s");
const WORKER_RESTART: Metric = metric("worker restart", "s");
const ELECTION: Metric = metric("first write after the leader is killed", "s");

/// Numbers of services at which everything is measured.
const SIZES: [u32; 4] = [10, 100, 1_000, LARGEST];
/// The aims for the largest size.
const AIMS: [(Metric, Aim); 10] = [
    (CREATE, Aim::Ratio(SMALL, AtMost(1.5))),
    (UPDATE, Aim::Ratio(SMALL, AtMost(1.5))),
    (PUBLISH, Aim::Ratio(SMALL, AtMost(1.5))),
    (NETWORK, Aim::Ratio(SMALL, AtMost(1.5))),
    (CREATE, Aim::Ratio(DOCKER, AtMost(1.0))),
    (UPDATE, Aim::Ratio(DOCKER, AtMost(1.0))),
    (ADDED_MEMORY, Aim::Ratio(DOCKER, AtMost(1.0))),
    (WORKER, Aim::Value(AtMost(0.2))),
    (LEADER, Aim::Value(AtMost(2.0))),
    (RESTART, Aim::Value(AtMost(2.0))),
];
/// Number of services in a group. They share one network, and two of them publish a port. Each
/// group also adds a secret and a config to the cluster, which no service uses.
const GROUP: u32 = 10;
/// The first published port. The cluster also begins at this port when it searches for a free one.
const FIRST_PORT: u32 = 30_000;
/// Prefix length of the subnet of each network, which [`GROUP`] services share. With it, each
/// network has enough addresses for them, and all networks fit into the default address pool.
const PREFIX: u32 = 26;
/// Time for the hosts to finish the work that follows from changes.
const SETTLING: Duration = Duration::from_secs(1);

pub fn measure(swarms: &[Swarm], small: &Swarm, largest: u32) -> Result<Points> {
    let client = Client::of(small)?;
    (0..SIZES[0]).try_for_each(|number| add_service(&client, number).map(drop))?;
    let mut points = Points::new();
    for size in SIZES.into_iter().filter(|size| *size <= largest) {
        println!("bench: {size} services");
        let mut samples = Samples::of(ORCHD);
        take_turns(1, swarms, |client| {
            let mut slowest = 0.0_f64;
            for number in points.last().map_or(0, |(size, _)| *size)..size {
                slowest = slowest.max(add_service(client, number)?);
            }
            samples.add(SLOWEST, &client.swarm.name, slowest);
            Ok(())
        })?;
        thread::sleep(SETTLING);
        take_turns(TURNS, [small].into_iter().chain(swarms), |client| {
            client.changes(&mut samples)?;
            client.ports_and_networks(&mut samples)
        })?;
        take_turns(7, swarms, |Client { swarm, leader, .. }| {
            samples.add(LIST, &swarm.name, swarm.list(*leader, "/services", 3)?);
            Ok(())
        })?;
        thread::sleep(SETTLING);
        take_turns(2, swarms, |client| resources(client, &mut samples))?;
        take_turns(7, swarms, |client| client.time_start(START, &mut samples))?;
        take_turns(1, swarms, |client| restarts(client, size, &mut samples))?;
        if let Some((_, first)) = points.first() {
            for Swarm { name, .. } in swarms {
                let added = samples.median(MEMORY, name) - first.median(MEMORY, name);
                samples.add(ADDED_MEMORY, name, added);
            }
        }
        if size == LARGEST {
            for (metric, aim) in AIMS {
                samples.aim(metric, aim);
            }
        }
        points.push((size, samples));
    }
    Ok(points)
}

/// Creates the service with this number, and returns the milliseconds that this took. Before the
/// first service of each group, creates the group's network, secret and config.
fn add_service(client: &Client, number: u32) -> Result<f64> {
    let group = number / GROUP;
    if number.is_multiple_of(GROUP) {
        let first = Ipv4Addr::new(10, 128, 0, 0).to_bits() + (group << (32 - PREFIX));
        let subnet = format!("{}/{PREFIX}", Ipv4Addr::from(first));
        let network = json!({
            "Name": format!("n{group}"), "Driver": "overlay",
            "IPAM": { "Config": [{ "Subnet": subnet }] },
        });
        client.create("networks", &network)?;
        for kind in ["secrets", "configs"] {
            let file = json!({ "Name": format!("{kind}{group}"), "Data": "Y29udGVudA==" });
            client.create(kind, &file)?;
        }
    }
    let mut spec = service(&format!("service{number}"));
    spec["TaskTemplate"]["Networks"] = json!([{ "Target": format!("n{group}") }]);
    if number % GROUP < 2 {
        let port = FIRST_PORT + group * 2 + number % GROUP;
        spec["EndpointSpec"] = json!({ "Ports": [{ "TargetPort": 80, "PublishedPort": port }] });
    }
    client.create("services", &spec)
}

/// Measures CPU time per change, and memory, on the leader, a follower and the worker.
fn resources(client: &Client, samples: &mut Samples) -> Result<()> {
    const ROUNDS: usize = 100;
    const PAIRS: u32 = 40;
    let &Client { swarm, leader, .. } = client;
    let hosts = [leader, swarm.follower_of(leader), swarm.worker()];
    let used = processor(swarm, hosts, || {
        (0..ROUNDS).try_for_each(|number| client.round(&format!("changing{number}")).map(drop))
    })?;
    for (metric, used) in [LEADER, FOLLOWER, WORKER].into_iter().zip(used) {
        samples.add(metric, &swarm.name, used / (ROUNDS * CHANGES.len()) as f64);
    }
    let [.., used] = processor(swarm, hosts, || {
        (0..PAIRS).try_for_each(|_| client.unbatched().map(drop))
    })?;
    samples.add(SINGLE, &swarm.name, used / f64::from(2 * PAIRS));
    for (metric, host) in [MEMORY, FOLLOWER_MEMORY, WORKER_MEMORY]
        .into_iter()
        .zip(hosts)
    {
        samples.add(metric, &swarm.name, swarm.process(host)?.megabytes()?);
    }
    Ok(())
}

/// Milliseconds of processor time that the daemon of each host uses during `work` and the pause
/// [`SETTLING`] after it.
fn processor(
    swarm: &Swarm,
    hosts: [Host; 3],
    work: impl FnOnce() -> Result<()>,
) -> Result<[f64; 3]> {
    let mut used = [0.0; 3];
    for (used, host) in used.iter_mut().zip(hosts) {
        *used -= swarm.process(host)?.cpu_seconds()? * 1e3;
    }
    work()?;
    thread::sleep(SETTLING);
    for (used, host) in used.iter_mut().zip(hosts) {
        *used += swarm.process(host)?.cpu_seconds()? * 1e3;
    }
    Ok(used)
}

/// Kills and restarts a follower, the worker and the leader.
fn restarts(client: &Client, services: u32, samples: &mut Samples) -> Result<()> {
    let &Client { swarm, leader, .. } = client;
    let follower = swarm.follower_of(leader);
    swarm.kill(follower)?;
    samples.add(
        RESTART,
        &swarm.name,
        start_manager(swarm, follower, services)?,
    );
    samples.add(
        WORKER_RESTART,
        &swarm.name,
        restart_worker(swarm, client, swarm.worker())?,
    );
    samples.add(ELECTION, &swarm.name, swarm.kill_leader(leader)?);
    start_manager(swarm, leader, services).map(drop)
}

/// Returns the seconds from a manager's start until it lists all services.
fn start_manager(swarm: &Swarm, manager: Host, services: u32) -> Result<f64> {
    let began = Instant::now();
    swarm.start(manager)?;
    let (answered, _) = soon("a complete list", || {
        let list = swarm.api(manager).text("GET", "/services", "")?;
        let answered = began.elapsed();
        let listed = list.matches(r#""Name":"service"#).count();
        ensure!(listed == services as usize, "{listed} of {services}");
        Ok(answered)
    })?;
    Ok(answered.as_secs_f64())
}

/// Kills a worker's daemon and starts it again. Returns the seconds from its start until the worker
/// runs a new task.
fn restart_worker(swarm: &Swarm, client: &Client, worker: Host) -> Result<f64> {
    swarm.kill(worker)?;
    let began = Instant::now();
    swarm.start(worker)?;
    client.start(service("restarted"))?;
    let seconds = began.elapsed().as_secs_f64();
    client.remove("services", "restarted").map(|_| seconds)
}
