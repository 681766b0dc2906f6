//! Measures how long it takes until containers run, and until they are gone, for services of orchd
//! and of Docker Swarm. Right before each service, the same number of plain containers is measured.
//! These are started all at once, and show the time that the engines alone need.
//!
//! The lab has three hosts. The plain containers use one network, and the services' containers use
//! another one.

use std::fmt::Write as _;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{Daemon, Host};
use serde::Serialize;
use serde_json::json;

use super::machine::Machine;
use super::results::{self, Results};
use super::statistics::{Comparison, Figures, Summary};
use super::swarm::{Kind, Swarm};

/// Numbers of containers that are started at once.
const SIZES: [u64; 3] = [10, 30, 60];
const HOSTS: u8 = 3;
/// Number of containers that are replaced one after the other.
const REPLACED: u64 = 4;
/// Command that ends as soon as it gets SIGTERM. With a command that ignores SIGTERM, the time
/// until containers are gone would only show the grace period after which the engine kills them.
const OBEDIENT: [&str; 3] = ["sh", "-c", "trap exit TERM; sleep 1000000 & wait"];

/// The starter of the measured containers: the engines alone (plain containers), Docker Swarm or
/// orchd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
enum Starter {
    Engines,
    Swarm,
    Orchd,
}

/// The action that is measured, with its number of containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
enum What {
    /// Start this number of containers at once, and wait until all of them run.
    Run(u64),
    /// Remove this number of running containers at once, and wait until all of them are gone.
    End(u64),
    /// Stop one container and start another one, until all have been replaced.
    Replace(u64),
}

/// Times of one action, for a service and for plain containers.
#[derive(Debug, Clone, Serialize)]
struct Line {
    #[serde(rename = "who")]
    starter: Starter,
    what: What,
    /// For each round: the seconds that the plain containers took, and those that the service took
    /// right after them.
    pairs: Vec<(f64, f64)>,
}

impl Line {
    /// Compares the service with the plain containers. `None` if nothing was measured.
    fn comparison(&self) -> Option<Comparison> {
        Comparison::of(self.pairs.iter().copied().map(Figures::from))
    }
}

/// Measures starting, removing and replacing containers with Docker Swarm and with orchd, in
/// `rounds` rounds. Returns the results without saving them.
pub fn run(rounds: u32) -> Result<Results> {
    let machine = Machine::look(&["dockerd"])?;
    let lines = measure(rounds)?;
    Ok(Results {
        subject: "starting",
        machine: machine.short(),
        headline: headline(&lines),
        page: markdown(&machine, &lines)?,
        others: vec![("json", results::json(&lines)?)],
    })
}

fn measure(rounds: u32) -> Result<Vec<Line>> {
    let mut lines = Vec::new();
    for round in 1..=rounds {
        println!("bench: round {round} of {rounds}");
        for (kind, starter) in [
            (Kind::Docker, Starter::Swarm),
            (Kind::Orchd, Starter::Orchd),
        ] {
            let lab = kind.lab(HOSTS)?;
            let swarm = Swarm::of(kind, lab.hosts())?;
            swarm.make_network("bench")?;
            for host in swarm.hosts() {
                let plain = json!({ "Name": "plain", "Driver": "bridge" }).to_string();
                host.api(Daemon::Engine).post("/networks/create", &plain)?;
            }
            // Warms up: starts and removes containers once without measuring, because the last host
            // has only just joined, and all hosts still have to make the network.
            for starter in [Starter::Engines, starter] {
                once(&swarm, starter, HOSTS.into())?;
            }
            for containers in SIZES {
                let (plain_run, plain_end) = once(&swarm, Starter::Engines, containers)?;
                let (run, end) = once(&swarm, starter, containers)?;
                note(&mut lines, starter, What::Run(containers), (plain_run, run));
                note(&mut lines, starter, What::End(containers), (plain_end, end));
            }
            let replaced = (
                replace(&swarm, Starter::Engines)?,
                replace(&swarm, starter)?,
            );
            note(&mut lines, starter, What::Replace(REPLACED), replaced);
            lab.down()?;
        }
    }
    Ok(lines)
}

