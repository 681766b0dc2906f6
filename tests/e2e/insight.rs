//! The commands `orchctl why`, `plan` and `events`, which show what tasks wait for, what a change
//! would do, and what has happened.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use orch_lab::lab;
use orch_lab::story::stage::{Stage, contains};
use serde_json::Value;

use crate::support::harness::in_swarm;

pub fn orchctl_why_explains_waiting_tasks_and_orchctl_plan_predicts_changes(
    stage: &Stage,
) -> Result<()> {
    let n1 = stage.host(1)?;
    let create = "service create --detach --no-resolve-image --stop-grace-period 1s";
    let web = "--name web --replicas 2 busybox:1.35 sleep 1000000";
    stage.orchctl(n1, &format!("{create} {web}"))?;
    stage.running("web", 2)?;

    let lost = stage.orchctl(n1, "plan lose n2")?;
    contains(&lost, &["would move from n2 to n1"])?;
    let shrunk = stage.orchctl(n1, "plan service scale web=1")?;
    contains(&shrunk, &["would stop on"])?;
    let plan = "plan service update --constraint-add node.labels.disk==ssd web";
    let stuck = stage.orchctl(n1, plan)?;
    contains(&stuck, &["would wait: no suitable node"])?;
    stage.running("web", 2)?;

    let picky = "--name picky --constraint node.labels.disk==ssd busybox:1.35 sleep 1000000";
    stage.orchctl(n1, &format!("{create} {picky}"))?;
    let why = "why picky";
    let wanted = [
        "0 of 1 tasks run",
        "picky.1",
        "constraint not met: node.labels.disk==ssd",
    ];
    stage.orchctl_until(
        n1,
        why,
        "`why` names the constraint that no node matches",
        |text| contains(text, &wanted),
    )?;
    stage.orchctl(n1, "node update --label-add disk=ssd n2")?;
    stage.running("picky", 1)?;
    contains(
        &stage.orchctl(n1, why)?,
        &["1 of 1 tasks run", "could run there"],
    )
}

#[test]
fn events_report_changes_of_services_and_tasks() -> Result<()> {
    in_swarm(1, |stage| {
        let n1 = stage.host(1)?;
        // Without `--until`, `events` does not end by itself. The time limit keeps the test from
        // hanging if an expected event does not come.
        let mut follower = lab::orchctl_for(n1, Duration::from_secs(60))
            .words("events --since 1m --filter scope=swarm --format json")
            .background()?;
        let create = "service create --detach --no-resolve-image --name web busybox:1.35 sleep 99";
        stage.orchctl(n1, create)?;
        let mut until = |kind: &str, wanted: &dyn Fn(&Value) -> bool| loop {
            let line = follower.line()?.context("the end of the events")?;
            let event: Value = serde_json::from_str(&line)?;
            ensure!(event["scope"] == "swarm", "{event}");
            if event["Type"] == kind && wanted(&event) {
                return anyhow::Ok(event);
            }
        };
        until("service", &|event| event["Action"] == "create")?;
        let attribute = |event: &Value, name: &str| event["Actor"]["Attributes"][name].clone();
        let ran = until("task", &|event| attribute(event, "state.new") == "running")?;
        ensure!(
            attribute(&ran, "name") == "web.1" && attribute(&ran, "node") == "n1",
            "{ran}"
        );
        stage.orchctl(n1, "service rm web")?;
        until("service", &|event| event["Action"] == "remove")?;
        // Checks that the `docker` client gets past events, too. The test gives `--until` in whole
        // seconds, and rounds up so that the latest event is included.
        let soon = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + 1;
        let past = format!("events --since 5m --until {soon} --filter type=service");
        let past = lab::docker(n1, lab::Daemon::Orchd).words(&past).ok()?;
        contains(&past, &["service remove", "name=web"])
    })
}
