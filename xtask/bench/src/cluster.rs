//! Compares orchd's managers with Docker Swarm's. Both swarms have three managers and a worker in
//! the same kind of lab, and are measured one after the other.

use std::fmt::Write as _;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::Host;
use orch_lab::lab::host::set_link;
use serde::Serialize;
use serde_json::Value;
use xtask_base::wait::{self, secs};

use super::machine::Machine;
use super::results::{self, Results};
use super::statistics::{Comparison, Figures, Summary};
use super::swarm::{Kind, LONG, SLEEP, Swarm};

/// Number of tasks that run while the idle leader is measured.
const TASKS: u64 = 60;
/// Number of tasks of the service that runs while one of its hosts is cut off.
const SPREAD: u64 = 4;
/// How long the processor time of an idle leader is measured.
const IDLE: Duration = Duration::from_secs(20);
/// How long writes are counted.
const WRITING: Duration = Duration::from_secs(3);
/// Number of timed requests for the list of services, and again for the list of tasks.
const LISTS: u32 = 500;

/// A figure that is measured. `aim` is the highest value that orchd should have.
#[derive(Debug, Clone, Copy, Serialize)]
struct Metric {
    name: &'static str,
    unit: &'static str,
    aim: Option<f64>,
}

const fn metric(name: &'static str, unit: &'static str, aim: Option<f64>) -> Metric {
    Metric { name, unit, aim }
}

/// All figures that are measured, in the order of the rows in the table of results.
const METRICS: [Metric; 10] = [
    metric("`docker swarm init`", "s", Some(0.7)),
    metric("time to start a service with 60 tasks", "s", None),
    metric("leader memory, idle with 60 tasks", "MB", Some(60.0)),
    metric("leader CPU, idle with 60 tasks", "% of a CPU", Some(0.5)),
    metric("list services on the leader", "ms", Some(10.0)),
    metric("list tasks on the leader", "ms", Some(10.0)),
    metric("sequential writes", "per s", None),
    metric("time to detect a partitioned node", "s", Some(2.0)),
    metric(
        "failover of its only task, including container start",
        "s",
        Some(5.0),
    ),
    metric("first write after the leader is killed", "s", Some(1.5)),
];

/// A metric and its results.
#[derive(Debug, Serialize)]
struct Line {
    metric: Metric,
    comparison: Comparison,
}

/// Measures Docker Swarm and orchd, each in `rounds` rounds.
pub fn run(rounds: u32) -> Result<Results> {
    let machine = Machine::look(&["dockerd"])?;
    let lines = measure(rounds)?;
    Ok(Results {
        subject: "cluster",
        machine: machine.short(),
        headline: headline(&lines),
        page: markdown(&machine, &lines)?,
        others: vec![("json", results::json(&lines)?)],
    })
}

fn measure(rounds: u32) -> Result<Vec<Line>> {
    let mut samples: Vec<Vec<(f64, f64)>> = METRICS.iter().map(|_| Vec::new()).collect();
    for number in 1..=rounds {
        println!("bench: round {number} of {rounds}");
        // In every second round, orchd is measured first, so that neither orchd nor Docker Swarm
        // has an advantage.
        let (docker, orchd) = if number.is_multiple_of(2) {
            let orchd = one(Kind::Orchd)?;
            (one(Kind::Docker)?, orchd)
        } else {
            (one(Kind::Docker)?, one(Kind::Orchd)?)
        };
        for (index, pair) in docker.into_iter().zip(orchd).enumerate() {
            let Metric { name, unit, .. } = METRICS[index];
            println!("  {name}: Docker {:.3}, orchd {:.3} {unit}", pair.0, pair.1);
            samples[index].push(pair);
        }
    }
    let lines = METRICS.into_iter().zip(samples).map(|(metric, pairs)| {
        let comparison =
            Comparison::of(pairs.into_iter().map(Figures::from)).context("there is a sample")?;
        Ok(Line { metric, comparison })
    });
    lines.collect()
}

/// The main results as one sentence: the last four of [`METRICS`].
fn headline(lines: &[Line]) -> Result<String> {
    let [.., writes, missed, replaced, led] = lines else {
        anyhow::bail!("four metrics are needed");
    };
    let [missed, replaced, led] = [missed, replaced, led].map(|line| {
        let (orchd, docker) = (line.comparison.measured, line.comparison.baseline);
        format!(
            "{:.1} s (Docker Swarm: {:.1} s)",
            orchd.median, docker.median
        )
    });
    Ok(format!(
        "once the leader is killed, the next write is accepted after {led}; a partitioned node \
         is detected after {missed}, and its task runs elsewhere after {replaced}; a leader \
         accepts {:.2} times as many sequential writes",
        writes.comparison.ratio.median
    ))
}

