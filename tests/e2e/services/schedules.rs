//! Scheduled jobs across a change of the leader, and rebalancing while clients connect.

use std::collections::BTreeSet;
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Daemon, Host, probe};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use crate::guide::{OF_SCHEDULES, play, reader::Reader};
use crate::support::group::{await_managers, leader, three_managers};
use crate::support::harness::in_lab;

/// Seconds between two runs of a job with the schedule `OFTEN`.
const PERIOD: u64 = 3;
const OFTEN: &str = "*/3 * * * * *";
const JOB: &str = "clock_tick";
const CREATE: &str = "service create --no-resolve-image";
/// A stack with a job that is due only on 29 February. Each container of the job appends its task's
/// id to a file of the host.
const STACK: &str = r#"
services:
  tick:
    image: busybox:1.35
    command: [sh, -c, "echo $$TASK >>/starts/tasks"]
    environment: {TASK: "{{.Task.ID}}"}
    volumes: ["/run/starts:/starts"]
    deploy:
      mode: replicated-job
      restart_policy: {condition: none}
      placement: {constraints: ["node.hostname == HOST"]}
      labels: {orch.cron: "0 0 0 29 2 *"}
"#;

#[test]
fn scheduled_jobs_run_at_most_once_per_due_time_and_rebalancing_loses_no_request() -> Result<()> {
    in_lab(three_managers(), |stage| {
        let (n1, hosts) = (stage.host(1)?, stage.cluster.hosts());
        await_managers(stage, n1, hosts)?;
        let reader = Reader::new(hosts)?;
        for page in OF_SCHEDULES {
            play(stage, &reader, page)?;
        }
        stage.orchctl(n1, "swarm update --task-history-limit 1000")?;
        let led = leader(stage, n1)?;
        let other = *hosts.iter().find(|host| **host != led).context("a host")?;
        deploy_and_run(stage, other)?;
        kill_the_leader(stage, led, other)?;
        leave_to_the_add_on(stage, other)?;
        count_runs(stage, other)?;
        rebalance(stage)
    })
}

/// Deploys [`JOB`] for `host`, and starts its first run by hand. Also checks that only jobs can
/// have a schedule, and that `service run` fails if its run fails.
fn deploy_and_run(stage: &Stage, host: Host) -> Result<()> {
    let folder = host.path("/run/starts")?;
    fs::create_dir(&folder)?;
    let file = host.state().join("clock.yml");
    fs::write(&file, STACK.replace("HOST", &host.name()))?;
    for _ in 0..2 {
        let deploy = "stack deploy --detach=false --resolve-image never clock -c";
        let output = lab::orchctl(host).words(deploy).arg(&file).output()?;
        ensure!(output.success(), "{}", output.shown());
        stage.says(
            "the first run is named",
            &output.shown(),
            &["runs next at", "-02-"],
        )?;
    }
    stage.orchctl(host, &format!("service run {JOB}"))?;
    let started = fs::read_to_string(folder.join("tasks"))?;
    let tasks = stage.cluster.tasks(JOB)?;
    ensure!(
        started.lines().count() == 1 && tasks.len() == 1,
        "{tasks:?}"
    );

    let lasting = format!("{CREATE} --schedule @daily busybox:1.35 true");
    let refusal = stage.refused(host, &lasting)?;
    stage.says(
        "only jobs have schedules",
        &refusal,
        &["--mode replicated-job"],
    )?;
    let job = "--name bad --mode replicated-job --schedule @yearly --restart-condition none";
    stage.orchctl(host, &format!("{CREATE} {job} busybox:1.35 false"))?;
    let failure = stage.refused(host, "service run bad")?;
    stage.says(
        "the command fails with its run",
        &failure,
        &["0 out of 1 tasks"],
    )?;
    let why = stage.orchctl(host, "why bad")?;
    let facts = [
        "schedule: @yearly",
        "next run: ",
        "failed: task: non-zero exit (1)",
    ];
    stage.says("`why` names the schedule and the result", &why, &facts)?;
    let listed = stage.orchctl(host, "service ps bad")?;
    stage.says("the exit code is listed", &listed, &["(exit code 1)"])
}

/// Schedules [`JOB`] for every third second, and kills the leader's orchd in a second in which a
/// run is due. Starts that orchd again, and waits for another run.
fn kill_the_leader(stage: &Stage, led: Host, other: Host) -> Result<()> {
    let update = lab::orchctl(other).words("service update --schedule");
    update.args([OFTEN, JOB]).ok()?;
    wait::until("a scheduled second", SOON, || {
        let second = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        ensure!(second % PERIOD == 0, "it is {second}");
        Ok(())
    })?;
    led.kill(Daemon::Orchd)?;
    wait::until("another leader", SOON, || {
        ensure!(leader(stage, other)? != led, "it is the same");
        Ok(())
    })?;
    lab::start(led, Daemon::Orchd)?;
    await_managers(stage, led, stage.cluster.hosts())?;
    await_runs(stage, JOB, 1)
}

fn task_ids(stage: &Stage, service: &str) -> Result<BTreeSet<String>> {
    let tasks = stage.cluster.tasks(service)?;
    Ok(tasks.into_iter().map(|task| task.id).collect())
}

