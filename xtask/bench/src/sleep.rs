//! Measures how fast and how reliably a stack wakes, and what sleeping stacks cost.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, Host, Lab, Options};
use orch_lab::sleep::{self, await_stopped, connect, get};
use serde_json::json;
use xtask_base::wait::{self, secs};

use super::machine::Machine;
use super::results::Results;
use super::statistics::{Comparison, Figures};

const PORT: u16 = 8080;
/// The most seconds that waking may take longer than scaling from 0.
const AIM: f64 = 0.5;
const STACKS: usize = 200;
const SERVICES: usize = 5;
/// For how long the writes are counted.
const WINDOW: Duration = secs(30);

/// Measures the delay `rounds` times, and 200 connections for each.
pub fn run(rounds: u32) -> Result<Results> {
    let machine = Machine::look(&["dockerd"])?;
    let lab = Lab::up(Options::swarm(3))?;
    let hosts = lab.hosts();
    sleep::create(hosts[0], "nap", PORT)?;
    sleep::create(hosts[0], "scaled", PORT + 1)?;
    let samples: Result<Vec<Figures>> = (0..rounds).map(|_| first_byte(hosts)).collect();
    let delay = Comparison::of(samples?).context("there are rounds")?;
    let responses = sleep::race(hosts, ("nap", PORT), 10 * rounds)?;
    let writes = idle_writes(hosts[0])?;
    lab.down()?;

    let (scaled, woken) = (delay.baseline.median, delay.measured.median);
    let (total, tasks) = (
        responses.len(),
        BTreeSet::from_iter(responses.iter().flatten()).len(),
    );
    let errors = responses
        .iter()
        .filter_map(|response| response.as_ref().err());
    let failed = errors.inspect(|error| println!("bench: {error:#}")).count();
    let [slow, lossy, busy] = [woken - scaled > AIM, failed > 0, writes > 0]
        .map(|is_missed| if is_missed { ", **missed**" } else { "" });
    let page = format!(
        "# Sleeping stacks\n\n{}\n| measurement | result | aim |\n|---|---|---|\n\
         | first response after scaling from 0 (median) | {scaled:.2} s | |\n\
         | first response of a sleeping stack (median) | {woken:.2} s | {AIM} s more{slow} |\n\
         | failed connections around falling asleep | {failed} of {total}, to {tasks} successive \
         tasks | 0{lossy} |\n\
         | Raft writes in {} s, with {STACKS} sleeping stacks | {writes} | 0{busy} |\n",
        machine.markdown(),
        WINDOW.as_secs()
    );
    Ok(Results {
        subject: "sleep",
        machine: machine.short(),
        headline: Ok(format!(
            "a sleeping stack responds after {woken:.2} s (scaling from 0: {scaled:.2} s); \
             {failed} of {total} connections fail around falling asleep"
        )),
        page,
        others: Vec::new(),
    })
}

fn first_byte(hosts: &[Host]) -> Result<Figures> {
    let orchctl = |words| lab::orchctl(hosts[0]).words(words).ok();
    let request = |port| get(connect(&hosts[1].address(), port)?, "/hostname");
    orchctl("service scale -d scaled_web=0")?;
    orchctl("stack sleep nap")?;
    await_stopped(hosts, "scaled").and(await_stopped(hosts, "nap"))?;
    // The start of orchctl does not count.
    orchctl("service scale -d scaled_web=1")?;
    let began = Instant::now();
    while request(PORT + 1).is_err() {
        ensure!(
            began.elapsed() < secs(60),
            "the scaled service does not respond"
        );
        thread::sleep(Duration::from_millis(5));
    }
    let (scaled, began) = (began.elapsed(), Instant::now());
    request(PORT)?;
    Ok((scaled.as_secs_f64(), began.elapsed().as_secs_f64()).into())
}

fn idle_writes(manager: Host) -> Result<u64> {
    lab::orchctl(manager)
        .words("service rm nap_web scaled_web")
        .ok()?;
    let api = manager.api(Daemon::Orchd);
    for number in 0..STACKS * SERVICES {
        let stack = format!("s{}", number / SERVICES);
        let spec = json!({
            "Name": format!("{stack}_{number}"),
            "Labels": {"com.docker.stack.namespace": stack, "orch.sleep.after": "10s"},
            "Mode": {"Replicated": {"Replicas": 0}},
            "TaskTemplate": {"ContainerSpec": {"Image": "busybox:1.35"}},
        });
        let (status, body) = api.post("/services/create", &spec.to_string())?;
        ensure!(status == 201, "{body}");
    }
    wait::until("all stacks to sleep", secs(120), || {
        let stacks = lab::orchctl(manager).words("stack ls").ok()?;
        ensure!(stacks.matches("asleep for").count() == STACKS, "{stacks}");
        Ok(())
    })?;
    // The version of a new object is the index of its write.
    let write = |name: &str| {
        api.post(
            "/configs/create",
            &json!({"Name": name, "Data": "eA=="}).to_string(),
        )?;
        let version = api.want(&format!("/configs/{name}"))?["Version"]["Index"].as_u64();
        version.context("a config has no version")
    };
    let first = write("first")?;
    thread::sleep(WINDOW);
    Ok(write("last")? - first - 1)
}
