//! The packaged PostgreSQL stack loses no acknowledged row. Prints the downtime of each fault.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};
use orch_ebpf_common::DropReason;
use orch_lab::lab::projects::{PATRONI_BASE, Project};
use orch_lab::lab::wiring::links;
use orch_lab::lab::{self, Daemon, Host, Kind, Options, power};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use crate::networking::primary::{primary, report};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const DB: &str = "postgres_db";

/// A line of `writer.py`.
struct Event {
    kind: String,
    time: f64,
    server: String,
    row: String,
}

struct Scene<'a> {
    stage: &'a Stage,
    /// It runs the client, and never fails.
    spare: Host,
    project: Project,
}

#[test]
fn packaged_postgres_loses_no_row_when_nodes_fail() -> Result<()> {
    with_stack(Kind::Full, |scene| {
        let node = scene.fail_over("cut", |_, node| links::cut(&node.name()))?;
        links::heal(&node.name())?;
        scene.settle()?;

        let node = scene.fail_over("power loss", |_, node| power::cut(&[node]))?;
        power::restore(&[node])?;
        let slot = scene.settle()?.slot;

        let node = scene.fail_over("permanent loss", |_, node| power::cut(&[node]))?;
        let cluster = &scene.stage.cluster;
        let mut members = cluster.tasks("postgres_etcd")?.into_iter();
        let member = members.find(|task| cluster.host_of(task).is_ok_and(|host| host == node));
        scene.run(&format!(
            "orchctl node update --label-rm spare n1
             orchctl volume forget postgres_db-{slot} postgres_etcd-{}",
            member.context("no etcd on that node")?.slot
        ))?;
        scene.settle().map(drop)
    })
}

#[test]
fn packaged_postgres_loses_no_row_during_maintenance() -> Result<()> {
    with_stack(Kind::Thin, |scene| {
        scene.fail_over("switchover", |old, _| scene.switch_over(old))?;

        let node = scene.stage.cluster.host_of(&scene.settle()?)?;
        node.kill(Daemon::Orchd)?;
        scene.stage.orchctl_until(
            scene.spare,
            "why postgres_db",
            "the node is silent",
            |text| contains(text, &["cannot be checked"]),
        )?;
        scene.await_event("written", now()?, "")?;
        lab::start(node, Daemon::Orchd)?;
        scene.settle()?;
        scene.fail_over("switchover without a daemon", |old, node| {
            node.kill(Daemon::Orchd)?;
            scene.switch_over(old)
        })?;
        lab::start(node, Daemon::Orchd)?;
        scene.settle()?;

        let began = now()?;
        scene.run("orchctl service update -q --force postgres_etcd")?;
        scene.run("orchctl service update -q --force postgres_db")?;
        scene.settle()?;
        let mut writes = scene.events("written")?;
        writes.retain(|write| write.time > began);
        let pause = writes
            .windows(2)
            .map(|pair| pair[1].time - pair[0].time)
            .fold(0.0, f64::max);
        writes.dedup_by(|one, other| one.server == other.server);
        ensure!(
            writes.len() <= 2,
            "{} primaries in one update",
            writes.len()
        );
        report(&format!("rolling update: longest pause {pause:.1} s"));
        contains(
            &scene.run("orchctl compose down -v")?,
            &["Removed volume postgres_db-3"],
        )
    })
}

