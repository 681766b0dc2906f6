//! Clients follow the task that passes `orch.endpoint.primary`. Real databases are in `heavy`.

use anyhow::{Context, Result};
use orch_lab::isolation::REPORT;
use orch_lab::lab::{self, CLIENT, Daemon, host};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

/// Waits until a service has a primary other than `old`.
pub fn primary(stage: &Stage, service: &str, old: Option<&Task>) -> Result<Task> {
    wait::until("a primary", SOON, || {
        let why = stage
            .cluster
            .api()?
            .want(&format!("/orch/why?of={service}"))?;
        let name = why["Primary"]
            .as_str()
            .and_then(|text| text.split(' ').next());
        let mut tasks = stage.cluster.running(service)?.into_iter();
        let found = tasks.find(|task| {
            Some(task.name.as_str()) == name && old.is_none_or(|old| old.id != task.id)
        });
        found.with_context(|| why.to_string())
    })
}

pub fn report(times: &str) {
    println!("{REPORT}{times}");
}

#[test]
fn clients_follow_the_primary_by_an_http_or_command_check() -> Result<()> {
    in_lab_with(lab::Options::swarm(2), &[Fault::MissingTasks], |stage| {
        let (manager, worker) = (stage.host(1)?, stage.host(2)?);
        let operator = Operator { stage, manager };
        operator.run(
            "orchctl network create -d overlay data
             orchctl service create -q --name db --replicas 2 --network data -p 8080:80 --user 70 \
               --mount type=tmpfs,dst=/role --stop-signal KILL --hostname '{{.Node.Hostname}}' \
               --update-monitor 1s --endpoint-opt primary=http://:80/role/primary \
               busybox:1.35 httpd -f -h /",
        )?;
        let mut tasks = stage.running("db", 2)?;
        tasks.sort_by_key(|task| stage.cluster.host_of(task).is_ok_and(|host| host == worker));
        let (on_n1, on_n2) = (&tasks[0], &tasks[1]);
        let url = format!("http://{}:8080/etc/hostname", manager.address());
        let leads_to = |node: &str| {
            let curl = || Ok(host::cmd_on(CLIENT, "curl")?.arg("-sS").args([&url; 8]));
            stage.until(CLIENT, "only the primary responds", curl, |output| {
                contains(&output.stdout, &[&format!("{node}\n").repeat(8)])
            })
        };
        let why = |wanted: &[&str]| operator.will_say("orchctl why db", wanted);
        why(&[
            "no confirmed primary",
            "n1 returns HTTP 404",
            "clients are refused",
        ])?;

        stage.inside(on_n1, "touch /role/primary")?;
        leads_to("n1")?;
        stage.script(on_n2, "(sleep 1d | nc db 80) >/dev/null 2>&1 &")?;
        let vip = format!("{}:80", stage.cluster.vip("db", "data")?);
        stage.inside_until(on_n2, "netstat -tn", "a client is idle", |output| {
            contains(&output.stdout, &[&vip])
        })?;
        stage.inside(on_n2, "touch /role/primary")?;
        why(&["more than one primary"])?;
        leads_to("n2")?;
        stage.inside_until(on_n2, "netstat -tn", "its connection is reset", |output| {
            anyhow::ensure!(output.success() && !output.stdout.contains(&vip));
            Ok(())
        })?;

        operator.run(
            "orchctl service update -d --endpoint-opt 'primary=exec:test -e /role/$(id -u)' db",
        )?;
        why(&["n1 returns exit code 1", "n2 returns exit code 1"])?;
        stage.inside(on_n2, "touch /role/70")?;
        leads_to("n2")?;

        // A node without its daemon cannot withdraw its claim until it is back.
        worker.kill(Daemon::Orchd)?;
        stage.inside(on_n2, "rm /role/70")?;
        stage.inside(on_n1, "touch /role/70")?;
        leads_to("n1")?;
        lab::start(worker, Daemon::Orchd)?;
        stage.inside(on_n1, "rm /role/70")?;
        why(&["n2 returns exit code 1", "clients are refused"])
    })
}