/// Waits until `count` new tasks of a service are complete. Tasks that exist at the time of the
/// call do not count.
fn await_runs(stage: &Stage, service: &str, count: usize) -> Result<()> {
    let before = task_ids(stage, service)?;
    let ran = wait::until("them", SOON, || {
        let mut tasks = stage.cluster.tasks(service)?;
        tasks.retain(|task| task.state == "complete" && !before.contains(&task.id));
        ensure!(tasks.len() >= count, "{} have ended", tasks.len());
        Ok(())
    });
    stage.holds(&format!("{service} has {count} more runs"), ran)
}

/// Checks that orchd runs a service with the labels of the add-on swarm-cronjob on schedule, but
/// only until the cluster has a service of that add-on.
fn leave_to_the_add_on(stage: &Stage, host: Host) -> Result<()> {
    // Creates the services through n1, because the test also reads their tasks from n1. Another
    // manager could be a moment ahead or behind.
    let n1 = stage.host(1)?;
    let old = "--name old --replicas 0 --restart-condition none -l swarm.cronjob.enable=true";
    // Otherwise each run would replace the one before, and none would end on a busy machine.
    let skip_running = "-l swarm.cronjob.skip-running=true";
    let create = lab::orchctl(n1).words(&format!("{CREATE} {old} {skip_running} -l"));
    let schedule = format!("swarm.cronjob.schedule={OFTEN}");
    create.args([&schedule, "busybox:1.35", "true"]).ok()?;
    await_runs(stage, "old", 1)?;
    let image = "crazymax/swarm-cronjob";
    let tag = lab::docker(host, Daemon::Engine).args(["tag", "busybox:1.35", image]);
    tag.ok()?;
    let add_on = format!(
        "-d --name cron --init --constraint node.hostname=={}",
        host.name()
    );
    stage.orchctl(n1, &format!("{CREATE} {add_on} {image} sleep 1000000"))?;
    stage.orchctl_until(n1, "service ls", "the add-on has the job", |listed| {
        contains(listed, &["by cron"])
    })?;
    let before = task_ids(stage, "old")?;
    // Waits for the next run of `JOB`. The service `old` has the same schedule, so it was due too,
    // but orchd must not have run it.
    await_runs(stage, JOB, 1)?;
    let after = task_ids(stage, "old")?;
    ensure!(after.is_subset(&before), "orchd still runs the job");
    Ok(())
}

/// Checks that no scheduled time got two runs, and no task two containers. A busy machine may skip
/// a scheduled time, when the run before has not ended.
fn count_runs(stage: &Stage, host: Host) -> Result<()> {
    let started = fs::read_to_string(host.path("/run/starts/tasks")?)?;
    let tasks: BTreeSet<&str> = started.lines().collect();
    ensure!(tasks.len() == started.lines().count(), "{started}");
    let mut times = BTreeSet::new();
    // Skips the first run, because it was started by hand and not by the schedule.
    for id in started.lines().skip(1) {
        let task = host.api(Daemon::Orchd).want(&format!("/tasks/{id}"))?;
        let created = task["CreatedAt"].as_str().context("a task has a time")?;
        let (minute, rest) = created.rsplit_once(':').context("a time has seconds")?;
        let second: u64 = rest[..2].parse()?;
        let is_first = times.insert((minute.to_owned(), second / PERIOD));
        ensure!(is_first, "the run of {created} is the second of its time");
    }
    stage.holds(&format!("{} times had one run each", times.len()), Ok(()))?;
    stage.orchctl(host, &format!("service rm {JOB} bad old cron"))?;
    Ok(())
}

/// Starts a service while n3 is drained, activates n3, and rebalances the service while a client
/// connects. One task must move, as planned, and no request may fail.
fn rebalance(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    stage.orchctl(n1, "node update --availability drain n3")?;
    let how = "--name store --replicas 3 --publish 8080:6379 --health-interval=1s --health-cmd";
    let create = lab::orchctl(n1).words(&format!("{CREATE} --detach {how}"));
    create.args(["redis-cli ping", "redis:7"]).ok()?;
    stage.running("store", 3)?;
    stage.orchctl(n1, "node update --availability active n3")?;
    let published = [format!("tcp,{},8080", stage.host(2)?.address())];
    let client = Place::Namespace(CLIENT.to_owned());
    wait::until("the port on all hosts", SOON, || {
        let answer = n1.api(Daemon::Orchd).want("/orch/in-force")?;
        ensure!(answer["InForce"] == true, "{answer}");
        Ok(())
    })?;

    let load = probe::load_within(&client, 50, &published, secs(10))?;
    let planned = stage.orchctl(n1, "plan rebalance")?;
    let moved = stage.orchctl(n1, "service rebalance store")?;
    let asked = stage.holds("every request was answered", load.end())?;
    ensure!(asked > 0, "no request was made");
    let moves = |text: &str, verb: &str| -> Vec<(String, String)> {
        let moves = text.lines().filter_map(|line| line.split_once(verb));
        moves
            .map(|(task, way)| (task.trim().into(), way.into()))
            .collect()
    };
    let (planned, moved) = (
        moves(&planned, "would move from"),
        moves(&moved, "moves from"),
    );
    ensure!(
        planned.len() == 1 && planned == moved,
        "{planned:?} {moved:?}"
    );
    let tasks = stage.running("store", 3)?;
    let hosts: BTreeSet<&String> = tasks.iter().map(|task| &task.node).collect();
    ensure!(hosts.len() == 3, "{tasks:?}");
    let again = stage.orchctl(n1, "service rebalance --all")?;
    stage.says("nothing moves back", &again, &["nothing had to move"])
}
