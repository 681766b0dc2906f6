//! Hosts whose disks fill up.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Options};

use crate::cluster::survival::{MOVE, script};
use crate::support::group::{await_managers, three_managers};
use crate::support::harness::{in_lab, on_hosts};

/// Size in MiB of the disk that has orchd's state folder. A file of the size [`FILLER`] leaves less
/// free space there than orchd needs to accept changes.
const DISK: u32 = 96;
const FILLER: u32 = 80;

#[test]
fn single_manager_answers_reads_and_refuses_changes_while_its_disk_is_full() -> Result<()> {
    on_hosts(1, |stage| {
        let n1 = stage.host(1)?;
        let state = n1.state().join("orchd");
        let state = state.display();
        let on_host = |words: String| -> Result<()> {
            let done = stage.on("n1", &words)?;
            ensure!(done.success(), "{words}: {}", done.shown());
            Ok(())
        };
        n1.kill(Daemon::Orchd)?;
        on_host(format!("mount -t tmpfs -o size={DISK}m tmpfs {state}"))?;
        lab::start(n1, Daemon::Orchd)?;
        let create =
            |name: &str| format!("service create --detach --name {name} busybox:1.35 sleep 1000");
        let init = format!("swarm init --advertise-addr {}", n1.address());
        stage.orchctl(n1, &init)?;
        stage.orchctl(n1, &create("before"))?;

        on_host(format!("fallocate -l {FILLER}M {state}/filler"))?;
        let refusal = stage.refused(n1, &create("while-full"))?;
        ensure!(
            refusal.contains("MiB free") && refusal.contains("state directory"),
            "{refusal}"
        );
        let listed = stage.orchctl(n1, "service ls")?;
        ensure!(
            listed.contains("before") && !listed.contains("while-full"),
            "{listed}"
        );
        // Although its disk is nearly full, the host still counts as ready.
        let nodes = stage.orchctl(n1, "node ls")?;
        ensure!(nodes.contains("Ready"), "{nodes}");

        // Without a single free block, also after a restart.
        on_host(format!("rm {state}/filler"))?;
        script(n1, FILL_UP, 0)?;
        let only_reads = || -> Result<()> {
            stage.orchctl_until(n1, "service ls", "the manager answers reads", |listed| {
                ensure!(listed.contains("before"), "{listed}");
                Ok(())
            })?;
            let refusal = stage.refused(n1, &create("while-full"))?;
            ensure!(refusal.contains("0 MiB free"), "{refusal}");
            stage.orchctl(n1, "node ls").map(drop)
        };
        only_reads()?;
        n1.kill(Daemon::Orchd)?;
        lab::start(n1, Daemon::Orchd)?;
        only_reads()?;

        on_host(format!("rm {state}/filler"))?;
        stage.orchctl(n1, &create("after"))?;
        stage.running("after", 1)?;
        Ok(())
    })
}

/// Fills the disk that a folder ($1) is on, to the last block.
const FILL_UP: &str = "dd if=/dev/zero of=$1/filler bs=4k 2>/dev/null || true";

#[test]
fn manager_that_cannot_write_its_raft_log_reports_it_and_recovers_when_it_can() -> Result<()> {
    in_lab(three_managers(), |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let [n1, _, n3] = all;
        await_managers(stage, n1, &all)?;
        n3.kill(Daemon::Orchd)?;
        script(n3, MOVE, DISK)?;
        lab::start(n3, Daemon::Orchd)?;
        script(n3, FILL_UP, 0)?;
        // The raft log's file has some free space inside. The new configs need more than that.
        for number in 0..4 {
            let name = format!("c{number}");
            let create = format!("head -c 900000 /dev/urandom | orchctl config create {name} -");
            lab::shell(n1, &create).ok()?;
        }
        stage.orchctl_until(n3, "info", "n3 reports which disk is full", |output| {
            let wanted = "is full";
            ensure!(
                output.contains(wanted) && output.contains("orchd"),
                "{output}"
            );
            Ok(())
        })?;
        stage.orchctl_until(
            n1,
            "node ls",
            "the other managers show that n3's disk is full",
            |output| {
                ensure!(output.contains("Ready (disk full)"), "{output}");
                Ok(())
            },
        )?;
        let doctor = stage.refused(n3, "doctor")?;
        ensure!(doctor.contains("is full"), "{doctor}");
        let create = "service create --detach --name web --replicas 4 busybox:1.35 sleep 1000";
        stage.orchctl(n1, create)?;
        stage.running("web", 4)?;
        let hosts = stage.orchctl(n1, "service ps --format {{.Node}} web")?;
        ensure!(!hosts.contains(&n3.name()), "{hosts}");

        script(n3, "rm $1/filler", 0)?;
        await_managers(stage, n3, &all)
    })
}

#[test]
fn doctor_fails_on_a_worker_whose_disk_is_full() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let n2 = stage.host(2)?;
        n2.kill(Daemon::Orchd)?;
        script(n2, MOVE, DISK)?;
        lab::start(n2, Daemon::Orchd)?;
        let claim = "the doctor finds nothing while the disk has room";
        let doctor = || Ok(lab::orchctl(n2).arg("doctor"));
        stage.until("n2", claim, doctor, |output| {
            ensure!(output.success(), output.shown());
            Ok(())
        })?;
        script(n2, FILL_UP, 0)?;
        let doctor = stage.refused(n2, "doctor")?;
        ensure!(doctor.contains("is full"), "{doctor}");
        Ok(())
    })
}

#[test]
fn host_that_cannot_save_its_tasks_rejects_new_ones_with_the_reason() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        lab::expect_error("this node rejects new tasks")?;
        // The disk is full for all other files too while a write of the assignment fails.
        lab::expect_error("agent/attachments: No space left on device")?;
        let n1 = stage.host(1)?;
        n1.kill(Daemon::Orchd)?;
        let folder = n1.state().join("orchd/agent");
        let mount = format!("mount -t tmpfs -o size=32k tmpfs {}", folder.display());
        ensure!(stage.on("n1", &mount)?.success(), "{mount}");
        lab::start(n1, Daemon::Orchd)?;
        let words = "service create --detach --name web --restart-condition none busybox:1.35 echo";
        let create = lab::orchctl(n1).words(words).arg("a".repeat(100_000));
        create.ok()?;
        let claim = "the task shows why its host has rejected it";
        let errors = "service ps --no-trunc --format {{.Error}} web";
        stage.orchctl_until(n1, errors, claim, |output| {
            ensure!(output.contains("cannot save its assignment"), "{output}");
            Ok(())
        })?;
        let log = std::fs::read_to_string(n1.log(Daemon::Orchd))?;
        let errors = log.matches("this node rejects new tasks").count();
        ensure!(errors == 1, "{errors} errors in the log");
        Ok(())
    })
}
