//! Tasks whose containers a user stops directly with Docker Engine.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::Stage;

use crate::support::harness::in_swarm;

/// A web server that answers with its host name, which is the start of its container's id. It
/// ignores its stop signal, so the container runs until the end of the grace period.
const WEB: &str = "service create --name web --replicas 4 --network net --stop-grace-period 90s \
                   busybox:1.35 httpd -f -h /etc";
/// Waits until exactly these tasks answer the service's clients.
fn answered_by(stage: &Stage, client: &Task, wanted: &[Task], claim: &str) -> Result<()> {
    let names: BTreeSet<&str> = wanted.iter().map(|task| &task.container[..12]).collect();
    let address = stage.cluster.vip("web", "net")?;
    // 40 requests are enough to reach each of four tasks.
    let script = format!(
        "for i in $(seq 40); do timeout 2 wget -qO- http://{address}/hostname || echo no answer; done"
    );
    let ask = || {
        let engine = lab::docker(stage.cluster.host_of(client)?, Daemon::Engine);
        Ok(engine.args(["exec", &client.container, "sh", "-c", &script]))
    };
    let asked = stage.until(&client.name, claim, ask, |answer| {
        let answers: BTreeSet<&str> = answer.stdout.lines().collect();
        ensure!(answers == names, "{answers:?} instead of {names:?}");
        Ok(())
    });
    asked.map(drop)
}

/// Lets Docker Engine send the stop signal to a task's container, as `docker stop` does first.
fn stop(stage: &Stage, host: Host, task: &Task) -> Result<()> {
    let output = stage.engine(host, &["kill", "--signal", "TERM", &task.container])?;
    ensure!(output.success(), output.shown());
    Ok(())
}

#[test]
fn container_that_got_its_stop_signal_from_the_engine_gets_no_new_clients() -> Result<()> {
    in_swarm(2, |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(n1, "network create --driver overlay net")?;
        stage.orchctl(n1, WEB)?;
        let client = "service create --name client --network net busybox:1.35 sleep 1000000";
        stage.orchctl(n1, client)?;
        let client = stage.cluster.only("client")?;
        let mut tasks = stage.running("web", 4)?;
        answered_by(stage, &client, &tasks, "all tasks answer")?;
        tasks.sort_by_key(|task| stage.cluster.host_of(task).ok() == Some(n2));
        ensure!(
            stage.cluster.host_of(&tasks[2])? == n2,
            "two tasks on each host: {tasks:?}"
        );

        n2.kill(Daemon::Orchd)?;
        stop(stage, n2, &tasks[3])?;
        lab::start(n2, Daemon::Orchd)?;
        let claim = "the task that got its signal while orchd was away does not answer";
        answered_by(stage, &client, &tasks[..3], claim)?;
        stop(stage, n2, &tasks[2])?;
        let claim = "the task that gets its signal while orchd runs does not answer";
        answered_by(stage, &client, &tasks[..2], claim)
    })
}
