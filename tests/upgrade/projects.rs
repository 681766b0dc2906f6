//! Compose projects that have no tasks during an upgrade keep their data and their backups.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Daemon, Host, Kind, Lab, Options};
use orch_lab::releases::FIFTH;
use orch_lab::sleep;
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::package::VERSION;
use xtask_base::wait;

/// A file in a named volume, in a data directory and in an anonymous volume. As in Compose, the
/// last one need not outlive `down`.
const FILES: [&str; 3] = ["named/file", "uploads/file", "anonymous/file"];

/// The node's own `orchctl` runs all commands, so it is upgraded too.
struct Scene<'a> {
    stage: &'a Stage,
    node: Host,
    project: Project,
}

#[test]
fn idle_projects_and_snapshots_of_the_fifth_release_work_after_the_upgrade() -> Result<()> {
    let lab = Lab::up(Options {
        kind: Kind::Full,
        engines_only: true,
        ..Options::daemons(1)
    })?;
    let played = play(&Stage::new(lab.hosts()));
    let ended = lab.down();
    played.and(ended)
}

fn play(stage: &Stage) -> Result<()> {
    let node = stage.host(1)?;
    FIFTH.install(node)?;
    lab::form_cluster(&[node], 1)?;
    let scene = Scene {
        stage,
        node,
        project: Project::copy(node, "tests/upgrade/site")?,
    };
    contains(&scene.run("orchctl --version")?, &[FIFTH.version])?;
    scene.deploy("stopped", "--ports none")?;
    scene.deploy("removed", "--ports none")?;
    scene.deploy("sleeping", "--sleep-after 1h")?;
    scene.run(
        "orchctl compose -p stopped stop
         orchctl compose -p removed down
         orchctl stack sleep sleeping",
    )?;
    let snapshots = scene.back_up_twice()?;

    let level = || anyhow::Ok(node.api(Daemon::Orchd).want("/orch/versions")?["Level"].as_u64());
    ensure!(level()? == Some(5));
    lab::install_package(node, &crate::package()?)?;
    contains(&scene.run("orchctl --version")?, &[VERSION])?;
    wait::until("the next feature level", SOON, || {
        ensure!(level()? > Some(5), "it is still 5");
        Ok(())
    })?;
    scene.snapshots_are_its_own(&snapshots)?;

    for service in ["stopped_web", "sleeping_web"] {
        ensure!(stage.cluster.running(service)?.is_empty(), "{service} runs");
    }
    let page = sleep::get(sleep::connect(&node.address(), 8080)?, "/named/file")?;
    stage.says("a client wakes the project", &page, &["sleeping"])?;
    scene.has_data("sleeping", &FILES)?;
    scene.run("orchctl compose -p stopped start")?;
    scene.has_data("stopped", &FILES)?;
    scene.run("orchctl compose -p stopped up --wait")?;
    scene.has_data("stopped", &FILES)?;
    scene.run("orchctl compose -p removed up --wait --ports none")?;
    scene.has_data("removed", &FILES[..2])
}

impl Scene<'_> {
    fn run(&self, script: &str) -> Result<String> {
        self.stage.typed(self.node, &self.project, script)
    }

    /// Deploys a project, and writes its name into its files.
    fn deploy(&self, name: &str, flags: &str) -> Result<()> {
        let files = FILES.join(" ");
        self.run(&format!(
            "orchctl compose -p {name} up --wait {flags}
             echo {name} | orchctl compose -p {name} exec -T web tee {files}"
        ))?;
        Ok(())
    }

    fn has_data(&self, name: &str, files: &[&str]) -> Result<()> {
        self.stage.running(&format!("{name}_web"), 1)?;
        for file in files {
            self.run(&format!("orchctl exec {name}_web.1 grep -x {name} {file}"))?;
        }
        self.stage.holds(&format!("{name} has its data"), Ok(()))
    }

    /// Returns the IDs of the snapshots, oldest first.
    fn back_up_twice(&self) -> Result<[String; 2]> {
        self.run(
            "printf 'RESTIC_REPOSITORY=/srv/offsite\\nRESTIC_PASSWORD=secret\\n' |
                 orchctl secret create offsite -
             orchctl service create -q --name db --init --mount src=db,dst=/data \
                 --label orch.volumes.backup.to=offsite busybox:1.35 sleep 1d",
        )?;
        let back_up = |text: &str| {
            let known = self.run(&format!(
                "orchctl exec db.1 sh -c 'echo {text} >/data/file'; orchctl volume backup db"
            ))?;
            let (_, id) = known.split_once("as snapshot ").context("no snapshot")?;
            anyhow::Ok(String::from_iter(id.chars().take(8)))
        };
        Ok([back_up("first")?, back_up("second")?])
    }

    fn snapshots_are_its_own(&self, [first, second]: &[String; 2]) -> Result<()> {
        self.run("orchctl exec db.1 rm /data/file")?;
        contains(&self.run("orchctl volume restore --yes db")?, &[second])?;
        self.run("orchctl exec db.1 grep -x second /data/file")?;

        let listed = || lab::orchctl(self.node).words("volume snapshots -q db").ok();
        contains(&listed()?, &[first, second])?;
        self.run(
            "orchctl service update -q db --label-add orch.volumes.backup.keep=last=1
             orchctl volume backup db",
        )?;
        // The second one stays, as the last of the timeline that the restore has ended.
        let deleted = wait::until("retention", SOON, || {
            let ids = listed()?;
            ensure!(!ids.contains(first), "{first} is still there");
            contains(&ids, &[second])
        });
        self.stage
            .holds("retention covers the release's snapshots", deleted)
    }
}
