//! A node on another continent, whose replies take twice as long as a near node's timeout.

use std::fs;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use orch_lab::isolation::REPORT;
use orch_lab::lab::{self, Daemon, Host, Options, host};
use orch_lab::story::stage::{SOON, Stage};
use regex::Regex;
use xtask_base::wait;

use crate::cluster::hosts::await_state;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const ROUND_TRIP_MS: u16 = 300;
const RESTARTS: usize = 20;

#[test]
fn distant_node_keeps_its_task_while_orchd_restarts_and_a_near_node_fails() -> Result<()> {
    let options = Options::swarm(3).delayed(3, ROUND_TRIP_MS);
    in_lab_with(options, &[Fault::CutLink], |stage| {
        let (leader, near, far) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
        let create = "service create -d --name db --constraint node.hostname==n3 redis:7";
        stage.orchctl(leader, create)?;
        let task = stage.running("db", 1)?.remove(0);
        doctor_shows_round_trips(stage)?;

        // The new leader knows no round trip. It has the default tick even on a slow machine.
        far.kill(Daemon::Orchd)?;
        restart(leader, "--tick 50ms")?;
        restart(near, "")?;
        host::set_link(near, false)?;
        let cut = Instant::now();
        await_state(stage, near, "down")?;
        stage.detail(format!("{REPORT}n2 was down after {:.1?}", cut.elapsed()));
        host::set_link(near, true)?;
        for _ in 0..RESTARTS {
            restart(far, "")?;
        }

        let log = fs::read_to_string(leader.log(Daemon::Orchd))?;
        let findings = Vec::from_iter(log.lines().filter(|line| line.contains("finding=")));
        ensure!(!findings.is_empty(), "the loss of n2 is not in the log");
        ensure!(!findings.concat().contains(&task.node), "{findings:#?}");
        ensure!(
            stage.cluster.only("db")?.id == task.id,
            "the task was replaced"
        );
        promotion_suggests_a_tick(stage)
    })
}

fn doctor_shows_round_trips(stage: &Stage) -> Result<()> {
    let report = stage.orchctl(stage.host(1)?, "doctor")?;
    for (number, least) in [(2, 0), (3, ROUND_TRIP_MS)] {
        let address = lab::address(number);
        let shown = find(&format!(r"tunnel to {address} .*round trip (\d+)"), &report)?;
        ensure!((least..least + 100).contains(&shown.parse()?), "{report}");
    }
    Ok(())
}

fn promotion_suggests_a_tick(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let promote = |node| lab::shell(n1, &format!("orchctl node promote {node} 2>&1")).ok();
    let near = promote("n2")?;
    ensure!(!near.contains("Warning"), "{near}");
    let option = find("round trip to n3 .*`(--tick [^`]+)`", &promote("n3")?)?;
    stage.orchctl_until(n1, "node ls", "there are three managers", |nodes| {
        ensure!(nodes.matches("Reachable").count() == 2, "{nodes}");
        Ok(())
    })?;
    for &host in stage.cluster.hosts() {
        restart(host, &option)?;
    }
    let repeated = promote("n3")?;
    ensure!(!repeated.contains("Warning"), "{repeated}");
    n1.kill(Daemon::Orchd)?;
    stage
        .orchctl(stage.host(3)?, "node update --label-add site=far n3")
        .map(drop)
}

/// Starts orchd again with these options, and waits for its session.
fn restart(host: Host, options: &str) -> Result<()> {
    if host.running(Daemon::Orchd) {
        host.end(Daemon::Orchd, "TERM")?;
    }
    let log = || fs::read_to_string(host.log(Daemon::Orchd));
    let old = log()?.len();
    lab::start_with(
        host,
        &Vec::from_iter(options.split_whitespace().map(str::to_owned)),
    )?;
    wait::until(&format!("a session of {}", host.name()), SOON, || {
        let new = log()?.split_off(old);
        ensure!(new.contains("session with the manager manager="), "{new}");
        Ok(())
    })
}

/// The text of the pattern's first group.
fn find(pattern: &str, text: &str) -> Result<String> {
    let found = Regex::new(pattern)?.captures(text);
    Ok(found.with_context(|| format!("{pattern:?} is not in {text}"))?[1].to_owned())
}
