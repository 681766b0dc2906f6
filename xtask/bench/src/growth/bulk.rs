//! Measures the cost of much data in few objects: long logs and large configs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use orch_lab::lab::Daemon;
use orch_lab::lab::http::Api;
use orch_lab::lab::processors::Processors;
use serde_json::json;

use super::client::{APART, Client, ROUNDS, median, on_network, service, soon};
use super::{Metric, Point, metric};
use crate::swarm::{Kind, Swarm};

pub const ENGINE_LOG: Metric = metric("read 200,000 log lines from the task's engine", "s");
pub const LEADER_LOG: Metric = metric("read the service's log from the leader", "s");
pub const FOLLOWER_LOG: Metric = metric("read the service's log from a follower", "s");
/// Time to create a service while ten clients read a long log: first from the task's engine, then
/// from the leader. Changes follow each other without a pause, and so keep the managers' processors
/// busy.
pub const BUSY: [Metric; 2] = [
    metric("create a service with ten log readers on the engine", "ms"),
    metric("create a service with ten log readers on the leader", "ms"),
];
/// Time to create a service after a pause, while ten clients read a long log: first from the task's
/// engine, then from the leader. [`BUSY`] is the same without the pause.
pub const ALONE: [Metric; 2] = [
    metric("unbatched creation with log readers on the engine", "ms"),
    metric("unbatched creation with log readers on the leader", "ms"),
];
pub const START: Metric = metric("start a task", "s");
pub const BESIDE_CONFIGS: Metric = metric("start a task with 80 configs of 1,000 KiB", "s");

const LINES: usize = 200_000;
const READERS: usize = 10;
/// Number of turns in which changes are measured while clients read a log from the engine, and then
/// while they read it from the leader.
const TURNS: usize = 3;
const CONFIGS: u32 = 80;
/// Length of a config's data in Base64. A config must be smaller than 1,000 KiB. Base64 has four
/// letters for three bytes.
const CONFIG_LETTERS: usize = (1_000 * 1_024 - 1) / 3 * 4;

pub fn measure(swarm: &Swarm, kind: Kind) -> Result<Point> {
    let client = Client::prepare(swarm)?;
    let mut point = Point::at(1);
    point.add(START, client.starts()?);
    // Large configs are not measured with Docker Swarm, because their aim compares orchd's starts
    // with and without them.
    if kind == Kind::Orchd {
        add_configs(&client)?;
        point.add(BESIDE_CONFIGS, client.starts()?);
    }
    // Logs are measured last, because `logs` leaves each host with only half of the processors.
    logs(swarm, &client, &mut point)?;
    Ok(point)
}

/// The API and the path from which the log of a container or of a service is read.
struct Log(Api, String);

impl Log {
    /// Reads all lines, and returns the seconds that this took.
    fn read(&self) -> Result<f64> {
        let began = Instant::now();
        let log = self.0.text("GET", &self.1, "")?;
        let seconds = began.elapsed().as_secs_f64();
        ensure!(
            log.ends_with(&format!("{LINES}\n")),
            "{}: the end is missing",
            self.1
        );
        Ok(seconds)
    }

    /// Fails unless the log has exactly [`LINES`] lines.
    fn check(&self) -> Result<()> {
        let lines = self.0.text("GET", &self.1, "")?.matches("line ").count();
        ensure!(lines == LINES, "{}: {lines} of {LINES} lines", self.1);
        Ok(())
    }
}