/// The page of results in Markdown: the machine, an explanation, and a table with a row for each
/// metric.
fn markdown(machine: &Machine, lines: &[Line]) -> Result<String> {
    let mut text = format!("# Managers\n\n{}\n", machine.markdown());
    text += "Docker Swarm and orchd run in turn on one machine, each with three managers and a \
             worker. Medians, with the range in parentheses. The leader is one process: for \
             Docker the whole engine, which also manages its node's containers; for orchd only \
             the daemon.\n\n\
             | what | unit | Docker Swarm | orchd | ratio | aim | \
             |\n|---|---|---|---|---|---|---|\n";
    for Line { metric, comparison } in lines {
        let shown = |s: Summary| format!("{:.2} ({:.2}–{:.2})", s.median, s.min, s.max);
        let (aim, verdict) = match metric.aim {
            None => (String::new(), ""),
            Some(aim) if comparison.measured.median <= aim => (format!("≤ {aim}"), "met"),
            Some(aim) => (format!("≤ {aim}"), "**missed**"),
        };
        let [docker, orchd, ratio] =
            [comparison.baseline, comparison.measured, comparison.ratio].map(shown);
        let Metric { name, unit, .. } = metric;
        writeln!(
            text,
            "| {name} | {unit} | {docker} | {orchd} | {ratio} | {aim} | {verdict} |"
        )?;
    }
    Ok(text)
}

/// Measures Docker Swarm or orchd. The figures are in the order of [`METRICS`].
fn one(kind: Kind) -> Result<[f64; 10]> {
    let lab = kind.lab(4)?;
    let swarm = Swarm::of(kind, lab.hosts())?;
    let figures = swarm.measure();
    lab.down()?;
    figures.with_context(|| format!("{kind:?}"))
}

impl Swarm<'_> {
    fn measure(&self) -> Result<[f64; 10]> {
        let [leader, other, .., worker] = self.hosts() else {
            anyhow::bail!("a lab of four hosts");
        };
        // The tasks get a network, so that the measured list of tasks contains networks too.
        self.make_network("idle")?;
        let started = Instant::now();
        self.create_of(*leader, "idle", TASKS, Some("idle"), &SLEEP)?;
        self.running(*leader, "idle", TASKS, None)?;
        let run = started.elapsed().as_secs_f64();
        thread::sleep(secs(10));
        let processor = self.idle(*leader)?;
        let memory = self.memory(*leader)?;
        let services = self.list(*leader, "/services", LISTS)?;
        let tasks = self.list(*leader, "/tasks", LISTS)?;
        let writes = self.writes(*leader)?;
        self.remove(*leader, "idle")?;
        self.emptied()?;
        self.create(*leader, "spread", SPREAD)?;
        self.running(*leader, "spread", SPREAD, None)?;
        let (missed, replaced) = self.lose(*leader, *worker)?;
        let led = self.lose_leader(*leader, *other)?;
        Ok([
            self.init, run, memory, processor, services, tasks, writes, missed, replaced, led,
        ])
    }

    /// Processor time of the idle leader, in percent of one processor.
    fn idle(&self, leader: Host) -> Result<f64> {
        let before = self.used(leader)?;
        let began = Instant::now();
        thread::sleep(IDLE);
        let used = self.used(leader)? - before;
        Ok(used / began.elapsed().as_secs_f64() * 100.0)
    }

    fn writes(&self, leader: Host) -> Result<f64> {
        let began = Instant::now();
        let mut count = 0_u32;
        while began.elapsed() < WRITING {
            self.create(leader, &format!("w{count}"), 0)?;
            count += 1;
        }
        Ok(f64::from(count) / began.elapsed().as_secs_f64())
    }

    /// Disconnects `worker`. Returns the seconds from then until the leader no longer lists it as
    /// ready, and until its task runs on another host. Connects `worker` again before it returns.
    fn lose(&self, leader: Host, worker: Host) -> Result<(f64, f64)> {
        let node = |nodes: &Value| {
            let mut nodes = nodes.as_array().into_iter().flatten();
            nodes
                .find(|n| n["Description"]["Hostname"] == *worker.name())
                .cloned()
        };
        let api = self.api(leader);
        let id = node(&api.want("/nodes")?).context("the worker is a node")?["ID"].clone();
        set_link(worker, false)?;
        let began = Instant::now();
        wait::until("the host to be missed", LONG, || {
            let node = node(&api.want("/nodes")?).context("the worker is a node")?;
            ensure!(node["Status"]["State"] != "ready", "ready");
            Ok(())
        })?;
        let missed = began.elapsed().as_secs_f64();
        self.running(leader, "spread", SPREAD, id.as_str())?;
        let replaced = began.elapsed().as_secs_f64();
        set_link(worker, true)?;
        Ok((missed, replaced))
    }

    fn lose_leader(&self, leader: Host, other: Host) -> Result<f64> {
        self.kill(leader)?;
        let began = Instant::now();
        wait::until("a write to be accepted", LONG, || {
            self.create(other, "after", 0)
        })?;
        Ok(began.elapsed().as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headline_compares_recovery_times_and_the_write_rate_with_those_of_docker_swarm() {
        let medians = [(200.0, 240.0), (13.37, 1.63), (18.68, 4.3), (14.56, 0.52)];
        let lines = medians.map(|pair| Line {
            metric: METRICS[0],
            comparison: Comparison::of([Figures::from(pair)]).unwrap(),
        });
        assert_eq!(
            headline(&lines).unwrap(),
            "once the leader is killed, the next write is accepted after 0.5 s (Docker Swarm: \
             14.6 s); a partitioned node is detected after 1.6 s (Docker Swarm: \
             13.4 s), and its task runs elsewhere after 4.3 s (Docker Swarm: 18.7 s); a leader \
             accepts 1.20 times as many sequential writes"
        );
        assert!(headline(&lines[1..]).is_err());
    }
}
