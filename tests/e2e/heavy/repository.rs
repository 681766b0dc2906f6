//! A repository on a share that only the worker mounts: locks, retention, and its loss.

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::inside;
use orch_lab::lab::{self, Daemon, Host, Options};
use xtask_base::restic;
use xtask_base::wait::{self, secs};

use crate::support::harness::in_lab;
use crate::volumes::Operator;

const COUNT: &str = "echo $(orchctl volume snapshots -q db | wc -l) snapshots";

#[test]
fn repository_decides_with_the_oldest_restic() -> Result<()> {
    play(restic::OLDEST)
}

#[test]
fn repository_decides_with_the_newest_restic() -> Result<()> {
    play(restic::NEWEST)
}

struct Share<'a> {
    operator: &'a Operator<'a>,
    worker: Host,
    /// The repository, as the manager sees it too.
    real: String,
    /// Where the worker mounts it.
    mounted: String,
}

fn play(suite: &str) -> Result<()> {
    // orchd is killed, and operations fail on purpose.
    in_lab(Options::swarm(2), |stage| {
        let (manager, worker) = (stage.host(1)?, stage.host(2)?);
        for host in [manager, worker] {
            let mount = host.cmd("mount")?.arg("--bind").arg(restic::program(suite));
            mount.arg("/usr/bin/restic").ok()?;
        }
        let path = |name| manager.state().join(name).display().to_string();
        let operator = &Operator { stage, manager };
        let share = Share {
            operator,
            worker,
            real: path("real"),
            mounted: path("share"),
        };
        operator.run(&format!("mkdir {} {}", share.real, share.mounted))?;
        share.mount("rw")?;
        operator.add_repository(&share.mounted, "")?;
        operator.run(
            "orchctl service create -q --name db --init --mount src=db,dst=/data \
             --constraint node.role==worker --label orch.volumes.backup.to=offsite \
             --label orch.volumes.consistency=none --label orch.volumes.backup.keep=last=1 \
             busybox:1.35 sleep 1d",
        )?;
        operator.owner("db")?;
        share.deleted_files_are_no_failure()?;
        share.retention_waits_for_another_backup()?;
        share.exclusive_lock_is_named_and_stops_no_restore()?;
        share.stopped_restic_leaves_no_lock()?;
        share.empty_start_hides_no_backup()?;
        share.lost_mount_and_failed_retention_are_reported()?;
        operator.says("orchctl secret rm offsite", &["backup repository of db"])
    })
}

/// Runs a script in a host's own namespaces.
fn on(host: Host, script: &str) -> Result<String> {
    host.cmd("sh")?.arg("-c").arg(script).ok()
}