fn logs(swarm: &Swarm, client: &Client, point: &mut Point) -> Result<()> {
    let mut spec = service("talking");
    let script = format!("seq {LINES} | sed 's/^/line /'; sleep 1000000");
    spec["TaskTemplate"]["ContainerSpec"]["Command"] = json!(["sh", "-c", script]);
    let (container, _) = client.start(spec)?;
    let worker = swarm.hosts().last().context("a lab has hosts")?;
    let path = format!("/containers/{container}/logs?stdout=1&stderr=1");
    let at_engine = Log(worker.api(Daemon::Engine), path);
    soon("the whole log", || at_engine.check())?;
    // Asks for the log with `details=1`, as Docker's client does. Each line then also has the ids
    // of its task and node.
    let path = "/services/talking/logs?stdout=1&stderr=1&details=1";
    let follower = swarm.hosts().iter().find(|host| **host != client.leader);
    let follower = *follower.context("a lab has hosts")?;
    let [at_leader, at_follower] =
        [client.leader, follower].map(|host| Log(swarm.api(host), path.to_owned()));
    for (metric, log) in [
        (ENGINE_LOG, &at_engine),
        (LEADER_LOG, &at_leader),
        (FOLLOWER_LOG, &at_follower),
    ] {
        log.check()?;
        point.add(metric, median((0..3).map(|_| log.read()))?);
    }
    // Gives the managers one half of the processors and the worker the other. Otherwise the
    // worker's engine would take processor time from the managers, which it cannot on separate
    // machines.
    let halves @ [of_managers, of_worker] = Processors::halves()?;
    for host in swarm.hosts() {
        let half = if host == worker {
            of_worker
        } else {
            of_managers
        };
        half.bind(*host)?;
    }
    // Measures in turns beside readers of the engine's log and of the leader's, so that changes in
    // the machine's speed affect both alike.
    let mut times: [Times; 2] = Default::default();
    for _ in 0..TURNS {
        for (times, log) in times.iter_mut().zip([&at_engine, &at_leader]) {
            beside_readers(log, halves, || times.measure(client))?;
        }
    }
    for (index, Times { busy, alone }) in times.into_iter().enumerate() {
        point.add(BUSY[index], median(busy.into_iter().map(Ok))?);
        point.add(ALONE[index], median(alone.into_iter().map(Ok))?);
    }
    Ok(())
}

/// Milliseconds of each creation of a service while clients read a log. `busy` has the creations
/// that follow other changes at once, and `alone` those that come after a pause.
#[derive(Default)]
struct Times {
    busy: Vec<f64>,
    alone: Vec<f64>,
}

impl Times {
    fn measure(&mut self, client: &Client) -> Result<()> {
        for round in 0..ROUNDS {
            let [created, ..] = client.round(&format!("beside{round}"))?;
            self.busy.push(created);
        }
        for _ in 0..ROUNDS / 2 {
            thread::sleep(APART);
            let created = client.create("services", &on_network("alone"))?;
            self.alone.push(created);
            client.remove("services", "alone")?;
        }
        Ok(())
    }
}

/// Runs `work` on the managers' processors, while many clients on the worker's processors read a
/// log again and again.
fn beside_readers(
    log: &Log,
    [of_managers, of_worker]: [Processors; 2],
    work: impl FnOnce() -> Result<()> + Send,
) -> Result<()> {
    let is_over = AtomicBool::new(false);
    let read = || -> Result<()> {
        of_worker.bind_this_thread()?;
        while !is_over.load(Ordering::Relaxed) {
            log.read()?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let readers: Vec<_> = (0..READERS).map(|_| scope.spawn(read)).collect();
        let working = scope.spawn(|| of_managers.bind_this_thread().and_then(|()| work()));
        let worked = working.join();
        is_over.store(true, Ordering::Relaxed);
        for reader in readers {
            reader.join().map_err(|_| anyhow!("a reader panicked"))??;
        }
        worked.map_err(|_| anyhow!("the work beside the readers panicked"))?
    })
}

/// Starts a task with many large configs on the worker.
fn add_configs(client: &Client) -> Result<()> {
    let mut mounts = Vec::new();
    for number in 0..CONFIGS {
        let name = format!("large{number}");
        let data = format!("{number:04}{}", "A".repeat(CONFIG_LETTERS - 4));
        let config = format!(r#"{{"Name":"{name}","Data":"{data}"}}"#);
        let (status, answer) = client.api.post("/configs/create", &config)?;
        ensure!(status == 201, "{name}: {status} {answer}");
        let file = json!({ "Name": format!("/{name}"), "UID": "0", "GID": "0", "Mode": 0o444 });
        mounts.push(json!({ "ConfigID": answer["ID"], "ConfigName": name, "File": file }));
    }
    let mut spec = service("configured");
    spec["TaskTemplate"]["ContainerSpec"]["Configs"] = json!(mounts);
    client.start(spec).map(drop)
}
