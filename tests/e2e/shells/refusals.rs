//! Hosts that refuse a shell.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon};
use orch_lab::story::stage::{SOON, contains};

use super::Scene;

pub fn worker_reaches_only_its_own_tasks(scene: &Scene) -> Result<()> {
    let Scene { stage, worker, .. } = *scene;
    let near = stage.running("near", 1)?.remove(0);
    let message = stage.refused(worker, "exec near.1 true")?;
    let mut names = [scene.leader, scene.asked]
        .into_iter()
        .flat_map(|host| [host.name(), host.address()]);
    ensure!(
        names.any(|name| message.contains(&name)),
        "no manager is named: {message}"
    );

    let docker = lab::docker(worker, Daemon::Orchd);
    let by_id = docker.args(["exec", &near.container, "true"]).output()?;
    ensure!(!by_id.success(), "a worker reaches a manager's container");

    let own = stage.orchctl(worker, "exec far.1 echo reached")?;
    stage.says("a worker reaches its own task", &own, &["reached"])
}

pub fn host_forbids_remote_shells(scene: &Scene) -> Result<()> {
    const FLAG: &str = "--no-remote-exec";
    let Scene {
        stage,
        asked,
        worker,
        ..
    } = *scene;
    lab::start_with(worker, &[FLAG.to_owned()])?;
    for words in [
        "exec far.1 true",
        "attach --no-stdin console.1",
        "cp /etc/passwd far.1:/copy",
    ] {
        // The command has a short time limit, because an `attach` that is not refused never ends.
        let command = || Ok(lab::orchctl(asked).words(words).limit(SOON / 4));
        stage.until(&asked.name(), "the host refuses", command, |output| {
            ensure!(!output.success(), "the command works");
            contains(&output.stderr, &[FLAG])
        })?;
    }
    let own = stage.orchctl(worker, "exec far.1 echo reached")?;
    stage.says("the host's own users still get a shell", &own, &["reached"])
}