fn note(lines: &mut Vec<Line>, starter: Starter, what: What, pair: (f64, f64)) {
    println!(
        "  {starter:?}, {what:?}: {:.2} s, plain {:.2} s",
        pair.1, pair.0
    );
    match lines
        .iter_mut()
        .find(|l| (l.starter, l.what) == (starter, what))
    {
        Some(line) => line.pairs.push(pair),
        None => lines.push(Line {
            starter,
            what,
            pairs: vec![pair],
        }),
    }
}

/// The main results as one sentence: how long a start takes compared with plain containers, from
/// the smallest to the largest ratio of all [`SIZES`].
fn headline(lines: &[Line]) -> Result<String> {
    let range = |starter: Starter| {
        let started = |line: &&Line| line.starter == starter && matches!(line.what, What::Run(_));
        let all = lines.iter().filter(started).filter_map(Line::comparison);
        let ratios = Summary::of(all.map(|comparison| comparison.ratio.median));
        let Summary { min, max, .. } =
            ratios.with_context(|| format!("not measured: {starter:?}"))?;
        anyhow::Ok(format!("{min:.2} to {max:.2} times"))
    };
    Ok(format!(
        "starting a service's containers takes {} as long as starting plain ones concurrently \
         (Docker Swarm: {})",
        range(Starter::Orchd)?,
        range(Starter::Swarm)?
    ))
}

/// The page of results in Markdown: the machine, an explanation, and a table with a row for each
/// action and number of containers.
fn markdown(machine: &Machine, lines: &[Line]) -> Result<String> {
    let mut text = format!("# Containers\n\n{}\n", machine.markdown());
    text += "Seconds until all containers are running, and until all are removed, on three nodes \
             on one machine: plain containers started concurrently, a Docker Swarm service, and \
             an orchd service. Each has its own network. Replaced: one at a time, stop-first, as \
             in a rolling update. Medians; in parentheses, the ratio to the plain containers \
             started just before.\n\n\
             | containers | | plain | Swarm | orchd |\n|---|---|---|---|---|\n";
    for of_orchd in lines.iter().filter(|line| line.starter == Starter::Orchd) {
        let comparison = |starter: Starter| {
            let mut lines = lines.iter().filter(|line| line.what == of_orchd.what);
            let line = lines.find(|line| line.starter == starter);
            line.and_then(Line::comparison).context("a sample")
        };
        let (swarm, orchd) = (comparison(Starter::Swarm)?, comparison(Starter::Orchd)?);
        let shown = |c: Comparison| format!("{:.1} ({:.2})", c.measured.median, c.ratio.median);
        let plain = orchd.baseline.median;
        let (swarm, orchd) = (shown(swarm), shown(orchd));
        let (size, what) = match of_orchd.what {
            What::Run(size) => (size, "running"),
            What::End(size) => (size, "removed"),
            What::Replace(size) => (size, "replaced"),
        };
        writeln!(text, "| {size} | {what} | {plain:.1} | {swarm} | {orchd} |")?;
    }
    Ok(text)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headline_has_the_range_of_start_times_relative_to_plain_containers() {
        let line = |starter, what, seconds| Line {
            starter,
            what,
            pairs: vec![(10.0, seconds)],
        };
        let lines = [
            line(Starter::Swarm, What::Run(10), 17.4),
            line(Starter::Swarm, What::Run(60), 12.5),
            line(Starter::Orchd, What::Run(10), 11.5),
            line(Starter::Orchd, What::Run(60), 10.9),
            line(Starter::Orchd, What::End(60), 99.0),
        ];
        assert_eq!(
            headline(&lines).unwrap(),
            "starting a service's containers takes 1.09 to 1.15 times as long as starting plain \
             ones concurrently (Docker Swarm: 1.25 to 1.74 times)"
        );
        assert!(headline(&lines[..2]).is_err());
    }
}
