//! Measures changes, lists and restarts in a cluster with more and more services without tasks.

use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::Host;
use serde_json::json;

use super::client::{APART, CHANGES, Client, KINDS, ROUNDS, Times, on_network, service, soon};
use super::{Metric, Point, metric, turns};
use crate::swarm::Swarm;

const SLOWEST: Metric = metric("slowest creation while the cluster grew", "ms");
pub const LIST: Metric = metric("list all services", "ms");
pub const LEADER: Metric = metric("leader CPU per change", "ms");
const FOLLOWER: Metric = metric("follower CPU per change", "ms");
pub const WORKER: Metric = metric("worker CPU per change", "ms");
const SINGLE: Metric = metric("worker CPU per unbatched change", "ms");
pub const MEMORY: Metric = metric("leader memory", "MB");
const FOLLOWER_MEMORY: Metric = metric("follower memory", "MB");
const WORKER_MEMORY: Metric = metric("worker memory", "MB");
const START: Metric = metric("start a task", "s");
pub const RESTART: Metric = metric("manager restart, until its list is complete", "s");
const WORKER_RESTART: Metric = metric("worker restart, until a task starts", "s");
const ELECTION: Metric = metric("first write after the leader is killed", "s");

/// Numbers of services at which everything is measured.
const SIZES: [u32; 5] = [10, 50, 100, 1_000, super::LARGEST];
/// Numbers of services with which the largest cluster is compared.
const SMALL_SIZES: [u32; 2] = [10, 50];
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

pub fn measure(swarm: &Swarm, largest: u32) -> Result<Vec<Point>> {
    let mut client = Client::prepare(swarm)?;
    let mut points: Vec<Point> = Vec::new();
    for size in SIZES.into_iter().filter(|size| *size <= largest) {
        let mut slowest = 0.0_f64;
        for number in points.last().map_or(0, |last| last.size)..size {
            slowest = slowest.max(add_service(&client, number)?);
        }
        thread::sleep(SETTLING);
        let mut point = Point::at(size);
        let mut managers = swarm.hosts().iter().copied();
        let follower = managers.find(|host| *host != client.leader);
        let worker = swarm.hosts().last().copied();
        let (follower, worker) = follower.zip(worker).context("a lab has hosts")?;
        let hosts = [client.leader, follower, worker];
        changes(swarm, &client, hosts, &mut point)?;
        point.add(SLOWEST, slowest);
        point.add(LIST, swarm.list(client.leader, "/services", 21)?);
        for (metric, host) in [MEMORY, FOLLOWER_MEMORY, WORKER_MEMORY]
            .into_iter()
            .zip(hosts)
        {
            point.add(metric, swarm.memory(host)?);
        }
        point.add(START, client.starts()?);
        point.add(RESTART, restart_manager(swarm, follower, size)?);
        point.add(WORKER_RESTART, restart_worker(swarm, &client, worker)?);
        point.add(
            ELECTION,
            replace_leader(swarm, client.leader, follower, size)?,
        );
        client = Client::of(swarm)?;
        points.push(point);
    }
    Ok(points)
}

/// Grows the new swarm `small` to each of the [`SMALL_SIZES`], and compares `large` with it.
pub fn compare(large: &Swarm, small: &Swarm) -> Result<Vec<Point>> {
    let (large, small) = (Client::of(large)?, Client::prepare(small)?);
    let mut points: Vec<Point> = Vec::new();
    for size in SMALL_SIZES {
        for number in points.last().map_or(0, |last| last.size)..size {
            add_service(&small, number)?;
        }
        thread::sleep(SETTLING);
        points.push(turns::growth(&large, &small, size)?);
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

/// Measures the time of changes, and their cost on the leader, a follower and the worker.
fn changes(swarm: &Swarm, client: &Client, hosts: [Host; 3], point: &mut Point) -> Result<()> {
    let mut times = Times::default();
    let used = processor(swarm, hosts, || client.changes(0..ROUNDS, &mut times))?;
    let count = f64::from(ROUNDS) * CHANGES.len() as f64;
    client.ports_and_networks(0..ROUNDS, &mut times)?;
    times.add_medians(&KINDS, point)?;
    for (metric, used) in [LEADER, FOLLOWER, WORKER].into_iter().zip(used) {
        point.add(metric, used / count);
    }
    const PAIRS: u32 = 40;
    let [.., used] = processor(swarm, hosts, || {
        (0..PAIRS).try_for_each(|_| {
            thread::sleep(APART);
            client.create("services", &on_network("alone"))?;
            thread::sleep(APART);
            client.remove("services", "alone").map(drop)
        })
    })?;
    point.add(SINGLE, used / f64::from(2 * PAIRS));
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
    thread::sleep(SETTLING);
    for (used, host) in used.iter_mut().zip(hosts) {
        *used -= swarm.used(host)? * 1e3;
    }
    work()?;
    thread::sleep(SETTLING);
    for (used, host) in used.iter_mut().zip(hosts) {
        *used += swarm.used(host)? * 1e3;
    }
    Ok(used)
}

/// Kills a manager and starts it again. Returns the seconds from its start until it lists all
/// services.
fn restart_manager(swarm: &Swarm, manager: Host, services: u32) -> Result<f64> {
    swarm.kill(manager)?;
    start_manager(swarm, manager, services)
}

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

/// Seconds until a follower accepts a write after the leader was killed. Then starts the old leader
/// again.
fn replace_leader(swarm: &Swarm, leader: Host, follower: Host, services: u32) -> Result<f64> {
    swarm.kill(leader)?;
    let (api, spec) = (swarm.api(follower), service("elected").to_string());
    let ((), seconds) = soon("a write", || {
        // Status 409 (the name exists) counts as success too, because an earlier attempt may have
        // created the service without getting an answer.
        let (status, words) = api.post("/services/create", &spec)?;
        ensure!(matches!(status, 201 | 409), "{status} {words}");
        Ok(())
    })?;
    swarm.remove(follower, "elected")?;
    start_manager(swarm, leader, services).map(|_| seconds)
}
