//! Measures what metrics and the web page cost a manager: memory and processor time while they are
//! not used, and the time of a scrape beside many services. Also measures the CPU time of sampling
//! the usage of tasks.

use std::fmt::Write as _;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Host};

use super::machine::Machine;
use super::results::Results;
use super::statistics::Summary;
use super::swarm::{Kind, SLEEP, Swarm};

const METRICS: &str = "127.0.0.1:9325";
const PAGE: &str = "127.0.0.1:9324";
/// Number of running tasks while the idle daemon is measured.
const TASKS: u64 = 10;
/// Number of additional tasks whose sampling is measured.
const SAMPLED: u64 = 100;
/// Number of services beside which scrapes are measured.
const SERVICES: usize = 1_000;
const SCRAPES: usize = 50;
/// Pause after a daemon's start, so that its work at the start is not measured.
const SETTLING: Duration = Duration::from_secs(10);
/// Time over which the idle daemon's processor time is measured.
const IDLE: Duration = Duration::from_secs(20);

/// Upper limits for the cost of metrics and the page: an idle manager's additional MB, its
/// additional percent of one CPU, the milliseconds of a scrape, and the percent of one CPU
/// for [`SAMPLED`] tasks.
const AIMS: [f64; 4] = [5.0, 0.1, 20.0, 0.3];

/// The memory and processor time that an idle daemon uses.
#[derive(Debug, Clone, Copy)]
struct Usage {
    megabytes: f64,
    /// Processor time that the idle daemon uses, in percent of one processor.
    processor: f64,
}

/// Measures an idle manager with and without metrics and the web page, `rounds` times. Then
/// measures how long a scrape of the metrics takes.
pub fn run(rounds: u32) -> Result<Results> {
    let machine = Machine::look(&["dockerd"])?;
    let lab = Kind::Orchd.lab(1)?;
    let swarm = Swarm::of(Kind::Orchd, lab.hosts())?;
    let host = *swarm.hosts().first().context("a lab has hosts")?;
    swarm.make_network("net")?;
    swarm.create_of(host, "running", TASKS, Some("net"), &SLEEP)?;
    swarm.running(host, "running", TASKS, None)?;
    let mut pairs = Vec::new();
    for round in 1..=rounds {
        println!("bench: round {round} of {rounds}");
        pairs.push((idle(&swarm, host, false)?, idle(&swarm, host, true)?));
    }
    let sampling = sampling_cost(&swarm, host, rounds)?;
    for number in 1..SERVICES {
        swarm.create_of(host, &format!("s{number}"), 0, None, &SLEEP)?;
    }
    let scrapes = (0..SCRAPES).map(|_| scrape(host));
    let scrapes = scrapes.collect::<Result<Vec<f64>>>()?;
    lab.down()?;

    let more = |of: fn(&Usage) -> f64| Summary::of(pairs.iter().map(|(off, on)| of(on) - of(off)));
    let figures = [
        more(|usage| usage.megabytes).context("there are rounds")?,
        more(|usage| usage.processor).context("there are rounds")?,
        Summary::of(scrapes).context("there are scrapes")?,
        sampling,
    ];
    let [memory, processor, scrape, _] = figures.map(|figure| figure.median);
    Ok(Results {
        subject: "monitoring",
        machine: machine.short(),
        headline: Ok(format!(
            "metrics and the web UI change an idle manager's memory by {memory:+.1} MB and its \
             CPU time by {processor:+.2} %; a scrape with {SERVICES} services takes \
             {scrape:.1} ms"
        )),
        page: markdown(&machine, figures)?,
        others: Vec::new(),
    })
}

/// Restarts the daemon and measures it while it is idle. If it `serves` metrics and the page, both
/// are fetched once first, because a daemon keeps some memory from that.
fn idle(swarm: &Swarm, host: Host, serves: bool) -> Result<Usage> {
    swarm.kill(host)?;
    let options = [
        format!("--metrics-addr={METRICS}"),
        format!("--ui-addr={PAGE}"),
    ];
    // Without this variable, orchd's allocator keeps up to 20 MB that were freed during the start,
    // for a time that varies.
    let frees_at_once = ["MIMALLOC_PURGE_DELAY=0".to_owned()];
    lab::start_with_variables(host, &frees_at_once, if serves { &options } else { &[] })?;
    swarm.running(host, "running", TASKS, None)?;
    if serves {
        scrape(host)?;
        fetch(host, &format!("http://{PAGE}/"))?;
    }
    thread::sleep(SETTLING);
    Ok(Usage {
        processor: cpu_percent(swarm, host)?,
        megabytes: swarm.memory(host)?,
    })
}

/// Returns the daemon's CPU time during [`IDLE`], in percent of one CPU.
fn cpu_percent(swarm: &Swarm, host: Host) -> Result<f64> {
    let (began, before) = (Instant::now(), swarm.used(host)?);
    thread::sleep(IDLE);
    Ok((swarm.used(host)? - before) / began.elapsed().as_secs_f64() * 100.0)
}

/// Returns the CPU time that [`SAMPLED`] more tasks add to an idle daemon. That is an upper bound
/// for sampling, because it includes all other periodic work for a task.
fn sampling_cost(swarm: &Swarm, host: Host, rounds: u32) -> Result<Summary> {
    let measure = || -> Result<Vec<f64>> {
        thread::sleep(SETTLING);
        (0..rounds).map(|_| cpu_percent(swarm, host)).collect()
    };
    let without = Summary::of(measure()?).context("there are rounds")?;
    swarm.create_of(host, "sampled", SAMPLED, None, &SLEEP)?;
    swarm.running(host, "sampled", SAMPLED, None)?;
    let with = measure()?;
    swarm.remove(host, "sampled")?;
    Summary::of(with.iter().map(|with| with - without.median)).context("there are rounds")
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

fn markdown(machine: &Machine, figures: [Summary; 4]) -> Result<String> {
    let mut text = format!("# Metrics and the web UI\n\n{}\n", machine.markdown());
    writeln!(
        text,
        "One manager, release build. For the first two rows it runs {TASKS} tasks, and is \
         started alternately with and without `--metrics-addr` and `--ui-addr`; its allocator \
         returns freed memory at once. The services of the \
         third row have no tasks. Medians, with the range in parentheses.\n\n\
         | | measured | aim | |\n|---|---|---|---|"
    )?;
    let names = [
        "additional memory when idle (MB)".to_owned(),
        "additional CPU time when idle (% of one CPU)".to_owned(),
        format!("a scrape with {SERVICES} services (ms)"),
        format!("additional CPU time with {SAMPLED} more tasks (% of one CPU)"),
    ];
    for ((name, Summary { median, min, max }), aim) in names.iter().zip(figures).zip(AIMS) {
        let verdict = if median <= aim { "met" } else { "**missed**" };
        let measured = format!("{median:.2} ({min:.2} to {max:.2})");
        writeln!(text, "| {name} | {measured} | at most {aim} | {verdict} |")?;
    }
    Ok(text)
}
