//! Records that are older than the disks: a drain during a backup, a prune during a move, a restore
//! of the cluster, and a new cluster. The database's log must have every acknowledged write.

use std::fs;

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host, Options};
use xtask_base::wait::{self, secs};

use super::Operator;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// Acknowledges each write in a ledger outside of the volume. While `hold` exists, it does not
/// stop.
const WRITER: &str = "trap stop=1 TERM; while [ -z \"$stop\" -o -e /out/hold ]; do \
                      n=$(($(wc -l </out/ledger) + 1)); echo $n >>/data/log; echo $n >>/out/ledger; \
                      sleep 0.1; done";

struct Scene<'a> {
    operator: Operator<'a>,
    /// Shared by all hosts.
    out: String,
}

#[test]
fn disks_correct_an_outdated_record_and_no_write_is_lost() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::MembershipChange], |stage| {
        let manager = stage.host(1)?;
        let scene = Scene {
            operator: Operator { stage, manager },
            out: manager.state().display().to_string(),
        };
        fs::write(manager.state().join("ledger"), "")?;
        scene
            .operator
            .add_repository(&format!("{}/repository", scene.out), "")?;
        scene.create("--label orch.volumes=move")?;
        scene.drain_waits_for_a_backup()?;
        scene.restored_cluster_follows_a_move()?;
        scene.new_cluster_waits_for_the_newest_copy()?;
        scene.prune_during_a_move_leaves_the_targets_copy()
    })
}

