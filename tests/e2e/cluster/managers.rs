//! Several managers: each of them accepts any request, and the swarm continues when one is lost.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, bail, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, Daemon, Host, Options, probe};
use orch_lab::story::stage::SOON;
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::group::{await_managers, leader, services, three_managers};
use crate::support::harness::{in_lab, in_lab_with};

#[test]
fn isolated_leader_refuses_writes_and_its_return_does_not_unseat_the_new_leader() -> Result<()> {
    in_lab_with(three_managers(), &[Fault::CutLink], |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        await_managers(stage, all[0], &all)?;
        let cut = leader(stage, all[0])?;
        let others: Vec<Host> = all.into_iter().filter(|host| *host != cut).collect();
        lab::host::set_link(cut, false)?;
        stage.orchctl(
            others[0],
            "service create --detach --name during --replicas 0 busybox:1.35 true",
        )?;
        let led = leader(stage, others[1])?;
        stage.holds("another manager leads", {
            if led == cut {
                Err(anyhow::anyhow!("{}", led.name()))
            } else {
                Ok(())
            }
        })?;
        let words = "service create --detach --name lost --replicas 0 busybox:1.35 true";
        let refused = stage.refused(cut, words)?;
        stage.says(
            "the isolated manager refuses the write with its reason",
            &refused,
            &["does not have a leader"],
        )?;
        let listed = lab::orchctl(cut).words("service ls").output()?;
        stage.says(
            "its answers are marked as possibly stale",
            &listed.shown(),
            &["may be old"],
        )?;
        ensure!(
            !listed.stdout.contains("during"),
            "the isolated manager lists a service that it cannot know"
        );
        lab::host::set_link(cut, true)?;
        let held = wait::until("it", SOON, || match services(cut)?.contains("during") {
            true => Ok(()),
            false => bail!("it lacks the new service"),
        });
        stage.holds("the manager gets the new service after its return", held)?;
        ensure!(
            !services(others[0])?.contains("lost"),
            "the refused service exists"
        );
        await_managers(stage, cut, &all)?;
        let still = leader(stage, others[0])?;
        ensure!(still == led, "{} leads now", still.name());
        Ok(())
    })
}

#[test]
fn leader_whose_process_was_suspended_does_not_serve_stale_state_as_current() -> Result<()> {
    in_lab(three_managers(), |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        await_managers(stage, all[0], &all)?;
        let words = "service create --detach --name web --replicas 3 busybox:1.35 sleep 1000000";
        stage.orchctl(all[0], words)?;
        let before = stage.running("web", 3)?;
        let stopped = leader(stage, all[0])?;
        let others: Vec<Host> = all.into_iter().filter(|host| *host != stopped).collect();
        stopped.signal(Daemon::Orchd, "STOP")?;
        let written = stage.orchctl(
            others[0],
            "service create --detach --name during --replicas 0 busybox:1.35 true",
        );
        // Lets the paused orchd continue before the command's result is checked, so that orchd does
        // not stay paused if the command has failed.
        stopped.signal(Daemon::Orchd, "CONT")?;
        written?;
        let listed = lab::orchctl(stopped).words("service ls").output()?.shown();
        ensure!(
            listed.contains("during") || listed.contains("may be old"),
            "it serves stale state without saying so: {listed}"
        );
        for host in all {
            await_managers(stage, host, &all)?;
        }
        let after = stage.running("web", 3)?;
        let kept = after
            .iter()
            .all(|task| before.iter().any(|b| b.id == task.id));
        ensure!(kept, "tasks were moved: {after:?}");
        Ok(())
    })
}

#[test]
fn nodes_keep_their_containers_when_they_are_promoted_and_demoted() -> Result<()> {
    in_lab(Options::swarm(3), |stage| {
        let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
        stage.orchctl(
            n1,
            "service create --detach --name web --replicas 3 busybox:1.35 sleep 1000000",
        )?;
        let before = stage.running("web", 3)?;
        stage.orchctl(n1, "network create --driver overlay --attachable net")?;
        let last = stage.refused(n1, "node demote n1")?;
        stage.says(
            "the last manager cannot be demoted",
            &last,
            &["the last manager"],
        )?;
        stage.orchctl(n1, "node promote n2 n3")?;
        for host in [n1, n2, n3] {
            await_managers(stage, host, &[n1, n2, n3])?;
        }
        // n1 is the leader, and demotes itself.
        stage.orchctl(n1, "node demote n1")?;
        await_managers(stage, n2, &[n2, n3])?;
        let held = wait::until("it", SOON, || {
            let refused = lab::orchctl(n1).words("node ls").output()?.shown();
            ensure!(refused.contains("Worker nodes can't be used"), "{refused}");
            Ok(())
        });
        stage.holds(
            "a demoted manager answers as a worker of Docker's Swarm does",
            held,
        )?;
        stage.orchctl_until(
            n1,
            "network ls",
            "the worker still lists the networks",
            |output| {
                ensure!(output.contains(" net "), "{output}");
                Ok(())
            },
        )?;
        let refused = stage.refused(n3, "node rm --force n2")?;
        stage.says("managers cannot be removed", &refused, &["must be demoted"])?;
        stage.orchctl(n3, "node demote n2")?;
        await_managers(stage, n3, &[n3])?;
        stage.orchctl(n3, "node promote n1")?;
        await_managers(stage, n1, &[n1, n3])?;
        let now: BTreeSet<String> = host_tasks(n1)?;
        let same = before.iter().all(|task| now.contains(&task.container));
        stage.holds("no container was replaced", {
            if same {
                Ok(())
            } else {
                Err(anyhow::anyhow!("{now:?}"))
            }
        })?;
        // `swarm leave --force` must take n3 out of the raft group before its manager stops.
        // Otherwise, n1 would be one of two voters, and could not continue alone.
        stage.orchctl(n3, "swarm leave --force")?;
        await_managers(stage, n1, &[n1])?;
        stage.orchctl(n1, "node rm n3").map(drop)
    })
}

