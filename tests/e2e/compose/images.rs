//! Images travel between nodes: by content, layer by layer, and between both image stores.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::engines::Engine;
use xtask_base::wait::{self, secs};

use super::project;
use crate::support::harness::in_lab;

/// The bytes of all transfers for tasks and spare copies that a node has logged, in their order.
fn transfers(host: Host) -> Result<Vec<u64>> {
    let log = fs::read_to_string(host.log(Daemon::Orchd))?;
    let lines = log
        .lines()
        .filter(|line| line.contains("fetched from the cluster"));
    lines
        .map(|line| Ok(line.rsplit("bytes=").next().context("no size")?.parse()?))
        .collect()
}

struct Scene<'a> {
    stage: &'a Stage,
    n1: Host,
    project: Project,
}

/// n1 and n2 have containerd's store. n3 has the classic one, and n4 the oldest engine.
#[test]
fn pushed_image_reaches_both_stores_by_content_and_only_new_layers_travel() -> Result<()> {
    let (newest, oldest) = (Engine::all()[0], Engine::oldest()[0]);
    let options = Options {
        engines: vec![newest, newest, newest, oldest].leak(),
        ..Options::swarm(4)
    };
    in_lab(options, |stage| {
        let n1 = stage.host(1)?;
        lab::switch_image_store(stage.host(3)?)?;
        let scene = Scene {
            stage,
            n1,
            project: project(n1, "site")?,
        };
        scene.push_and_update()?;
        scene.unpushed_image()?;
        scene.wrong_architecture()?;
        scene.remove()?;
        scene.low_disk(
            stage.host(3)?,
            Path::new("/var/lib/containerd"),
            &["app\n", "planted\n", "local\n"],
        )?;
        let n2 = stage.host(2)?;
        let blobs = "engine/containerd/daemon/io.containerd.content.v1.content";
        scene.low_disk(n2, &n2.state().join(blobs), &["redis\n", "local\n"])
    })
}

impl Scene<'_> {
    fn says(&self, script: &str, wanted: &[&str]) -> Result<()> {
        contains(&self.stage.typed(self.n1, &self.project, script)?, wanted)
    }

    fn build(&self, name: &str, text: &str) -> Result<()> {
        self.says(
            &format!("echo {text} >web/build; docker build -q -t {name} web"),
            &[],
        )
    }

    fn all_run(&self, service: &str, text: &str) -> Result<()> {
        for task in self.stage.running(service, 4)? {
            contains(&self.stage.inside(&task, "cat /www/build")?.stdout, &[text])?;
        }
        Ok(())
    }

    fn push_and_update(&self) -> Result<()> {
        self.says(
            "head -c 5000000 /dev/urandom >web/bulk; sed -i '1a COPY bulk /' web/Dockerfile",
            &[],
        )?;
        self.build("app:1", "first")?;
        self.stage
            .engine(self.stage.host(3)?, &["tag", "redis:7", "app:1"])?;
        self.says("orchctl image push app:1", &["Pushed app:1"])?;
        self.says("docker service create -q --name app --mode global --stop-signal KILL --update-monitor 1ms --update-parallelism 4 app:1", &[])?;
        self.all_run("app", "first")?;
        let workers = &self.stage.cluster.hosts()[1..];
        let before: Vec<Vec<u64>> = workers
            .iter()
            .map(|host| transfers(*host))
            .collect::<Result<_>>()?;
        // Only the node with the spare copy needs busybox's layer, which every engine has.
        let with_base = before
            .iter()
            .filter(|sizes| sizes.iter().sum::<u64>() > 6_000_000);
        ensure!(with_base.count() == 1, "{before:?}");

        self.build("app:1", "second")?;
        self.says(
            "orchctl image push app:1 && orchctl service update -q --force app",
            &[],
        )?;
        self.all_run("app", "second")?;
        for (host, before) in workers.iter().zip(before) {
            let bytes: u64 = transfers(*host)?[before.len()..].iter().sum();
            ensure!(
                (1..50_000).contains(&bytes),
                "{} fetched {bytes} bytes",
                host.name()
            );
        }
        self.says("orchctl image ls", &["app:1", "linux/", "n1, n"])
    }

    /// Without a push, the manager's tag counts, and a worker's does not.
    fn unpushed_image(&self) -> Result<()> {
        self.build("local:1", "unpushed")?;
        self.says(
            "orchctl service create -q --name local --mode global --stop-signal KILL local:1",
            &[],
        )?;
        self.all_run("local", "unpushed")?;
        self.stage
            .engine(self.stage.host(3)?, &["tag", "redis:7", "planted:1"])?;
        self.says(
            "orchctl service create -d --name planted --constraint node.hostname==n2 planted:1",
            &[],
        )?;
        let claim = "an image that only a worker has stays there";
        self.stage
            .orchctl_until(self.n1, "service ps planted", claim, |text| {
                contains(text, &["Rejected"])
            })?;
        self.says(
            "orchctl service rm planted; orchctl image push local:1",
            &["hides the registry's image", "used by local"],
        )
    }

    fn wrong_architecture(&self) -> Result<()> {
        self.says(
            "tar -c web | docker import --platform linux/s390x - foreign",
            &[],
        )?;
        self.says("orchctl image push -d foreign", &["is for linux/s390x"])?;
        self.says(
            "orchctl image push -d --platform linux/s390x foreign && \
             ! orchctl image push -d --platform linux/arm64 foreign",
            &["is for linux/s390x", "linux/arm64"],
        )?;
        self.says(
            "! orchctl service create --name foreign foreign",
            &["cannot run on node", "--platform linux/"],
        )
    }

    fn remove(&self) -> Result<()> {
        self.says("! orchctl image rm app:1", &["in use by app"])?;
        self.says(
            "orchctl service rm app; orchctl image rm app:1 foreign",
            &[],
        )?;
        self.says(
            "orchctl image ls --format '[{{.Name}}]' | tr -d '\\n' | grep -x '.local:1.'",
            &[],
        )
    }

    /// Moves a directory of a host's engine to a disk that has less than a tenth left.
    fn low_disk(&self, host: Host, directory: &Path, kept: &[&str]) -> Result<()> {
        const FILL: &str = "mkdir -p $0 /run/small; mount -t tmpfs -o size=400m small /run/small
            cp -a $0/. /run/small; fallocate -l $((370 - $(du -sm $0 | cut -f1)))m /run/small/a
            mount --bind /run/small $0";
        let n4 = self.stage.host(4)?;
        let list = |host| {
            let images = ["images", "--format", "{{.Repository}}"];
            let listed = self.stage.engine(host, &images)?;
            // The engine fails to list its images while it deletes one.
            ensure!(listed.success(), "{}", listed.stderr);
            Ok(listed.stdout)
        };
        contains(&list(host)?, &["orchd.internal/app"])?;
        host.cmd("sh")?.args(["-ec", FILL]).arg(directory).ok()?;
        let left = wait::until("unused images to be removed", SOON + secs(20), || {
            let left = list(host)?;
            ensure!(!left.contains("orchd.internal/app"), "{left}");
            Ok(left)
        })?;
        contains(&left, kept)?;
        contains(&list(n4)?, &["orchd.internal/app"])
    }
}
