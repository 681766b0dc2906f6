//! Step 6 of the user's story: a service gets more tasks, one of its tasks is killed, and then the
//! service has no tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use xtask_base::cmd::Output;
use xtask_base::wait;

use super::cluster::Task;
use super::stage::{SOON, Stage, ensure};

/// Step 6: checks that connections are spread over the tasks of a service, that a killed task is
/// replaced, and that a service without tasks refuses connections at once.
pub fn scale(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let redis1 = stage.cluster.only("redis1")?;
    stage.orchctl(n1, "service scale redis2=3")?;
    stage.running("redis2", 3)?;
    spread(stage, &redis1)?;
    kill_one(stage, &redis1)?;
    empty(stage, &redis1)?;
    stage.orchctl(n1, "service scale redis2=2")?;
    stage.running("redis2", 2)?;
    let back = |output: &Output| ensure(output.stdout.trim() == "PONG", output.shown());
    let claim = "with tasks again, redis2 answers again";
    stage
        .inside_until(&redis1, "redis-cli -h redis2 ping", claim, back)
        .map(drop)
}

/// Opens rounds of 60 connections to the service `redis2`, until one round is answered completely
/// and by all three tasks. Each task is a Redis server, and its `run_id` shows which has answered.
fn spread(stage: &Stage, from: &Task) -> Result<()> {
    let script = "for i in $(seq 60); do redis-cli -h redis2 info server | grep run_id; done";
    let seen = wait::until("60 connections to spread over three tasks", SOON, || {
        let output = stage.script(from, script)?;
        let mut seen = BTreeMap::new();
        for id in output.stdout.split_whitespace() {
            *seen.entry(id.to_owned()).or_insert(0) += 1;
        }
        let total: u32 = seen.values().sum();
        ensure(seen.len() == 3 && total == 60, format!("{seen:?}"))?;
        Ok(seen.into_values().collect::<Vec<u32>>())
    });
    let counts = seen
        .as_ref()
        .map(|counts| format!("{counts:?}"))
        .unwrap_or_default();
    stage
        .holds(
            &format!("60 connections spread over all three tasks {counts}"),
            seen,
        )
        .map(drop)
}

/// Kills a task's container with `docker kill` in the host's own engine and not through orchd. Then
/// checks that the task is replaced, and that no ping to the service is lost. Connections must
/// succeed from the time when orchd reports the task as ended until the new task runs. Failures
/// before and after that are ignored.
fn kill_one(stage: &Stage, from: &Task) -> Result<()> {
    let before = stage.cluster.running("redis2")?;
    let victim = before.first().context("redis2 has tasks")?;
    let host = stage.cluster.host_of(victim)?;
    // The command has its full path, because busybox's shell would otherwise run busybox's own
    // ping.
    let ping = "/usr/local/bin/ping -n -c 60 -i 0.1 redis2 >/tmp/ping 2>&1 &";
    stage.script(from, ping)?;
    stage.engine(host, &["kill", &victim.container])?;
    let mut late_failures = Vec::new();
    // Connections may be refused until the engine has reported the killed container to orchd. Only
    // later failures count.
    let mut is_noticed = false;
    let replacement = wait::until("a new task in its slot", SOON, || {
        let output = stage.script(from, "timeout 3 redis-cli -h redis2 ping")?;
        let now = stage.cluster.running("redis2")?;
        let new = now
            .iter()
            .find(|task| task.slot == victim.slot && task.id != victim.id);
        // A failure does not count once the new task runs. The new task has no health check, so it
        // gets connections before its server listens.
        if output.stdout.trim() != "PONG" && is_noticed && new.is_none() {
            late_failures.push(output.shown());
        }
        is_noticed = now.iter().all(|task| task.id != victim.id);
        match new {
            Some(task) if now.len() == 3 => Ok(task.clone()),
            _ => bail!("{} tasks run", now.len()),
        }
    });
    stage.holds("a new task takes the killed one's slot", replacement)?;
    stage.holds("meanwhile the VIP answered every connection", {
        ensure(late_failures.is_empty(), late_failures.join("; "))
    })?;
    let report = wait::until("ping to end", Duration::from_secs(15), || {
        let report = stage.script(from, "cat /tmp/ping")?.stdout;
        ensure(report.contains("packet loss"), report.clone())?;
        Ok(report)
    })?;
    stage.says("no ping is lost", &report, &["60 received, 0% packet loss"])
}

/// Removes all tasks of a service. Its virtual address (VIP) must then refuse connections at once,
/// so that clients do not wait.
fn empty(stage: &Stage, from: &Task) -> Result<()> {
    stage.orchctl(stage.host(1)?, "service scale redis2=0")?;
    stage.running("redis2", 0)?;
    let claim = "ping reports that the host is unreachable";
    stage.inside_until(from, "ping -c 1 -W 2 redis2", claim, |output| {
        ensure(!output.success(), "it still answers")?;
        ensure(output.shown().contains("Host Unreachable"), output.shown())
    })?;
    let refused = stage.inside(from, "redis-cli -h redis2 ping")?;
    stage.says(
        "connect is refused",
        &refused.shown(),
        &["Connection refused"],
    )
}
