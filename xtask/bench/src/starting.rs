//! Measures how long it takes until containers run, and until they are gone, for services of orchd
//! and of Docker Swarm. They take turns with the same number of plain containers, which are started
//! all at once on orchd's hosts, and show the time that the engines alone need.

use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{Daemon, Host};
use serde_json::json;

use super::report::results::Results;
use super::report::samples::{Aim, ORCHD, Samples, in_turn, metric};
use super::report::table::Limit;
use super::run::Run;
use super::swarm::{self, DOCKER, Swarm};

/// Numbers of containers that are started at once.
const SIZES: [u64; 3] = [10, 30, 60];
const HOSTS: u8 = 3;
/// Number of containers that are replaced one after the other.
const REPLACED: u64 = 4;
/// Command that ends as soon as it gets SIGTERM. With a command that ignores SIGTERM, the time
/// until containers are gone would only show the grace period after which the engine kills them.
const OBEDIENT: [&str; 3] = ["sh", "-c", "trap exit TERM; sleep 1000000 & wait"];

const PLAIN: &str = "plain containers";
const AIM: Aim = Aim::Ratio(PLAIN, Limit::AtMost(1.15));

/// What starts the containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Starter {
    Engines,
    Orchestrator,
}

pub fn run(run: &mut Run) -> Result<Results> {
    let (lab, swarms) = swarm::start(&run.orchestrators(), HOSTS)?;
    let mut sides = vec![(PLAIN, &swarms[0], Starter::Engines)];
    for swarm in &swarms {
        swarm.make_network("bench")?;
        for host in swarm.hosts() {
            let plain = json!({ "Name": "plain", "Driver": "bridge" }).to_string();
            host.api(Daemon::Engine).post("/networks/create", &plain)?;
        }
        sides.push((&swarm.name, swarm, Starter::Orchestrator));
    }
    // Warms up, because all hosts still have to create the network.
    for &(_, swarm, starter) in &sides {
        once(swarm, starter, HOSTS.into())?;
    }
    let mut samples = Samples::of(ORCHD);
    for round in run.each_round() {
        for size in SIZES {
            for &(side, swarm, starter) in in_turn(round, &sides) {
                let (started, removed) = once(swarm, starter, size)?;
                samples.add(
                    metric(&format!("start {size} containers"), "s").aim(AIM),
                    side,
                    started,
                );
                samples.add(
                    metric(&format!("remove {size} containers"), "s"),
                    side,
                    removed,
                );
            }
        }
        let name = format!("rolling update of {REPLACED} containers");
        for &(side, swarm, starter) in in_turn(round, &sides) {
            samples.add(metric(&name, "s"), side, replace(swarm, starter)?);
        }
    }
    run.end(lab)?;
    let [plain, docker] =
        [PLAIN, DOCKER].map(|side| samples.ratio(metric("start 60 containers", "s"), side));
    let headline = format!(
        "starting 60 tasks takes {plain:.2} times as long as starting plain containers \
         concurrently, and {docker:.2} times as long as with Docker Swarm"
    );
    Ok(Results::new("Starting containers", headline).table("", samples.table()))
}

/// Starts `REPLACED` containers, replaces them one after the other, and removes them. Returns the
/// seconds that the replacing alone took.
fn replace(swarm: &Swarm, starter: Starter) -> Result<f64> {
    let first = *swarm.hosts().first().context("a lab has hosts")?;
    if starter != Starter::Engines {
        swarm.create_of(first, "few", REPLACED, Some("bench"), &OBEDIENT)?;
        swarm.running(first, "few", REPLACED, None)?;
        let began = Instant::now();
        swarm.update(first, "few", REPLACED)?;
        let replaced = began.elapsed().as_secs_f64();
        swarm.remove(first, "few")?;
        swarm.emptied()?;
        return Ok(replaced);
    }
    let mut started = on_each(swarm.hosts(), REPLACED, start)?;
    let began = Instant::now();
    for (host, id) in &mut started {
        let stop = format!("/containers/{id}/stop");
        let (status, words) = host.api(Daemon::Engine).post(&stop, "")?;
        ensure!(status == 204, "{status} {words}");
        start(*host)?;
    }
    let replaced = began.elapsed().as_secs_f64();
    for host in swarm.hosts() {
        let all = host.api(Daemon::Engine).want("/containers/json?all=1")?;
        for container in all.as_array().into_iter().flatten() {
            remove(*host, container["Id"].as_str().context("an id")?)?;
        }
    }
    Ok(replaced)
}

fn once(swarm: &Swarm, starter: Starter, containers: u64) -> Result<(f64, f64)> {
    let began = Instant::now();
    if starter == Starter::Engines {
        let started = on_each(swarm.hosts(), containers, start)?;
        let running = began.elapsed().as_secs_f64();
        let began = Instant::now();
        on_each_of(started, remove)?;
        return Ok((running, began.elapsed().as_secs_f64()));
    }
    let first = *swarm.hosts().first().context("a lab has hosts")?;
    swarm.create_of(first, "many", containers, Some("bench"), &OBEDIENT)?;
    swarm.running(first, "many", containers, None)?;
    let running = began.elapsed().as_secs_f64();
    let began = Instant::now();
    swarm.remove(first, "many")?;
    swarm.emptied()?;
    Ok((running, began.elapsed().as_secs_f64()))
}

fn remove(host: Host, container: &str) -> Result<()> {
    let path = format!("/containers/{container}?force=1&v=1");
    let removed = host.api(Daemon::Engine).request("DELETE", &path, "");
    let (status, words) = removed?;
    ensure!(status == 204, "{status} {words}");
    Ok(())
}

/// Starts one container directly with the host's engine, on the bridge network named `plain`.
/// Returns the container's id.
fn start(host: Host) -> Result<String> {
    let api = host.api(Daemon::Engine);
    let container = json!({
        "Image": "busybox:1.35", "Cmd": OBEDIENT, "StopTimeout": 1,
        "HostConfig": { "NetworkMode": "plain" },
    });
    let (status, made) = api.post("/containers/create", &container.to_string())?;
    ensure!(status == 201, "{status} {made}");
    let id = made["Id"].as_str().context("an id")?.to_owned();
    let (status, words) = api.post(&format!("/containers/{id}/start"), "")?;
    ensure!(status == 204, "{status} {words}");
    Ok(id)
}

/// Makes `times` calls of `act` in parallel, spread evenly over the hosts. Returns the host and the
/// result of each call. Fails if any call fails.
fn on_each(
    hosts: &[Host],
    times: u64,
    act: impl Fn(Host) -> Result<String> + Sync,
) -> Result<Vec<(Host, String)>> {
    let places = hosts.iter().cycle().take(usize::try_from(times)?);
    thread::scope(|scope| {
        let act = &act;
        let running: Vec<_> = places
            .map(|host| scope.spawn(move || anyhow::Ok((*host, act(*host)?))))
            .collect();
        let ended = running.into_iter().map(|thread| thread.join());
        ended
            .map(|made| made.unwrap_or_else(|_| anyhow::bail!("a thread panicked")))
            .collect()
    })
}

fn on_each_of(
    containers: Vec<(Host, String)>,
    act: impl Fn(Host, &str) -> Result<()> + Sync,
) -> Result<()> {
    thread::scope(|scope| {
        let act = &act;
        let running: Vec<_> = containers
            .iter()
            .map(|(host, id)| scope.spawn(move || act(*host, id)))
            .collect();
        let mut ended = running.into_iter().map(|thread| thread.join());
        ended.try_for_each(|done| done.unwrap_or_else(|_| anyhow::bail!("a thread panicked")))
    })
}
