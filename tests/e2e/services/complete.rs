//! Answers must be complete, current and in order, also when they are large or orchd has just
//! started.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon};
use orch_lab::story::stage::{self, SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use crate::support::harness::{in_lab, in_shared_swarm, in_swarm};

#[test]
fn service_logs_has_all_60000_lines_for_a_reader_that_begins_late() -> Result<()> {
    in_swarm(2, |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        let create = "service create --detach --name long --constraint node.hostname==n2";
        let talk = ["busybox:1.35", "sh", "-c", "seq 60000; exec sleep 1000000"];
        lab::orchctl(n1).words(create).args(talk).ok()?;
        let task = stage.running("long", 1)?.remove(0);
        let last = format!("logs --tail 1 {}", task.container);
        let last = || Ok(lab::docker(n2, Daemon::Engine).words(&last));
        stage.until("n2", "the engine has the last line", last, |output| {
            contains(&output.stdout, &["60000"])
        })?;
        let read = lab::shell(n1, "orchctl service logs --raw long | (sleep 3; cat)");
        let log = read.limit(secs(120)).ok()?;
        let wanted = (1..=60_000).map(|number: u32| number.to_string());
        let count = log.lines().count();
        ensure!(log.lines().eq(wanted), "{count} of 60000 lines");
        Ok(())
    })
}

#[test]
fn first_list_after_a_restart_of_the_only_manager_has_its_last_change() -> Result<()> {
    // Creates and removes a service with 2,000 waiting tasks eight times, which makes the raft log
    // long. Then creates the service `last`.
    const CHANGES: &str = "
        set -e
        for number in 1 2 3 4 5 6 7 8; do
            orchctl service create --detach --name many --replicas 2000 \
                --constraint node.labels.missing==yes busybox:1.35 true
            until orchctl service ps --quiet many | grep --quiet .; do sleep 0.1; done
            orchctl service rm many
        done
        orchctl service create --detach --name last --replicas 0 busybox:1.35 true";
    in_lab(lab::Options::swarm(1), |stage| {
        let n1 = stage.host(1)?;
        lab::shell(n1, CHANGES).limit(secs(180)).ok()?;
        n1.kill(Daemon::Orchd)?;
        lab::start(n1, Daemon::Orchd)?;
        let first = wait::until("a list", SOON, || n1.api(Daemon::Orchd).want("/services"))?;
        let services = first.as_array().into_iter().flatten();
        let names: Vec<_> = services.map(|one| &one["Spec"]["Name"]).collect();
        ensure!(names == ["last"], "the first list has {names:?}");
        Ok(())
    })
}

#[test]
fn long_lists_and_late_engine_labels_arrive_completely() -> Result<()> {
    in_shared_swarm(
        1,
        &[
            past_events_of_the_engine_and_the_cluster_are_listed_by_time,
            tasks_can_be_filtered_by_2200_ids,
            engine_label_that_is_added_while_orchd_runs_reaches_the_cluster,
        ],
    )
}

fn engine_label_that_is_added_while_orchd_runs_reaches_the_cluster(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    fs::create_dir_all(n1.path("/etc/docker")?)?;
    let settings = r#"{"labels": ["disk=ssd"]}"#;
    fs::write(n1.path("/etc/docker/daemon.json")?, settings)?;
    n1.signal(Daemon::Engine, "HUP")?;
    let info = || Ok(lab::docker(n1, Daemon::Engine).words("info --format {{.Labels}}"));
    stage.until("n1", "the engine has the label", info, |output| {
        contains(&output.stdout, &["disk=ssd"])
    })?;
    let labels = "node inspect --format {{.Description.Engine.Labels}} n1";
    let has_it = |output: &str| contains(output, &["ssd"]);
    stage.orchctl_until(n1, labels, "the cluster knows the label", has_it)?;
    Ok(())
}

fn tasks_can_be_filtered_by_2200_ids(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let create = "service create --detach --name web busybox:1.35 sleep 1000000";
    stage.orchctl(n1, create)?;
    let own = stage.running("web", 1)?.remove(0).id;
    let others = (1..2200).map(|number| format!("%22{number:025}%22%3Atrue%2C"));
    let others: String = others.collect();
    let path = format!("/tasks?filters=%7B%22id%22%3A%7B{others}%22{own}%22%3Atrue%7D%7D");
    let (status, tasks) = n1.api(Daemon::Orchd).get(&path).context("no answer")?;
    ensure!(status == 200, "status {status}: {tasks}");
    ensure!(tasks[0]["ID"] == own, "{tasks}");
    Ok(())
}

fn past_events_of_the_engine_and_the_cluster_are_listed_by_time(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let changes = "set -e
            docker volume create first
            echo text | orchctl config create second -
            sleep 1
            docker volume create third";
    lab::shell(n1, changes).ok()?;
    let until = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + 1;
    let words = format!(
        "events --since 5m --until {until} --filter type=volume --filter type=config \
             --format {{{{.Type}}}}"
    );
    let kinds = lab::docker(n1, Daemon::Orchd).words(&words).ok()?;
    let in_order = kinds.lines().eq(["volume", "config", "volume"]);
    stage::ensure(in_order, format!("{kinds:?}"))
}

#[test]
fn doctor_fails_on_a_host_whose_membership_file_is_damaged() -> Result<()> {
    in_lab(lab::Options::swarm(1), |stage| {
        lab::expect_error("membership.json is damaged")?;
        let n1 = stage.host(1)?;
        n1.kill(Daemon::Orchd)?;
        fs::write(n1.state().join("orchd/membership.json"), "{")?;
        lab::start(n1, Daemon::Orchd)?;
        contains(
            &stage.refused(n1, "doctor")?,
            &["membership.json is damaged"],
        )
    })
}