impl Share<'_> {
    fn mount(&self, mode: &str) -> Result<()> {
        let Self { real, mounted, .. } = self;
        let script = format!("umount -l {mounted}; mount -o bind,{mode} {real} {mounted}");
        on(self.worker, &script).map(drop)
    }

    fn restic(&self) -> String {
        format!(
            "env RESTIC_PASSWORD=secret restic --no-cache -r {}",
            self.real
        )
    }

    fn will_have_locks(&self, count: usize) -> Result<()> {
        let script = format!("echo has $(ls {}/locks | wc -l) locks", self.real);
        self.operator
            .will_say(&script, &[&format!("has {count} locks")])
    }

    /// Runs restic on the manager until it waits for the pipe `/run/input` with its lock.
    fn hold_lock(&self, arguments: &str) -> Result<()> {
        self.will_have_locks(0)?;
        on(
            self.operator.manager,
            &format!(
                "rm -f /run/input; mkfifo /run/input
             setsid {} {arguments} 0<>/run/input >/dev/null 2>&1 & echo $! >/run/holder",
                self.restic()
            ),
        )?;
        self.will_have_locks(1)
    }

    fn release_lock(&self) -> Result<()> {
        on(self.operator.manager, "kill -KILL $(cat /run/holder)")?;
        wait::until("the lock to be stale", secs(60), || {
            let locks = format!("{0} unlock -q; {0} list locks -q --no-lock", self.restic());
            ensure!(on(self.operator.manager, &locks)?.trim().is_empty());
            Ok(())
        })
    }

    fn deleted_files_are_no_failure(&self) -> Result<()> {
        // restic lists `wal`, and comes to it only after most of the large files.
        let fill = "for n in 1 2 3 4 5 6; do truncate -s 50M large$n; done; echo good >row";
        inside(self.worker, "db", fill)?;
        let rotate = "n=0; while [ ! -e /tmp/end ]; do \
                      touch /data/wal$((n+1)); rm -f /data/wal$n; n=$((n+1)); sleep 0.1; done";
        self.operator.says(
            &format!(
                "orchctl exec db.1 sh -c '{rotate}' </dev/null >/dev/null 2>&1 &
                 orchctl volume backup db; orchctl exec db.1 touch /tmp/end; wait"
            ),
            &["saved db"],
        )?;
        inside(self.worker, "db", "rm large* wal*")?;
        self.operator
            .says("orchctl volume snapshots", &["offsite", "315MB", "default"])
    }

    /// Lets the rules apply to the backups so far, as they would after a week. Their IDs change.
    fn age_backups(&self) -> Result<()> {
        self.will_have_locks(0)?;
        let retag = format!("{} tag --remove purpose=command", self.restic());
        on(self.operator.manager, &retag).map(drop)
    }

    fn retention_waits_for_another_backup(&self) -> Result<()> {
        self.age_backups()?;
        self.hold_lock("backup --stdin")?;
        let script = format!("orchctl volume backup db; {COUNT}");
        self.operator.says(&script, &["saved db", "2 snapshots"])?;
        self.release_lock()?;
        self.operator.will_say(COUNT, &["1 snapshots"])
    }

    fn exclusive_lock_is_named_and_stops_no_restore(&self) -> Result<()> {
        self.hold_lock("key passwd --new-password-file /run/input")?;
        self.operator.run("orchctl volume backup -d db")?;
        let lock = ["waiting for a lock", "exclusively by PID", "on n1", " ago)"];
        self.operator.will_say("orchctl volume inspect db", &lock)?;
        self.operator.run("orchctl volume cancel db")?;
        self.mount("ro")?;
        self.operator
            .run("orchctl volume restore db --as trial --to n2")?;
        ensure!(inside(self.worker, "trial", "cat row")?.trim() == "good");
        self.mount("rw")?;
        self.will_have_locks(1)?;
        self.release_lock()
    }

    /// restic 0.14 does not remove its lock if a signal arrives just after it has created it.
    fn will_read_with_a_lock(&self) -> Result<()> {
        self.will_have_locks(1)?;
        wait::until("restic to read the file", secs(60), || {
            let script = "for pid in $(pidof restic); do ls -l /proc/$pid/fd; done | grep endless";
            on(self.worker, script).map(drop)
        })
    }

    fn stopped_restic_leaves_no_lock(&self) -> Result<()> {
        inside(self.worker, "db", "truncate -s 1T endless")?;
        self.operator.run("orchctl volume backup -d db")?;
        self.will_read_with_a_lock()?;
        let score = on(self.worker, "cat /proc/$(pidof -s restic)/oom_score_adj")?;
        ensure!(score.trim() == "500");
        self.worker.kill(Daemon::Orchd)?;
        self.will_have_locks(0)?;
        lab::start(self.worker, Daemon::Orchd)?;
        self.will_read_with_a_lock()?;
        self.operator.run("orchctl volume cancel db")?;
        self.will_have_locks(0)?;
        inside(self.worker, "db", "rm endless").map(drop)
    }

    fn empty_start_hides_no_backup(&self) -> Result<()> {
        let operator = self.operator;
        let list = "orchctl volume snapshots -q db 2>/dev/null";
        let last = || lab::shell(operator.manager, &format!("{list} | tail -1")).ok();
        self.age_backups()?;
        let good = last()?;
        operator.run("orchctl service scale db=0 && orchctl volume forget db")?;
        operator.run("orchctl service scale db=1")?;
        operator.owner("db")?;
        operator.run("orchctl volume backup db")?;
        self.age_backups()?;
        operator.run("orchctl volume backup db")?;
        let (good, empty) = (good.trim(), last()?);
        let listed = format!("echo kept $({list})");
        operator.will_say(&listed, &[&format!("kept {good} {}", empty.trim())])?;
        let offer = format!("--snapshot {good}");
        self.will_have_locks(0)?;
        operator.says("orchctl volume restore -y db", &["started empty", &offer])?;
        let restore = format!("orchctl volume restore -y db {offer}");
        operator.says(
            &format!("{restore}; orchctl exec db.1 cat /data/row"),
            &["good"],
        )
    }

    fn lost_mount_and_failed_retention_are_reported(&self) -> Result<()> {
        let (operator, mounted) = (self.operator, &self.mounted);
        on(self.worker, &format!("umount -l {mounted}"))?;
        operator.says(
            "! orchctl volume backup db",
            &["n2 cannot find it", "restic init"],
        )?;
        operator.says("! orchctl volume snapshots", &["secret offsite"])?;
        operator.run(&format!("test ! -e {mounted}/config"))?;
        self.mount("rw")?;
        // Only a prune notices the missing data, and a daemon prunes once a day.
        self.worker.kill(Daemon::Orchd)?;
        lab::start(self.worker, Daemon::Orchd)?;
        operator.run(&format!(
            "rm {}/data/*/*; orchctl volume backup db",
            self.real
        ))?;
        self.age_backups()?;
        operator.run("orchctl volume backup db")?;
        operator.will_say("orchctl volume ls", &["its old snapshots remain"])
    }
}
