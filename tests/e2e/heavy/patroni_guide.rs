//! The packaged PostgreSQL stack comes back by the commands of its page in the guide.

use std::fs;

use anyhow::{Context, Result, ensure};
use orch_ebpf_common::DropReason;
use orch_lab::lab::projects::PATRONI_BASE;
use orch_lab::lab::{self, Daemon, Host, Options, host};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{Stage, contains};
use xtask_base::wait::{self, secs};
use xtask_base::workspace;

use crate::guide::page::Page;
use crate::guide::reader::Reader;
use crate::guide::{self, POSTGRES};
use crate::networking::primary::primary;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const DB: &str = "postgres_db";
const ETCD: &str = "postgres_etcd";

/// A cluster with the stack. Its first host is the manager.
struct Scene<'a> {
    stage: &'a Stage,
    reader: &'a Reader,
}

#[test]
fn wrong_delete_is_undone_on_a_busy_and_on_an_idle_database() -> Result<()> {
    with_stack(0, |scene| {
        let refusal = scene.run("! orchctl exec postgres_etcd.1 members start-from db-1")?;
        contains(&refusal, &["stop the service db first"])?;
        scene.play("Update a project from orchd 0.5.0")?;

        // The first backup is a standby's, and the second one the primary's.
        scene.run("orchctl exec postgres_db.1 patronictl switchover --force")?;
        ensure!(scene.has_rows(1000)?.slot != 1);
        scene.play("Back up")?;
        scene.add_rows(200_000)?;
        scene.sql("delete from orders")?;
        scene.play("Undo a wrong DELETE")?;
        ensure!(scene.has_rows(1000)?.slot == 1);

        scene.add_rows(10)?;
        scene.play("Back up")?;
        scene.sql("delete from orders")?;
        scene.play("Undo a wrong DELETE")?;
        scene.has_rows(1010).map(drop)
    })
}

#[test]
fn outdated_damaged_and_lost_members_are_replaced_without_losing_a_row() -> Result<()> {
    with_stack(1, |scene| {
        let cluster = &scene.stage.cluster;
        let mut standbys = cluster.running(DB)?.into_iter().skip(1);
        let manager = scene.stage.host(1)?;
        let standby = standbys.find(|task| cluster.host_of(task).is_ok_and(|own| own != manager));
        let standby = standby.context("no standby is on a worker")?;
        let (node, member) = (cluster.host_of(&standby)?, format!("db-{}", standby.slot));
        scene.leave_behind(&standby)?;
        scene.play_with("Rebuild a standby", &[("db-2", &member)])?;
        scene.has_rows(1500)?;
        let slots = "select count(*) from pg_replication_slots where invalidation_reason is null";
        ensure!(scene.sql(slots)? == "2", "a slot keeps no WAL");

        scene.run("orchctl volume backup --to offsite postgres_etcd-1")?;
        scene.add_rows(100)?;
        scene.run("orchctl volume restore --yes --from offsite postgres_etcd-1")?;
        scene.has_rows(1600)?;

        let mut voters = cluster.running(ETCD)?.into_iter();
        let voter = voters.find(|task| cluster.host_of(task).is_ok_and(|own| own == node));
        let voter = format!("etcd-{}", voter.context("no etcd on that node")?.slot);
        lose(node)?;
        scene.join(scene.stage.host(4)?)?;
        scene.await_down(1)?;
        let names = [("db-2", &*member), ("etcd-2", &*voter)];
        scene.play_with("Replace a lost node", &names)?;
        scene.has_rows(1600)?;

        scene.run(&format!("orchctl node rm --force {}", node.name()))?;
        scene.add_rows(100)?;
        scene.play("Replace all of etcd")?;
        scene.has_rows(1700).map(drop)
    })
}