impl Scene<'_> {
    fn on(&self, host: Host) -> Operator<'_> {
        Operator {
            stage: self.operator.stage,
            manager: host,
        }
    }

    fn create(&self, options: &str) -> Result<()> {
        let created = self.operator.run(&format!(
            "orchctl service create -dq --name db {options} --constraint node.role==worker \
             --stop-grace-period 2m --restart-delay 100ms --mount src=db,dst=/data \
             --label orch.volumes.mounts=prefer \
             --mount type=bind,src={},dst=/out busybox:1.35 sh -c '{WRITER}'",
            self.out
        ));
        created.map(drop)
    }

    /// The worker with the current copy, and the other one.
    fn workers(&self) -> Result<(Host, Host)> {
        let owner = self.operator.owner("db")?;
        Ok((
            owner,
            self.operator.stage.host(5 - usize::from(owner.number()))?,
        ))
    }

    /// Waits until a task on `host` writes, and compares its log with the ledger.
    fn has_every_write(&self, host: Host) -> Result<()> {
        let (stage, ledger) = (self.operator.stage, format!("{}/ledger", self.out));
        let running =
            "orchctl service ps -f desired-state=running --format {{.Node}}:{{.CurrentState}} db";
        self.operator
            .will_say(running, &[&format!("{}:Running", host.name())])?;
        let before = fs::read_to_string(&ledger)?;
        let acknowledged = wait::until("another write", secs(30), || {
            let now = fs::read_to_string(&ledger)?;
            ensure!(now != before);
            Ok(now)
        })?;
        let log = lab::volumes::inside(host, "db", "uniq log")?;
        ensure!(log.starts_with(&acknowledged), "{log}\n{acknowledged}");
        let count = acknowledged.lines().count();
        stage.holds(&format!("{} has all {count} writes", host.name()), Ok(()))
    }

    fn drain_waits_for_a_backup(&self) -> Result<()> {
        let (operator, out) = (&self.operator, &self.out);
        let (source, target) = self.workers()?;
        let task = operator.stage.running("db", 1)?[0].id.clone();
        operator.run(&format!(
            "orchctl service update -q db --label-add orch.volumes.consistency=hook --label-add \
               orch.volumes.backup.hook='until [ -e /out/dumped ]; do sleep 0.1; done'
             orchctl volume backup -d db --to offsite
             orchctl node update --availability drain {}
             orchctl volume move -d db",
            source.name()
        ))?;
        operator.says("orchctl volume ls", &["backing up, then a move"])?;
        self.has_every_write(source)?;
        ensure!(operator.stage.running("db", 1)?[0].id == task);
        operator.run(&format!("touch {out}/dumped"))?;
        self.has_every_write(target)?;
        ensure!(!operator.volume("db")?["LastBackup"].is_null());
        let activate = format!(
            "orchctl node update --availability active {}",
            source.name()
        );
        operator.run(&activate).map(drop)
    }

    /// Begins a move, and returns when the task is being stopped.
    fn hold_a_move(&self) -> Result<()> {
        let script = format!("touch {}/hold; orchctl volume move -d db", self.out);
        self.operator.run(&script)?;
        self.operator
            .will_say("orchctl volume ls", &["stopping its tasks"])
    }

    fn restored_cluster_follows_a_move(&self) -> Result<()> {
        let (operator, out) = (&self.operator, &self.out);
        let (_, target) = self.workers()?;
        operator.run("orchctl service create -q --name plain --init --constraint node.role==worker busybox:1.35 sleep 1d")?;
        self.hold_a_move()?;
        operator.run(&format!(
            "cd {out}; orchctl swarm backup -q backup >key; rm hold"
        ))?;
        self.has_every_write(target)?;
        operator
            .run("orchctl service update -q --force plain; orchctl volume rm -y --old-copies db")?;
        operator.will_say(
            "orchctl volume ls --format {{.Name}}:{{.Copies}}.",
            &["db:."],
        )?;
        operator.run(&format!(
            "cd {out}; orchctl swarm leave --force
             orchctl swarm restore --advertise-addr {} --key-file key backup",
            operator.manager.address()
        ))?;
        operator.will_say("orchctl exec plain.1 echo it runs", &["it runs"])?;
        ensure!(operator.owner("db")? == target);
        self.has_every_write(target)
    }

    fn new_cluster_waits_for_the_newest_copy(&self) -> Result<()> {
        let operator = &self.operator;
        let (source, target) = self.workers()?;
        operator.run("orchctl volume move db")?;
        self.has_every_write(target)?;
        for host in [source, target, operator.manager] {
            self.on(host).run("orchctl swarm leave --force")?;
        }
        let address = operator.manager.address();
        operator.run(&format!("orchctl swarm init --advertise-addr {address}"))?;
        let token = operator.run("orchctl swarm join-token -q worker")?;
        let join = format!("orchctl swarm join --token {} {address}:2377", token.trim());
        self.on(source).run(&join)?;
        let socket = source.socket(Daemon::Orchd);
        let docker = format!("docker -H unix://{}", socket.display());
        operator.says(
            &format!("{docker} volume prune -af; {docker} volume ls"),
            &["local     db"],
        )?;
        self.create("")?;
        operator.will_say("orchctl why db", &["has a superseded copy from"])?;
        self.on(target).run(&join)?;
        self.has_every_write(target)
    }

    fn prune_during_a_move_leaves_the_targets_copy(&self) -> Result<()> {
        let operator = &self.operator;
        let (source, target) = self.workers()?;
        operator.run("orchctl volume rm -y --old-copies db")?;
        self.hold_a_move()?;
        // The target must not begin the final pass before the prune, and no task may prevent that.
        target.signal(Daemon::Orchd, "STOP")?;
        operator.run(&format!(
            "orchctl service scale -d db=0; rm {}/hold",
            self.out
        ))?;
        operator.destroy(source, "db")?;
        target.signal(Daemon::Orchd, "CONT")?;
        operator.run("orchctl service scale -d db=1")?;
        let kept = format!("{} has an incomplete copy", target.name());
        operator.will_say("orchctl why db", &["its data is missing", &kept])?;
        operator.will_say("orchctl volume inspect db", &["\"Incomplete\": true"])?;
        operator.run(&format!("orchctl volume adopt db --node {}", target.name()))?;
        operator.will_say("orchctl exec db.1 head -n 3 /data/log", &["1\n2\n3"])
    }
}
