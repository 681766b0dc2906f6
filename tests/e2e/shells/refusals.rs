//! Hosts that refuse a shell, and streams that break.

use anyhow::{Context, Result, ensure};
use xtask::lab::{self, Daemon};
use xtask::story::stage::{SOON, contains};
use xtask::wait;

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

/// Demotes the leader, which must end open streams. Afterwards `scene.asked` is the only manager.
pub fn streams_end_when_the_leader_changes(scene: &Scene) -> Result<()> {
    let demote = format!("node demote {}", scene.leader.name());
    streams_end(scene, "the swarm's leader has changed", || {
        scene.stage.orchctl(scene.asked, &demote).map(drop)
    })?;
    let claim = "a new shell works with the new leader";
    let again = scene
        .stage
        .orchctl_until(scene.asked, "exec far.1 expr 40 + 2", claim, |output| {
            ensure!(output == "42", "{output}");
            Ok(())
        });
    again.map(drop)
}

/// Kills the worker's orchd, which must end open streams. Does not start that orchd again.
pub fn streams_end_when_the_host_is_lost(scene: &Scene) -> Result<()> {
    streams_end(scene, "the connection to host n3 was lost", || {
        scene.worker.kill(Daemon::Orchd)
    })
}

/// Opens streams of `exec` and `logs --follow`. Checks that `event` ends each of these commands
/// with `message` and the exit code 1.
fn streams_end(scene: &Scene, message: &str, event: impl FnOnce() -> Result<()>) -> Result<()> {
    const WAITS: &str = "far.1 sh -c 'echo begun; exec sleep 1000000'";
    let limit = wait::patient(SOON).as_secs();
    let mut streams = Vec::new();
    for command in [
        format!("orchctl exec {WAITS}"),
        format!("orchctl exec -t {WAITS}"),
        format!("docker exec {WAITS}"),
        "orchctl logs --follow --tail 1 far.1".to_owned(),
    ] {
        let script = format!("timeout -s KILL {limit} {command} 2>&1; echo code $?");
        let mut stream = scene.shell(&script).background()?;
        let first = stream.line()?.context("the stream has no line")?;
        ensure!(
            ["begun", "60000"].contains(&first.trim()),
            "{command}: {first}"
        );
        streams.push((command, stream));
    }
    event()?;
    for (command, stream) in streams {
        let rest = stream.finish()?.join("\n");
        ensure!(rest.ends_with("code 1"), "{command}: {rest}");
        scene
            .stage
            .says(&format!("`{command}` says why it ends"), &rest, &[message])?;
    }
    Ok(())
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