#[test]
fn newest_backup_of_any_member_returns_after_a_total_loss() -> Result<()> {
    with_stack(3, |scene| {
        let file = scene.repository_file("swarm")?;
        // Neither the primary nor the last member has the newest backup.
        for (slot, rows) in [(1, 2000), (3, 3000), (2, 4000)] {
            scene.add_rows(1000)?;
            scene.has_rows(rows)?;
            scene.run(&format!("orchctl volume backup postgres_db-{slot}"))?;
        }
        scene.run(&format!(
            "orchctl swarm backup-schedule set --repository-file {file} --schedule @daily"
        ))?;
        scene.add_rows(7)?;
        let (lost, new) = scene.stage.cluster.hosts().split_at(3);
        lab::on_all(lost, lose)?;

        let restored = Scene {
            stage: &Stage::new(new),
            reader: scene.reader,
        };
        lab::start(new[0], Daemon::Orchd)?;
        restored.with_logs(|scene| {
            let address = new[0].address();
            scene.run(&format!(
                "orchctl swarm restore --from {file} --advertise-addr {address}"
            ))?;
            new[1..].iter().try_for_each(|host| scene.join(*host))?;
            scene.await_down(3)?;
            scene.play("Recover from a total loss")?;
            scene.has_rows(4000)?;
            scene.add_rows(1)?;
            scene.has_rows(4001).map(drop)
        })
    })
}

