//! Measures the cost of much data in few objects: long logs and large configs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use orch_lab::lab::Daemon;
use orch_lab::lab::http::Api;
use orch_lab::lab::processors::Processors;
use serde_json::json;

use super::SMALL;
use super::client::{Client, median, service, take_turns};
use crate::report::samples::{Aim, Metric, ORCHD, Samples, in_turn, metric};
use crate::report::table::Limit;
use crate::swarm::{Swarm, soon};

/// The aim for a time that should equal its baseline. These times vary by a tenth.
const NO_SLOWER: f64 = 1.1;
const WITH_CONFIGS: Metric = metric("start a task on a node with 80 configs of 1,000 KiB", "s")
    .aim(Aim::Ratio(SMALL, Limit::AtMost(NO_SLOWER)));

/// How long each kind of creation is measured in one turn.
const TURN: Duration = Duration::from_secs(4);
const LINES: usize = 200_000;
const READERS: usize = 10;
/// Number of turns in which changes are measured while clients read a log from the engine, and then
/// while they read it from the leader.
const TURNS: u32 = 3;
const CONFIGS: u32 = 80;
/// Length of a config's data in Base64. A config must be smaller than 1,000 KiB. Base64 has four
/// letters for three bytes.
const CONFIG_LETTERS: usize = (1_000 * 1_024 - 1) / 3 * 4;

pub fn measure(swarms: &[Swarm], small: &Swarm) -> Result<Samples> {
    let mut samples = Samples::of(ORCHD);
    let of_orchd = || swarms.iter().filter(|swarm| swarm.daemon == Daemon::Orchd);
    take_turns(1, of_orchd(), add_configs)?;
    take_turns(7, of_orchd().chain([small]), |client| {
        client.time_start(WITH_CONFIGS, &mut samples)
    })?;
    // Logs are measured last, because `logs` leaves each host with only half of the processors.
    logs(swarms, &mut samples)?;
    Ok(samples)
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

/// Starts a task with a long log. Returns that log at its engine, the leader and a follower.
fn write_log(swarm: &Swarm) -> Result<(Client<'_>, [Log; 3])> {
    let client = Client::of(swarm)?;
    let mut spec = service("talking");
    let script = format!("seq {LINES} | sed 's/^/line /'; sleep 1000000");
    spec["TaskTemplate"]["ContainerSpec"]["Command"] = json!(["sh", "-c", script]);
    let (container, _) = client.start(spec)?;
    let worker = swarm.worker();
    let path = format!("/containers/{container}/logs?stdout=1&stderr=1");
    let at_engine = Log(worker.api(Daemon::Engine), path);
    soon("the whole log", || at_engine.check())?;
    // Asks for the log with `details=1`, as Docker's client does. Each line then also has the ids
    // of its task and node.
    let path = "/services/talking/logs?stdout=1&stderr=1&details=1";
    let follower = swarm.follower_of(client.leader);
    let [at_leader, at_follower] =
        [client.leader, follower].map(|host| Log(swarm.api(host), path.to_owned()));
    at_leader.check().and(at_follower.check())?;
    Ok((client, [at_engine, at_leader, at_follower]))
}

fn logs(swarms: &[Swarm], samples: &mut Samples) -> Result<()> {
    let sides: Vec<_> = swarms.iter().map(write_log).collect::<Result<_>>()?;
    let mut add = |client: &Client, name: &str, unit, [engine, manager]: [f64; 2], aim| {
        samples.add(metric(name, unit), &client.swarm.name, manager);
        let relative = format!("{name}, relative to the engine");
        samples.add(
            metric(&relative, "ratio").at_most(aim),
            &client.swarm.name,
            manager / engine,
        );
    };
    for (client, [engine, leader, follower]) in (1..=TURNS).flat_map(|turn| in_turn(turn, &sides)) {
        let (leader, engine, follower) = (leader.read()?, engine.read()?, follower.read()?);
        for (manager, seconds) in [("the leader", leader), ("a follower", follower)] {
            let name = format!("read 200,000 log lines from {manager}");
            add(client, &name, "s", [engine, seconds], 2.0);
        }
    }
    // Gives the managers one half of the processors and the worker the other. Otherwise the
    // worker's engine would take processor time from the managers, which it cannot on separate
    // machines.
    let halves @ [of_managers, of_worker] = Processors::halves()?;
    for swarm in swarms {
        swarm
            .hosts()
            .iter()
            .try_for_each(|host| of_managers.bind(*host))?;
        of_worker.bind(swarm.worker())?;
    }
    for turn in 1..=TURNS {
        for (client, logs) in in_turn(turn, &sides) {
            let (mut batched, mut unbatched) = ([0.0; 2], [0.0; 2]);
            for source in in_turn(turn, 0..2) {
                beside_readers(&logs[source], halves, || {
                    batched[source] = median_of_turn(|| Ok(client.round("beside")?[0]))?;
                    unbatched[source] = median_of_turn(|| client.unbatched())?;
                    Ok(())
                })?;
            }
            for (kind, times) in [("service", batched), ("unbatched", unbatched)] {
                let name = format!("{kind} creation with ten log readers on the leader");
                add(client, &name, "ms", times, NO_SLOWER);
            }
        }
    }
    Ok(())
}

fn median_of_turn(measure: impl Fn() -> Result<f64>) -> Result<f64> {
    let began = Instant::now();
    median(std::iter::from_fn(|| {
        (began.elapsed() < TURN).then(&measure)
    }))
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
