//! A node whose orchd answers while its engine, its disk or its tunnels do not work.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options, host};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{Stage, contains};
use xtask_base::wait;

use crate::cluster::survival::script;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// Stateless tasks are replaced when a fault has lasted this long.
const GRACE: Duration = Duration::from_secs(20);
/// Time limit for everything that waits for a fault to be detected.
const LIMIT: Duration = Duration::from_secs(60);
/// The published ports of `web`, which is stateless, and of `db`, which has a volume.
const WEB: u16 = 8080;
const DB: u16 = 8081;

/// Moves a directory ($1) to a loop disk of $2 MiB.
const TO_LOOP_DISK: &str = "mkfs.ext4 -q -d $1 $1.img $2M && mount -o loop $1.img $1";

/// The frozen loop disk of a host's state directory. Processes that wait for it cannot be killed,
/// so it is thawed after a failure too.
struct Frozen(Host);

impl Frozen {
    fn new(host: Host) -> Result<Self> {
        script(host, "mountpoint -q $1 && fsfreeze --freeze $1", 0).map(|()| Self(host))
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // If this fails, so does the removal of the lab.
        drop(script(self.0, "fsfreeze --unfreeze $1", 0));
    }
}

fn get(host: Host, port: u16) -> Result<String> {
    let url = format!("http://{}:{port}/hostname", host.address());
    host::cmd_on(CLIENT, "curl")?
        .args(["-sSfm", "5", &url])
        .ok()
}

struct Scene<'a> {
    stage: &'a Stage,
    manager: Host,
    broken: Host,
}

impl Scene<'_> {
    fn orchctl(&self, words: &str) -> Result<String> {
        self.stage.orchctl(self.manager, words)
    }

    fn shows(&self, words: &str, wanted: &str) -> Result<()> {
        let output = || lab::orchctl(self.manager).words(words).output();
        let shown = wait::until(words, LIMIT, || contains(&output()?.shown(), &[wanted]));
        self.stage.holds(&format!("{words} shows {wanted}"), shown)
    }

    fn has_status(&self, status: &str) -> Result<()> {
        self.shows("node ls --filter name=n2", status)
    }

    /// Starts a service on the node that will break, without a constraint.
    fn create(&self, name: &str, options: &str, root: &str) -> Result<Task> {
        let set = |to| {
            ["n1", "n3"].iter().try_for_each(|node| {
                self.orchctl(&format!("node update --availability {to} {node}"))
                    .map(drop)
            })
        };
        set("pause")?;
        let command = format!("busybox:1.35 httpd -f -h {root}");
        self.orchctl(&format!(
            "service create -d --init --name {name} {options} {command}"
        ))?;
        self.stage.running(name, 1)?;
        set("active")?;
        self.stage.cluster.only(name)
    }

    fn await_replacement(&self, service: &str, mut meanwhile: impl FnMut()) -> Result<()> {
        wait::until("a task on another node", LIMIT, || {
            meanwhile();
            let task = self.stage.cluster.only(service)?;
            ensure!(
                self.stage.cluster.host_of(&task)? != self.broken,
                task.summary()
            );
            Ok(())
        })
    }

    fn hanging_engine(&self) -> Result<()> {
        let began = Instant::now();
        self.broken.signal(Daemon::Engine, "STOP")?;
        self.has_status("Down (engine unavailable)")?;
        self.shows("node inspect n2", "Docker Engine does not answer")?;
        self.shows("why web", "engine unavailable")?;
        self.shows("doctor", "engine unavailable")?;
        let mut failures = Vec::new();
        self.await_replacement("web", || failures.extend(get(self.manager, WEB).err()))?;
        ensure!(
            failures.is_empty(),
            "web did not keep serving: {failures:?}"
        );
        ensure!(
            began.elapsed() >= GRACE,
            "replaced after {:?}",
            began.elapsed()
        );
        get(self.broken, DB)?;
        self.broken.signal(Daemon::Engine, "CONT")?;
        self.has_status("Ready")
    }

    fn stalled_disk(&self) -> Result<()> {
        let before = get(self.broken, WEB)?;
        let frozen = Frozen::new(self.broken)?;
        self.orchctl("service update -d --force --constraint-add node.hostname!=n2 web")?;
        contains(
            &self.stage.refused(self.broken, "doctor")?,
            &["disk stalled"],
        )?;
        self.has_status("Down (disk stalled)")?;
        wait::until("the data plane to follow without the disk", LIMIT, || {
            ensure!(get(self.broken, WEB)? != before, "the old task answers");
            Ok(())
        })?;
        drop(frozen);
        self.has_status("Ready")
    }

    fn closed_tunnel_port(&self) -> Result<()> {
        let rule = "INPUT -p udp --dport 4789 -j DROP";
        script(self.broken, &format!("iptables -I {rule}"), 0)?;
        self.has_status("Down (data address unreachable)")?;
        script(self.broken, &format!("iptables -D {rule}"), 0)?;
        self.has_status("Ready")
    }

    /// The engine ends its containers while orchd is down, which then starts without an engine.
    fn stop_engine(&self) -> Result<()> {
        self.broken.kill(Daemon::Orchd)?;
        self.broken.signal(Daemon::Engine, "TERM")?;
        wait::until("db to end", LIMIT, || {
            ensure!(get(self.broken, DB).is_err(), "it answers");
            Ok(())
        })?;
        lab::start(self.broken, Daemon::Orchd)?;
        self.has_status("Down (engine unavailable)")
    }

    fn dead_engine(&self, db: &Task) -> Result<()> {
        self.create("cache", "", "/etc")?;
        self.stop_engine()?;
        wait::until("the end of db's process to be reported", LIMIT, || {
            let task = self
                .stage
                .cluster
                .api()?
                .want(&format!("/tasks/{}", db.id))?;
            contains(&task["Status"].to_string(), &["its process has ended"])
        })?;
        self.await_replacement("cache", || ())?;
        let tasks = self.stage.cluster.tasks("db")?;
        ensure!(tasks.len() == 1, "db was replaced: {tasks:?}");
        wait::until("the engine to exit", LIMIT, || {
            ensure!(!self.broken.running(Daemon::Engine), "it runs");
            Ok(())
        })?;
        lab::start(self.broken, Daemon::Engine)?;
        self.has_status("Ready")
    }
}

#[test]
fn unfit_node_loses_its_stateless_tasks_and_keeps_those_with_data() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::MissingTasks], |stage| {
        let (manager, broken) = (stage.host(1)?, stage.host(2)?);
        let scene = Scene {
            stage,
            manager,
            broken,
        };
        broken.kill(Daemon::Orchd)?;
        script(broken, TO_LOOP_DISK, 128)?;
        lab::start(broken, Daemon::Orchd)?;
        scene.create("web", &format!("-p {WEB}:80"), "/etc")?;
        let db = scene.create(
            "db",
            &format!("-p {DB}:80 -l orch.volumes=prefer --mount src=db,dst=/data"),
            "/data",
        )?;
        stage.script(&db, "echo kept > /data/hostname")?;

        scene.hanging_engine()?;
        scene.stalled_disk()?;
        scene.closed_tunnel_port()?;
        scene.dead_engine(&db)?;
        wait::until("db to serve its data", LIMIT, || {
            contains(&get(manager, DB)?, &["kept"])
        })?;

        // A drain moves the task, because its process has provably ended.
        scene.stop_engine()?;
        scene.orchctl("node update --availability drain n2")?;
        scene.await_replacement("db", || ())
    })
}
