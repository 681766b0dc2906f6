//! Hosts that take no new tasks: paused hosts keep their tasks, drained ones move them elsewhere.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, contains, ensure as ensure_that};
use xtask_base::wait;

use crate::support::harness::in_swarm;

#[test]
fn start_first_drain_keeps_tasks_until_their_replacements_run_and_can_be_cancelled() -> Result<()> {
    in_swarm(3, |stage| {
        let n1 = stage.host(1)?;
        stage.orchctl(
            n1,
            "service create --detach --replicas 3 --name web redis:7",
        )?;
        let pinned = "service create --name pinned --constraint node.hostname==n3 redis:7";
        stage.orchctl(n1, pinned)?;
        stage.running("web", 3)?;
        let pinned = stage.running("pinned", 1)?;

        let drain = "node update --availability drain --label-add orch.drain.order=start-first n3";
        lab::docker(n1, Daemon::Orchd).words(drain).ok()?;
        let mut fewest = usize::MAX;
        let emptied = wait::until("it", SOON, || {
            let running = stage.cluster.running("web")?;
            fewest = fewest.min(running.len());
            let there = running.iter().filter(|t| t.node == pinned[0].node);
            ensure!(there.count() == 0 && running.len() == 3, "{running:?}");
            Ok(())
        });
        stage.holds("n3 runs no task of web any more", emptied)?;
        ensure!(fewest >= 3, "for a while only {fewest} tasks of web ran");

        let waits = [
            "Draining, 1 task is left: pinned.1 stays",
            "no suitable node",
        ];
        let inspect = "node inspect --pretty n3";
        stage.orchctl_until(
            n1,
            inspect,
            "n3 shows which task holds up the drain",
            |text| contains(text, &waits),
        )?;
        stage.orchctl(n1, "node update --availability active n3")?;
        let back = wait::until("it", SOON, || {
            let mut tasks = stage.cluster.tasks("pinned")?;
            tasks.retain(|task| task.desired != "shutdown");
            let ids: Vec<_> = tasks.iter().map(|task| &task.id).collect();
            ensure!(ids == [&pinned[0].id], "{tasks:?}");
            Ok(())
        });
        stage.holds("active again, n3 keeps the task that it had", back)?;
        stage.running("pinned", 1).map(drop)
    })
}

#[test]
fn a_paused_host_keeps_its_tasks_and_gets_no_new_ones() -> Result<()> {
    in_swarm(2, |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(
            n1,
            "service create --detach --replicas 2 --name web redis:7",
        )?;
        let first = stage.running("web", 2)?;
        let on_n2 = |tasks: &[Task]| -> Result<Vec<String>> {
            let mut ids = Vec::new();
            for task in tasks {
                if stage.cluster.host_of(task)? == n2 {
                    ids.push(task.id.clone());
                }
            }
            Ok(ids)
        };
        let kept = on_n2(&first)?;
        ensure!(kept.len() == 1, "one task on each host: {first:?}");

        stage.orchctl(n1, "node update --availability pause n2")?;
        stage.orchctl(n1, "service scale --detach web=4")?;
        let now = on_n2(&stage.running("web", 4)?)?;
        let claim = "paused, n2 keeps its task and gets no other";
        stage.holds(claim, ensure_that(now == kept, format!("{now:?}")))?;

        stage.orchctl(n1, "node update --availability active n2")?;
        stage.orchctl(n1, "service scale --detach web=6")?;
        let now = on_n2(&stage.running("web", 6)?)?;
        let claim = "active again, n2 gets new tasks";
        stage.holds(claim, ensure_that(now.len() == 3, format!("{now:?}")))?;

        // n1 is the only manager. When it is drained, its tasks move away, but it still manages the
        // swarm.
        stage.orchctl(n1, "node update --availability drain n1")?;
        let emptied = wait::until("it", SOON, || {
            let now = on_n2(&stage.cluster.running("web")?)?;
            ensure!(now.len() == 6, "{now:?}");
            Ok(())
        });
        stage.holds("drained, the manager runs no task of web", emptied)?;
        let nodes = stage.orchctl(n1, "node ls --filter role=manager")?;
        let line = ["Ready", "Drain", "Leader"];
        stage.says("the drained manager still leads the swarm", &nodes, &line)?;
        stage.orchctl(n1, "service scale --detach web=1")?;
        stage.running("web", 1).map(drop)
    })
}
