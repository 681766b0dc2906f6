//! Measures how fast and how reliably a stack wakes, and what sleeping stacks cost.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, Host, Lab, Options};
use orch_lab::sleep::{self, await_stopped, connect, get};
use serde_json::json;
use xtask_base::wait::{self, secs};

use super::report::results::Results;
use super::report::samples::{Aim, Metric, ORCHD, Samples, metric};
use super::report::table::Limit;
use super::run::Run;

const PORT: u16 = 8080;
const SCALED: &str = "scaling from 0";
const DELAY: Metric = metric("first response of a sleeping stack", "s")
    .aim(Aim::Difference(SCALED, Limit::AtMost(0.5)));
const WRITES: Metric = metric("Raft writes in 30 s with 200 sleeping stacks", "total").at_most(0.0);
const STACKS: usize = 200;
const SERVICES: usize = 5;
/// For how long the writes are counted.
const WINDOW: Duration = secs(30);

pub fn run(run: &mut Run) -> Result<Results> {
    let lab = Lab::up(Options::swarm(3))?;
    let hosts = lab.hosts();
    sleep::create(hosts[0], "nap", PORT)?;
    sleep::create(hosts[0], "scaled", PORT + 1)?;
    let mut samples = Samples::of(ORCHD);
    run.each_round()
        .try_for_each(|_| first_byte(hosts, &mut samples))?;
    let responses = sleep::race(hosts, ("nap", PORT), 10 * run.rounds)?;
    samples.add(WRITES, ORCHD, idle_writes(hosts[0])? as f64);
    run.end(lab)?;

    let [scaled, woken] = [SCALED, ORCHD].map(|side| samples.median(DELAY, side));
    let (total, tasks) = (
        responses.len(),
        BTreeSet::from_iter(responses.iter().flatten()).len(),
    );
    let errors = responses
        .iter()
        .filter_map(|response| response.as_ref().err());
    let failed = errors.inspect(|error| println!("bench: {error:#}")).count();
    let name = format!("failed connections, of {total} during {tasks} sleep cycles");
    samples.add(metric(&name, "total").at_most(0.0), ORCHD, failed as f64);
    let headline = format!(
        "a sleeping stack responds after {woken:.2} s (scaling from 0: {scaled:.2} s); {failed} of \
         {total} connections fail while it goes to sleep"
    );
    Ok(Results::new("Sleeping stacks", headline).table("", samples.table()))
}

fn first_byte(hosts: &[Host], samples: &mut Samples) -> Result<()> {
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
    samples.add(DELAY, ORCHD, began.elapsed().as_secs_f64());
    samples.add(DELAY, SCALED, scaled.as_secs_f64());
    Ok(())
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
