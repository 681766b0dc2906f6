//! Global services, which have one task on every allowed host, and jobs, whose tasks run to their
//! end once.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use crate::support::harness::in_swarm;

fn docker(host: Host, words: &str) -> Result<String> {
    lab::docker(host, Daemon::Orchd).words(words).ok()
}

/// Waits until the service has `hosts` running tasks, and returns them. Fails if two of them run on
/// the same host.
fn covers(stage: &Stage, service: &str, hosts: usize) -> Result<Vec<Task>> {
    let tasks = stage.running(service, hosts)?;
    let nodes: BTreeSet<&String> = tasks.iter().map(|task| &task.node).collect();
    ensure!(nodes.len() == hosts, "several run on one host: {tasks:?}");
    Ok(tasks)
}

#[test]
fn global_service_has_a_task_on_each_allowed_host() -> Result<()> {
    in_swarm(3, |stage| {
        let n1 = stage.host(1)?;
        stage.orchctl(n1, "service create --mode global --name agent redis:7")?;
        let first = covers(stage, "agent", 3)?;
        let listed = docker(n1, "service ls")?;
        stage.says(
            "`docker service ls` counts its tasks",
            &listed,
            &["agent", "global", "3/3"],
        )?;

        docker(n1, "node update --availability pause n2")?;
        docker(n1, "node update --availability drain n3")?;
        let second = covers(stage, "agent", 2)?;
        ensure!(
            second.iter().all(|t| first.iter().any(|f| f.id == t.id)),
            "a paused host loses its task: {second:?}"
        );
        stage.orchctl(
            n1,
            "service create --detach --mode global --name late redis:7",
        )?;
        covers(stage, "late", 1)?;
        let tasks = stage.cluster.tasks("late")?;
        ensure!(
            tasks.len() == 1,
            "a paused or drained host got a task: {tasks:?}"
        );
        docker(n1, "node update --availability active n2")?;
        docker(n1, "node update --availability active n3")?;
        covers(stage, "late", 3)?;
        covers(stage, "agent", 3)?;

        let pinned = "service update --constraint-add node.labels.disk==ssd late";
        docker(n1, "node update --label-add disk=ssd n2")?;
        docker(n1, pinned)?;
        covers(stage, "late", 1)?;
        docker(n1, "node update --label-rm disk n2")?;
        stage.running("late", 0).map(drop)
    })
}

pub fn completed_job_does_not_run_again_after_restarts_of_orchd(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    docker(n1, "swarm update --task-history-limit 0")?;
    let create = "service create --mode replicated-job --replicas 4 --max-concurrent 2 --name \
                  sums --restart-delay 100ms busybox:1.35 true";
    let output = stage.orchctl(n1, create)?;
    stage.says(
        "orchctl waits until the job is completed",
        &output,
        &["converged"],
    )?;
    let done = stage.cluster.tasks("sums")?;
    let listed = docker(n1, "service ls")?;
    stage.says(
        "`docker service ls` counts completed tasks",
        &listed,
        &["(4/4 completed)"],
    )?;

    for host in [n1, stage.host(2)?] {
        host.kill(Daemon::Orchd)?;
        lab::start(host, Daemon::Orchd)?;
    }
    // Creates a service only to wait for the restarted manager. When this service runs, the
    // manager has also looked at the completed job `sums`. If it had started that job again by
    // mistake, the job would have new tasks by now.
    stage.orchctl(n1, "service create --name later redis:7")?;
    let ids =
        |tasks: &[Task]| -> BTreeSet<String> { tasks.iter().map(|task| task.id.clone()).collect() };
    let after = stage.cluster.tasks("sums")?;
    ensure!(
        ids(&after).is_subset(&ids(&done)),
        "the job ran again: {after:?}"
    );

    docker(n1, "service update --detach --force sums")?;
    let again = wait::until("it", SOON, || {
        contains(&docker(n1, "service ls")?, &["(4/4 completed)"])?;
        let tasks = stage.cluster.tasks("sums")?;
        ensure!(ids(&tasks).is_disjoint(&ids(&done)), "{tasks:?}");
        Ok(())
    });
    stage.holds("an update runs the whole job again", again)?;

    let broken = "service create --mode replicated-job --restart-max-attempts 1 --restart-delay \
                  100ms --name broken busybox:1.35 false";
    let refusal = stage.refused(n1, broken)?;
    let exit = "non-zero exit (1)";
    stage.says("orchctl prints why a job failed", &refusal, &[exit])?;
    // The reason of a failure is kept with a service's old tasks, so the swarm must keep some
    // of these.
    docker(n1, "swarm update --task-history-limit 5")?;
    stage.orchctl(
        n1,
        "service create -d --name typo busybox:1.35 no-such-command",
    )?;
    let typo = "command not found: no-such-command";
    let claim = "`service ls` shows the reason of each failure";
    let listed = stage.orchctl_until(n1, "service ls", claim, |list| {
        contains(list, &[exit, typo])
    });
    listed.map(drop)
}
