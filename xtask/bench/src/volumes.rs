//! Compares the move of a volume with the same passes of rsync over ssh, and its downtime with that
//! of a restart.
//!
//! n1 is the manager, which relays. The volume moves back and forth between n2 and n3.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::volumes::{directory, inside};
use orch_lab::lab::{self, Daemon, Host, Lab, Options};
use orch_lab::story::cluster::{Cluster, Task};
use xtask_base::wait::{self, secs};

use super::clones;
use super::report::results::Results;
use super::report::samples::{Aim, Metric, ORCHD, Samples, metric};
use super::report::table::Limit;
use super::run::Run;

const TITLE: &str = "Moving and cloning a volume";
const CLONES: &str = "A branch with 1 GB of PostgreSQL";
const RSYNC: &str = "rsync over SSH";
const RESTART: &str = "a restart";
const MOVE: Metric =
    metric("move 2 GB in 100,000 files", "s").aim(Aim::Ratio(RSYNC, Limit::AtMost(1.3)));
const DOWNTIME: Metric = metric("downtime", "s").aim(Aim::Difference(RESTART, Limit::AtMost(5.0)));
/// 100 directories with 1,000 files of 20 kB each.
const FILL: &str = "for d in $(seq 100); do
    mkdir $d; head -c 20000000 /dev/urandom | split -d -a 3 -b 20000 - $d/; done; sync";
/// Rewrites ten files of each directory every two seconds.
const WRITER: &str =
    "cd /data; while sleep 2; do for f in */00?; do echo $RANDOM 1<>$f; done; done";
const SSHD: &str = "set -e; mkdir -p /run/sshd; usermod --password '*' root
    /usr/sbin/sshd -f /dev/null -h $0 -o AuthorizedKeysFile=$0.pub -o StrictModes=no";

struct Scene {
    cluster: Cluster,
    manager: Host,
    key: String,
}

pub fn run(run: &mut Run) -> Result<Results> {
    let clones = clones::measure(run)?.table();
    if run.only.as_deref() == Some("clones") {
        return Ok(Results::new(TITLE, String::new()).table(CLONES, clones));
    }
    let lab = Lab::up(Options::swarm(3))?;
    let scene = Scene::new(lab.hosts())?;
    let mut samples = Samples::of(ORCHD);
    run.each_round()
        .try_for_each(|_| scene.round(&mut samples))?;
    run.end(lab)?;
    let headline = format!(
        "moving 2 GB in 100,000 files takes {:.2} times as long as rsync by hand, with {:.1} s \
         more downtime than a restart",
        samples.ratio(MOVE, RSYNC),
        samples.difference(DOWNTIME, RESTART)
    );
    Ok(Results::new(TITLE, headline)
        .table("", samples.table())
        .table(CLONES, clones))
}

impl Scene {
    fn new(hosts: &[Host]) -> Result<Self> {
        let (cluster, manager) = (Cluster::new(hosts), hosts[0]);
        let key = manager.state().join("ssh-key").display().to_string();
        let scene = Self {
            cluster,
            manager,
            key,
        };
        scene.shell(&format!(
            "ssh-keygen -q -t ed25519 -N '' -f {}
             orchctl service create -q --name db --init --constraint node.role==worker \
               --update-monitor 1ms --label orch.volumes=move --mount src=db,dst=/data \
               busybox:1.35 sh -c '{WRITER}'",
            scene.key
        ))?;
        for host in &hosts[1..] {
            host.cmd("sh")?.args(["-c", SSHD, &scene.key]).ok()?;
        }
        inside(
            scene.cluster.host_of(&scene.cluster.only("db")?)?,
            "db",
            FILL,
        )?;
        Ok(scene)
    }

    fn shell(&self, script: &str) -> Result<String> {
        lab::shell(self.manager, &format!("set -e; {script}"))
            .limit(secs(1800))
            .ok()
    }

    /// Measures the duration of a move, and its downtime.
    fn round(&self, samples: &mut Samples) -> Result<()> {
        let (restart, _) = self.downtime("orchctl service update -q --force db")?;
        let source = self.cluster.host_of(&self.cluster.only("db")?)?;
        let began = Instant::now();
        let (downtime, summary) = self.downtime("orchctl volume move -q db")?;
        let duration = began.elapsed().as_secs_f64();
        print!("bench: {summary}");
        self.shell("orchctl volume rm -y --old-copies db")?;
        wait::until("the old copy to be deleted", secs(300), || {
            let copies = inside(source, "db", "find .. -mindepth 2 -print -quit");
            ensure!(
                copies.as_ref().is_ok_and(String::is_empty) || directory(source, "db").is_err()
            );
            Ok(())
        })?;
        let passes = summary
            .split(" passes")
            .next()
            .and_then(|text| text.rsplit(' ').next());
        let by_hand = self.by_hand(source, passes.context("no passes")?.parse()?)?;
        samples.add(MOVE, ORCHD, duration);
        samples.add(MOVE, RSYNC, by_hand);
        samples.add(DOWNTIME, ORCHD, downtime);
        samples.add(DOWNTIME, RESTART, restart);
        Ok(())
    }

    /// Runs a command that replaces the task. Returns the downtime in seconds, and its output.
    fn downtime(&self, command: &str) -> Result<(f64, String)> {
        let old = self.cluster.only("db")?;
        let output = self.shell(command)?;
        let time = |task: &Task, field: &str| {
            let engine = self.cluster.host_of(task)?.socket(Daemon::Engine);
            let inspect = format!("docker -H unix://{} inspect", engine.display());
            let text = self.shell(&format!(
                "date +%s.%N -d $({inspect} -f '{{{{.State.{field}}}}}' {})",
                task.container
            ))?;
            anyhow::Ok(text.trim().parse::<f64>()?)
        };
        Ok((
            time(&self.cluster.only("db")?, "StartedAt")? - time(&old, "FinishedAt")?,
            output,
        ))
    }

    /// Copies the volume straight to `target`, durably. No pass compares contents.
    fn by_hand(&self, target: Host, passes: u32) -> Result<f64> {
        let source = self.cluster.host_of(&self.cluster.only("db")?)?;
        let copy = target.state().join("by-hand").display().to_string();
        let script = format!(
            "set -e; for pass in $(seq {passes}); do
               rsync -aHAXS --numeric-ids --delete --partial --modify-window=-1 \
                 -e 'ssh -i {} -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null' \
                 {}:{}/ {copy}
             done; sync -f {copy}",
            self.key,
            source.address(),
            directory(source, "db")?
        );
        self.shell("sync")?;
        let began = Instant::now();
        target
            .cmd("sh")?
            .args(["-c", &script])
            .limit(secs(1800))
            .ok()?;
        let duration = began.elapsed().as_secs_f64();
        self.shell(&format!("rm -r {copy}; sync")).map(|_| duration)
    }
}
