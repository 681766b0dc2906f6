//! Logs of tasks, read on any manager.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, host::set_link};
use orch_lab::story::stage::{SOON, Stage, contains};
use serde_json::{Map, json};
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::group::{leader, nodes, three_managers};
use crate::support::harness::{in_swarm, in_watched_lab};

/// A container that prints one word to standard output and one to standard error, and then sleeps.
const TALK: [&str; 4] = [
    "busybox:1.35",
    "sh",
    "-c",
    "echo said; echo complained >&2; exec sleep 1000000",
];

/// A container that prints rising numbers, so that a missing or repeated line is noticed.
const COUNT: [&str; 4] = [
    "busybox:1.35",
    "sh",
    "-c",
    "i=0; while :; do i=$((i + 1)); echo $i; sleep 0.1; done",
];

/// Checks that `service logs --follow` misses no line while orchd restarts, first on the
/// leader's host and then on the task's host.
fn go_on_whoever_is_away(stage: &Stage) -> Result<()> {
    let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
    let leading = leader(stage, n1)?;
    let create = "service create --detach --name count --constraint node.hostname==n3";
    lab::orchctl(n1).words(create).args(COUNT).ok()?;
    stage.running("count", 1)?;
    let follow = "service logs --follow --raw count";
    let bystander = if leading == n2 { n1 } else { n2 };
    let mut follower = lab::orchctl_for(bystander, Duration::from_secs(300))
        .words(follow)
        .background()?;
    let mut next = 1;
    let mut read = |lines: u32| -> Result<()> {
        let end = next + lines;
        while next < end {
            let line = follower.line()?.context("the end of the log")?;
            ensure!(
                line == next.to_string(),
                "line {line} came instead of {next}"
            );
            next += 1;
        }
        Ok(())
    };
    read(10)?;
    for host in [leading, n3] {
        host.kill(Daemon::Orchd)?;
        lab::start(host, Daemon::Orchd)?;
        read(50)?;
    }
    stage.orchctl(n2, "service rm count").map(drop)
}

#[test]
fn service_logs_come_from_every_reachable_host_and_name_their_task() -> Result<()> {
    in_watched_lab(three_managers(), |stage, watch| {
        let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
        let create = "service create --detach --stop-grace-period 1s --name talk --replicas 3";
        lab::orchctl(n1).words(create).args(TALK).ok()?;
        let tasks = stage.running("talk", 3)?;

        let whole = "docker service logs talk";
        let read = || Ok(lab::docker(n2, Daemon::Orchd).words("service logs talk"));
        stage.until(
            &n2.name(),
            "docker prints the logs of all tasks",
            read,
            |output| {
                for task in &tasks {
                    let (id, host) = (&task.id[..12], stage.cluster.host_of(task)?.name());
                    let prefix = format!("{}.{id}@{host}", task.name);
                    contains(&output.stdout, &[&prefix])?;
                    contains(&output.stderr, &[&prefix])?;
                }
                let (stdout, stderr) = (&output.stdout, &output.stderr);
                ensure!(stdout.matches("| said").count() == 3, "{whole}: {stdout}");
                let complaints = stderr.matches("| complained").count();
                ensure!(complaints == 3, "{whole}: {stderr}");
                Ok(())
            },
        )?;
        let one = &tasks[0];
        // The task has printed one line to each of its two outputs. `--tail 2` selects both lines,
        // but the variable `raw` gets only the command's standard output.
        let raw = stage.orchctl(n2, &format!("service logs --raw --tail 2 {}", one.id))?;
        ensure!(raw == "said\n", "one task's last lines: {raw:?}");
        let none = stage.orchctl(n3, "service logs --since 2100-01-01T00:00:00Z talk")?;
        ensure!(none.is_empty(), "there are lines from the future: {none}");

        // For a service, `--follow` keeps waiting for new lines and tasks. The time limit keeps the
        // test from hanging if the expected line does not come.
        let mut follower = lab::orchctl_for(n3, Duration::from_secs(60))
            .words("service logs --follow talk")
            .background()?;
        stage.orchctl(n1, "service scale --detach talk=4")?;
        loop {
            let line = follower.line()?.context("the end of the log")?;
            if line.starts_with("talk.4.") && line.ends_with("| said") {
                break;
            }
        }
        go_on_whoever_is_away(stage)?;
        watch.allow(Fault::CutLink)?;

        set_link(n3, false)?;
        wait::until("n3 to be missed", SOON, || {
            let nodes = nodes(n1)?;
            let down = nodes.iter().filter(|n| n["Status"]["State"] == "down");
            ensure!(down.count() == 1, "{nodes:?}");
            Ok(())
        })?;
        let read = lab::orchctl(n1).words("service logs talk").output()?;
        ensure!(
            read.success(),
            "one unreachable host makes the command fail: {}",
            read.shown()
        );
        contains(&read.stderr, &["cannot be read: its node is down"])?;
        contains(&read.stdout, &["@n1", "@n2", "| said"])?;
        set_link(n3, true)
    })
}

#[test]
fn all_logs_of_thirty_services_come_over_one_connection() -> Result<()> {
    const SERVICES: usize = 30;
    const LINES: usize = 200;
    in_swarm(2, |stage| {
        let n1 = stage.host(1)?;
        let service = json!({
            "image": "busybox:1.35",
            "command": ["seq", LINES.to_string()],
            "deploy": {"restart_policy": {"condition": "none"}},
        });
        let services = (0..SERVICES).map(|number| (format!("s{number}"), service.clone()));
        let file = json!({"services": Map::from_iter(services)});
        let deploy = format!("echo '{file}' | orchctl stack deploy --detach -c - many");
        lab::shell(n1, &deploy).ok()?;
        // The first command ends with the last task.
        for command in [
            "compose -p many logs -f",
            "compose -p many logs",
            "stack logs many",
        ] {
            let orchctl = lab::orchctl_for(n1, Duration::from_secs(300));
            let output = orchctl.words("--debug").words(command).output()?;
            ensure!(output.success(), "{command}: {}", output.stderr);
            let mut counts = BTreeMap::new();
            for line in output.stdout.lines() {
                let (task, number) = line.split_once('|').context("a line with a label")?;
                let count = counts.entry(task.trim()).or_insert(0);
                *count += 1;
                ensure!(number.trim() == count.to_string(), "{command}: {line}");
            }
            let is_complete = counts.values().eq(&[LINES; SERVICES]);
            ensure!(is_complete, "{command}: {counts:?}");
            // Each request has a connection of its own.
            let requests = output.stderr.lines().filter(|line| line.contains("logs"));
            let requests = Vec::from_iter(requests.filter(|line| line.starts_with("debug:")));
            ensure!(requests.len() == 1, "{command}: {requests:#?}");
        }
        Ok(())
    })
}
