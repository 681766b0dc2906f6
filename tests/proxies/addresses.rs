//! Which services have the addresses of their ended tasks redirected, and for how long.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use orch_lab::story::stage::{self, SOON, Stage};
use xtask_base::wait::{self, secs};

use crate::in_swarm;

#[test]
fn address_of_an_ended_task_of_a_vip_service_answers_for_the_time_that_a_label_sets() -> Result<()>
{
    in_swarm(1, |stage| {
        let n1 = stage.host(1)?;
        stage.orchctl(n1, "network create --driver overlay net")?;
        let create = "service create --detach --network net --stop-grace-period 1s --name";
        let web = "--replicas 2 busybox:1.35 httpd -f -h /etc";
        let label = "--label orch.endpoint.retired=15s";
        stage.orchctl(n1, &format!("{create} client busybox:1.35 sleep 1000000"))?;
        stage.orchctl(n1, &format!("{create} plain {web}"))?;
        stage.orchctl(n1, &format!("{create} labelled {label} {web}"))?;
        let client = stage.running("client", 1)?.remove(0);
        let answers = |address: &str| {
            let get = format!("timeout 3 wget -qO- http://{address}/passwd");
            stage.script(&client, &get).map(|output| output.success())
        };

        let plain = end_a_task(stage, "plain")?;
        let claim = "without a label, the address does not answer";
        stage.holds(claim, stage::ensure(!answers(&plain)?, plain))?;

        let began = Instant::now();
        let labelled = end_a_task(stage, "labelled")?;
        let claim = "with the label, another task answers";
        stage.holds(claim, stage::ensure(answers(&labelled)?, &labelled))?;
        wait::until("the redirection to end", SOON, || {
            stage::ensure(!answers(&labelled)?, "the address answers")
        })?;
        let lasted = began.elapsed();
        ensure!(lasted >= secs(15), "the address answered for {lasted:?}");
        Ok(())
    })
}

/// Scales a service from two tasks to one. Returns the address of the task that has ended.
fn end_a_task(stage: &Stage, service: &str) -> Result<String> {
    stage.running(service, 2)?;
    let before = stage.cluster.addresses(service, "net")?;
    let scale = format!("service scale --detach {service}=1");
    stage.orchctl(stage.host(1)?, &scale)?;
    wait::until("the task to end", SOON, || {
        stage::ensure(stage.cluster.tasks(service)?.len() == 1, "it still runs")
    })?;
    let after = stage.cluster.addresses(service, "net")?;
    let ended = before.difference(&after).next().cloned();
    ended.context("no address is gone")
}