/// Deploys the stack on n1 to n3, with 1,000 rows and `db-1` as the primary.
fn with_stack(empty_hosts: u8, play: impl FnOnce(&Scene<'_>) -> Result<()>) -> Result<()> {
    let options = Options {
        bystanders: empty_hosts,
        ..Options::swarm(3 + empty_hosts)
    };
    let faults = &[
        Fault::CutLink,
        Fault::MembershipChange,
        Fault::Drops(DropReason::InternalNetwork),
    ];
    in_lab_with(options, faults, |stage| {
        PATRONI_BASE.import_into(stage.host(1)?)?;
        let reader = &Reader::new(stage.cluster.hosts())?;
        reader.write(".env", "COMPOSE_PROJECT_NAME=postgres\n")?;
        let project = workspace::root().join("packaging/files/usr/share/orchd/postgres");
        Scene { stage, reader }.with_logs(|scene| {
            let file = scene.repository_file("volumes")?;
            scene.run(&format!("cp -r {}/. .", project.display()))?;
            scene.run(&format!("orchctl secret create offsite {file}"))?;
            scene.play("Deploy")?;
            // A scheduled backup could save the mistakes that follow.
            scene.run("orchctl service update -q --label-rm orch.volumes.backup postgres_db")?;
            scene.sql("create table orders (number int)")?;
            scene.add_rows(1000)?;
            ensure!(scene.has_rows(1000)?.slot == 1);
            play(scene)
        })
    })
}

/// As close to a power cut as a thin host gets.
fn lose(host: Host) -> Result<()> {
    host.kill(Daemon::Orchd)?;
    host::set_link(host, false)?;
    let docker = || lab::docker(host, Daemon::Engine);
    let containers = docker().words("ps -q").ok()?;
    let inspect = docker().words("inspect --format {{.State.Pid}}");
    let pids = inspect.args(containers.lines()).ok()?;
    let kill = host.cmd("kill")?.arg("-KILL").args(pids.lines());
    kill.ok().map(drop)
}

impl Scene<'_> {
    fn with_logs(&self, play: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        play(self).with_context(|| {
            let logs = "timeout 20 orchctl service logs --tail 40";
            let script = format!("orchctl why; orchctl volume ls; {logs} {DB}; {logs} {ETCD}; :");
            self.run(&script).unwrap_or_default()
        })
    }

    fn play(&self, heading: &str) -> Result<()> {
        self.play_with(heading, &[])
    }

    /// Plays a section of the page, with other names in place of those in its example.
    fn play_with(&self, heading: &str, names: &[(&str, &str)]) -> Result<()> {
        let page = fs::read_to_string(workspace::root().join("docs/guide").join(POSTGRES))?;
        let mut sections = page.split("\n## ");
        let section = sections.find(|section| section.lines().next() == Some(heading));
        let mut section = section.context("the page lacks the section")?.to_owned();
        for (example, actual) in names {
            section = section.replace(example, actual);
        }
        guide::play_page(self.stage, self.reader, &Page::parse(&section)?)
    }

    fn run(&self, script: &str) -> Result<String> {
        let manager = self.stage.host(1)?.name();
        let output = self.reader.shell(&manager, script)?.output()?;
        ensure!(output.success(), "`{script}` failed: {}", output.shown());
        Ok(output.shown())
    }

    /// Thin hosts share this machine's disk, so the repository outlives them.
    fn repository_file(&self, name: &str) -> Result<String> {
        let path = self.stage.host(1)?.state().join(name).display().to_string();
        let file = format!("{path}.env");
        let lines = format!("RESTIC_REPOSITORY={path}\nRESTIC_PASSWORD={name}\n");
        fs::write(&file, lines)?;
        Ok(file)
    }

    fn join(&self, host: Host) -> Result<()> {
        lab::start(host, Daemon::Orchd)?;
        let token = self.run("orchctl swarm join-token -q worker")?;
        let (own, manager) = (host.address(), self.stage.host(1)?.address());
        let join = format!("swarm join --advertise-addr {own} {manager}:2377 --token");
        let join = lab::orchctl(host).words(&join).arg(token.trim());
        join.ok().map(drop)
    }

    fn await_down(&self, count: usize) -> Result<()> {
        wait::until("the lost nodes to be down", secs(120), || {
            let nodes = self.run("orchctl node ls")?;
            let counts = [" Down ", " Ready "].map(|status| nodes.matches(status).count());
            ensure!(counts == [count, 3], "{nodes}");
            Ok(())
        })
    }

    fn inside(&self, task: &Task, script: &str) -> Result<String> {
        let output = self.stage.script(task, script)?;
        ensure!(output.success(), "{}: {}", task.name, output.shown());
        Ok(output.stdout.trim().to_owned())
    }

    fn sql(&self, statement: &str) -> Result<String> {
        let task = primary(self.stage, DB, None)?;
        self.inside(&task, &format!("psql -Atc \"{statement}\""))
    }

    fn add_rows(&self, count: u32) -> Result<()> {
        let insert = format!("insert into orders select generate_series(1, {count})");
        self.sql(&insert).map(drop)
    }

    /// Waits until all members replicate and have exactly these rows. Returns the primary.
    fn has_rows(&self, count: u32) -> Result<Task> {
        let settled = wait::until("three equal members", secs(120), || {
            let standbys = self.sql("select state, sync_state from pg_stat_replication")?;
            contains(&standbys, &["streaming|sync", "streaming|async"])?;
            let members = self.stage.cluster.running(DB)?;
            ensure!(members.len() == 3, "{members:?}");
            for member in &members {
                let script = format!(
                    "sh /opt/healthy.sh && curl -fsSo /dev/null etcd-{}:2379/health && \
                     curl -s 127.0.0.1:8008/cluster | grep -q sync_standby && \
                     psql -Atc 'select count(*) from orders'",
                    member.slot
                );
                let rows = self.inside(member, &script)?;
                ensure!(rows == count.to_string(), "{}: {rows} rows", member.name);
            }
            primary(self.stage, DB, None)
        });
        let claim = format!("each member has {count} of {count} rows");
        self.stage.holds(&claim, settled)
    }

    /// Adds 500 rows while a standby is away, and more WAL than its slot may keep.
    fn leave_behind(&self, standby: &Task) -> Result<()> {
        let configure = "orchctl exec postgres_db.1 patronictl edit-config --force -p";
        self.run(&format!("{configure} max_slot_wal_keep_size=16MB"))?;
        let node = self.stage.cluster.host_of(standby)?;
        let availability = format!("orchctl node update {} --availability", node.name());
        self.run(&format!("{availability} pause"))?;
        self.stage.engine(node, &["stop", &standby.container])?;
        self.add_rows(500)?;
        self.sql(
            "select pg_logical_emit_message(false, '', ''), pg_switch_wal() \
             from generate_series(1, 12)",
        )?;
        wait::until("the slot to be lost", secs(60), || {
            let slots = self.sql("checkpoint; select wal_status from pg_replication_slots")?;
            contains(&slots, &["lost"])
        })?;
        self.run(&format!("{configure} max_slot_wal_keep_size=4GB"))?;
        self.run(&format!("{availability} active"))?;
        wait::until("the standby to be stuck", secs(120), || {
            let logs = self.run("orchctl service logs --tail 20 postgres_db")?;
            contains(&logs, &["has already been removed"])
        })?;
        let check = format!("! orchctl exec {} sh /opt/healthy.sh", standby.name);
        let is_unhealthy = self.run(&check).map(drop);
        self.stage.holds("the standby is unhealthy", is_unhealthy)
    }
}