fn with_stack(kind: Kind, play: impl FnOnce(&Scene<'_>) -> Result<()>) -> Result<()> {
    let options = Options {
        kind,
        managers: 3,
        ..Options::swarm(4)
    };
    let faults = &[
        Fault::LostAddress,
        Fault::Drops(DropReason::InternalNetwork),
    ];
    in_lab_with(options, faults, |stage| {
        let spare = stage.host(1)?;
        PATRONI_BASE.import_into(spare)?;
        Project::copy(spare, "tests/e2e/heavy/replicated")?;
        let project = Project::copy(spare, "packaging/files/usr/share/orchd/postgres")?;
        let scene = Scene {
            stage,
            spare,
            project,
        };
        let deployed = scene.run(
            "cp ../replicated/* .
             (umask 077; echo one >postgres.password; echo 2: two >patroni.password)
             orchctl node update --label-add spare=true n1
             orchctl compose up --wait",
        );
        let played = deployed
            .and_then(|_| scene.settle())
            .and_then(|_| play(&scene));
        played.with_context(|| {
            let shell = scene
                .project
                .shell("orchctl why; timeout 20 orchctl compose logs --tail 60");
            shell
                .and_then(|shell| Ok(shell.output()?.shown()))
                .unwrap_or_default()
        })
    })
}

fn now() -> Result<f64> {
    Ok(UNIX_EPOCH.elapsed()?.as_secs_f64())
}

impl Scene<'_> {
    fn run(&self, script: &str) -> Result<String> {
        self.stage.typed(self.spare, &self.project, script)
    }

    fn query(&self, task: &Task, sql: &str) -> Result<String> {
        let output = self.stage.script(task, &format!("psql -Atc \"{sql}\""))?;
        ensure!(output.success(), "{}", output.shown());
        Ok(output.stdout)
    }

    fn switch_over(&self, old: &Task) -> Result<()> {
        let output = self.stage.inside(old, "patronictl switchover --force")?;
        ensure!(output.success(), "{}", output.shown());
        Ok(())
    }

    fn events(&self, kind: &str) -> Result<Vec<Event>> {
        let writer = self.stage.cluster.only("postgres_writer")?.container;
        let log = lab::docker(self.spare, Daemon::Engine)
            .args(["logs", &writer])
            .ok()?;
        let events = log.lines().filter_map(|line| {
            let mut words = line.split(' ').map(str::to_owned);
            Some(Event {
                kind: words.next()?,
                time: words.next()?.parse().ok()?,
                server: words.next()?,
                row: words.next()?,
            })
        });
        Ok(events.filter(|event| event.kind == kind).collect())
    }

    /// The time of the first such event since `began`, at another server than `old`.
    fn await_event(&self, kind: &str, began: f64, old: &str) -> Result<f64> {
        wait::until(&format!("the event \"{kind}\""), SOON, || {
            let mut events = self.events(kind)?.into_iter();
            let found = events.find(|event| event.time > began && event.server != old);
            Ok(found.context("there is none")?.time)
        })
    }

    /// Applies a fault to the primary, and waits for writes to another one. Returns the old node.
    fn fail_over(&self, name: &str, fault: impl FnOnce(&Task, Host) -> Result<()>) -> Result<Host> {
        let old = primary(self.stage, DB, None)?;
        let (node, began) = (self.stage.cluster.host_of(&old)?, now()?);
        fault(&old, node)?;
        primary(self.stage, DB, Some(&old))?;
        let after =
            |kind| anyhow::Ok(self.await_event(kind, began, &format!("db-{}", old.slot))? - began);
        let times = format!(
            "{name}: new primary after {:.1} s, connected after {:.1} s, first write after {:.1} s",
            after("elected")?,
            after("connected")?,
            after("written")?
        );
        report(&times);
        Ok(node)
    }

    /// Waits until all members are back, and checks the rows. Returns the primary.
    fn settle(&self) -> Result<Task> {
        let task = wait::until("two standbys", secs(180), || {
            let why = lab::orchctl(self.spare).words("why postgres").ok()?;
            contains(&why, &["7 of 7 tasks run"])?;
            let task = primary(self.stage, DB, None)?;
            let standbys =
                self.query(&task, "select state, sync_state from pg_stat_replication")?;
            contains(&standbys, &["streaming|sync", "streaming|async"])?;
            let members = self.stage.script(&task, "curl -s 127.0.0.1:8008/cluster")?;
            contains(&members.stdout, &["sync_standby"]).map(|()| task)
        })?;
        self.await_event("written", now()?, "")?;
        let acknowledged = self.events("written")?;
        let stored = self.query(&task, "select id from rows")?;
        let stored = BTreeSet::from_iter(stored.lines());
        for Event {
            row, time, server, ..
        } in &acknowledged
        {
            ensure!(
                stored.contains(row.as_str()),
                "row {row} is lost, which {server} acknowledged at {time}"
            );
        }
        self.stage.holds(
            &format!("all {} acknowledged rows are there", acknowledged.len()),
            Ok(task),
        )
    }
}
