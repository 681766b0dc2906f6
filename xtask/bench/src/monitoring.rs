//! Measures what metrics and the web page cost a manager: memory and processor time while they are
//! not used, and the time of a scrape beside many services. Also measures the CPU time of sampling
//! the usage of tasks.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Host};

use super::process::{self, Process};
use super::report::results::Results;
use super::report::samples::{Aim, Metric, ORCHD, Samples, in_turn, metric};
use super::report::table::Limit;
use super::run::Run;
use super::swarm::{self, Kind, SLEEP, Swarm};

const METRICS: &str = "127.0.0.1:9325";
const PAGE: &str = "127.0.0.1:9324";
/// Number of running tasks while the idle daemon is measured.
const TASKS: u64 = 10;
/// Number of additional tasks whose sampling is measured.
const SAMPLED: u64 = 100;
/// Number of services beside which scrapes are measured.
const SERVICES: usize = 1_000;
const SCRAPES: usize = 50;

const BASELINE: &str = "baseline";
const MEMORY: Metric = metric("idle memory with metrics and the web UI", "MB").aim(adds(5.0));
const CPU: Metric = metric("idle CPU with metrics and the web UI", "% of a CPU").aim(adds(0.1));
const SAMPLING: Metric = metric("idle CPU with 100 more tasks", "% of a CPU").aim(adds(0.3));
const SCRAPE: Metric = metric("scrape with 1,000 services", "ms").at_most(20.0);

const fn adds(at_most: f64) -> Aim {
    Aim::Difference(BASELINE, Limit::AtMost(at_most))
}

pub fn run(run: &mut Run) -> Result<Results> {
    let (lab, swarms) = swarm::start(&[const { Kind::Orchd }; 3], 1)?;
    for swarm in &swarms {
        swarm.make_network("net")?;
        swarm.create_of(swarm.leader()?, "running", TASKS, Some("net"), &SLEEP)?;
        swarm.running(swarm.leader()?, "running", TASKS, None)?;
    }
    let crowded = &swarms[2];
    crowded.create(crowded.leader()?, "sampled", SAMPLED)?;
    crowded.running(crowded.leader()?, "sampled", SAMPLED, None)?;
    let mut samples = Samples::of(ORCHD);
    for round in run.each_round() {
        let pair = in_turn(round, &swarms[..2]);
        let daemons = [
            restart(pair[0], false)?,
            restart(pair[1], true)?,
            restart(crowded, false)?,
        ];
        let usages = process::idle(&daemons)?;
        for (side, serving, sampling) in [
            (BASELINE, usages[0], usages[0]),
            (ORCHD, usages[1], usages[2]),
        ] {
            samples.add(MEMORY, side, serving.megabytes);
            samples.add(CPU, side, serving.cpu_percent);
            samples.add(SAMPLING, side, sampling.cpu_percent);
        }
    }
    restart(&swarms[0], true)?;
    let host = swarms[0].leader()?;
    for number in 1..SERVICES {
        swarms[0].create(host, &format!("s{number}"), 0)?;
    }
    for _ in 0..SCRAPES {
        samples.add(SCRAPE, ORCHD, scrape(host)?);
    }
    run.end(lab)?;
    let [memory, cpu] = [MEMORY, CPU].map(|metric| samples.difference(metric, BASELINE));
    let headline = format!(
        "metrics and the web UI change an idle manager's memory by {memory:+.1} MB and its CPU \
         time by {cpu:+.2} %; a scrape with {SERVICES} services takes {:.1} ms",
        samples.median(SCRAPE, ORCHD)
    );
    Ok(Results::new("Metrics and the web UI", headline).table("", samples.table()))
}

/// Restarts the daemon. If it `serves` metrics and the page, both are fetched once, because a
/// daemon keeps some memory from that.
fn restart(swarm: &Swarm, serves: bool) -> Result<Process> {
    let host = swarm.leader()?;
    swarm.kill(host)?;
    let options = [
        format!("--metrics-addr={METRICS}"),
        format!("--ui-addr={PAGE}"),
    ];
    lab::start_with(host, if serves { &options } else { &[] })?;
    swarm.running(host, "running", TASKS, None)?;
    if serves {
        scrape(host)?;
        fetch(host, &format!("http://{PAGE}/"))?;
    }
    swarm.process(host)
}

/// Fetches the metrics. Returns the milliseconds that this took.
fn scrape(host: Host) -> Result<f64> {
    let (body, milliseconds) = fetch(host, &format!("http://{METRICS}/metrics"))?;
    ensure!(body.contains("\"running\""), "a service has no metrics");
    Ok(milliseconds)
}

/// Returns the answer's body, and the milliseconds from connecting until its end.
fn fetch(host: Host, url: &str) -> Result<(String, f64)> {
    let curl = host.cmd("curl")?.words("--silent --show-error --fail");
    let output = curl.args(["--write-out", "\n%{time_total}", url]).ok()?;
    let (body, seconds) = output.trim_end().rsplit_once('\n').context("curl's time")?;
    Ok((body.to_owned(), seconds.parse::<f64>()? * 1e3))
}