#[test]
fn manager_demoted_and_promoted_while_it_is_cut_off_returns_with_a_vote() -> Result<()> {
    let faults = &[Fault::CutLink, Fault::MembershipChange];
    in_lab_with(three_managers(), faults, |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        await_managers(stage, all[0], &all)?;
        let away = all[2];
        let others = [all[0], all[1]];
        lab::host::set_link(away, false)?;
        await_managers(stage, others[0], &all)?;
        stage.orchctl(others[0], "node demote n3")?;
        await_managers(stage, others[0], &others)?;
        stage.orchctl(others[0], "node promote n3")?;
        lab::host::set_link(away, true)?;
        for host in all {
            await_managers(stage, host, &all)?;
        }
        // Without n2, the swarm accepts changes only if n3 has its vote again.
        others[1].kill(Daemon::Orchd)?;
        let words = "service create --detach --name after --replicas 0 busybox:1.35 true";
        stage.orchctl(others[0], words)?;
        ensure!(
            services(away)?.contains("after"),
            "n3 lacks the new service"
        );
        lab::start(others[1], Daemon::Orchd)
    })
}

#[test]
fn manager_demoted_before_it_joined_the_raft_group_is_a_worker() -> Result<()> {
    in_lab(three_managers(), |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let [n1, n2, n3] = all;
        await_managers(stage, n1, &all)?;
        // Makes n3 look as if its orchd had stopped when it had a manager's certificate, but no
        // raft log yet.
        n3.kill(Daemon::Orchd)?;
        fs::remove_dir_all(n3.state().join("orchd/raft"))?;
        stage.orchctl(n1, "node demote n3")?;
        await_managers(stage, n1, &[n1, n2])?;
        lab::start(n3, Daemon::Orchd)?;
        let is_worker = || {
            let state = "info --format {{.Swarm.LocalNodeState}}/{{.Swarm.ControlAvailable}}";
            stage.orchctl_until(n3, state, "n3 is a worker", |output| {
                ensure!(output.trim() == "active/false", "{output}");
                Ok(())
            })
        };
        is_worker()?;
        probe::serve(&Place::Host(n3), "holder", 2377, &[n3.address()])?;
        stage.orchctl(n1, "node promote n3")?;
        let why = "n3 reports why it cannot become a manager";
        stage.orchctl_until(n3, "info", why, |output| {
            ensure!(output.contains("cannot listen on"), "{output}");
            Ok(())
        })?;
        stage.orchctl(n1, "node demote n3")?;
        is_worker().map(drop)
    })
}

#[test]
fn last_of_three_managers_continues_after_force_new_cluster() -> Result<()> {
    in_lab(three_managers(), |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let [n1, n2, n3] = all;
        await_managers(stage, n1, &all)?;
        let words = "service create --detach --name web --replicas 3 busybox:1.35 sleep 1000000";
        stage.orchctl(n1, words)?;
        let before = stage.running("web", 3)?;
        for lost in [n2, n3] {
            lost.kill(Daemon::Orchd)?;
        }
        // Until n1 notices that the other managers are gone, it still accepts changes, but can
        // never commit them. The next change must be refused, so this waits until n1 notices.
        wait::until("the end of its lead", SOON, || {
            ensure!(leader(stage, n1).is_err(), "n1 still leads");
            Ok(())
        })?;
        let words = "service create --detach --name after --replicas 0 busybox:1.35 true";
        let refused = stage.refused(n1, words)?;
        stage.says(
            "without the other managers, n1 refuses changes",
            &refused,
            &["does not have a leader"],
        )?;
        let refused = stage.refused(
            n1,
            "swarm init --force-new-cluster --advertise-addr 192.0.2.99",
        )?;
        stage.says(
            "a new cluster keeps the manager's address",
            &refused,
            &["cannot be changed"],
        )?;
        stage.orchctl(n1, "swarm init --force-new-cluster")?;
        await_managers(stage, n1, &[n1])?;
        stage.orchctl(n1, words)?;
        ensure!(services(n1)?.contains("web"), "the services are gone");
        let now = stage.running("web", 3)?;
        let kept = now
            .iter()
            .any(|task| before.iter().any(|b| b.id == task.id));
        ensure!(kept, "not even the task on n1 was kept: {now:?}");
        // In the new cluster, only n1 is a manager. When n2 comes back, it is a worker, and can be
        // promoted again.
        lab::start(n2, Daemon::Orchd)?;
        stage.orchctl_until(n1, "node ls", "n2 is back", |output| {
            let line = output.lines().find(|line| line.contains(" n2 "));
            let line = line.context("n2 is listed")?;
            ensure!(line.contains("Ready"), "{line}");
            Ok(())
        })?;
        stage.orchctl(n1, "node promote n2")?;
        for host in [n1, n2] {
            await_managers(stage, host, &[n1, n2])?;
        }
        Ok(())
    })
}

/// The ids of the containers of all running tasks, according to a manager.
fn host_tasks(manager: Host) -> Result<BTreeSet<String>> {
    let tasks = manager.api(Daemon::Orchd).want("/tasks")?;
    let tasks = tasks.as_array().into_iter().flatten();
    let running = tasks.filter(|task| task["Status"]["State"] == "running");
    let ids = running.filter_map(|task| {
        let id = task["Status"]["ContainerStatus"]["ContainerID"].as_str()?;
        Some(id.to_owned())
    });
    Ok(ids.collect())
}
