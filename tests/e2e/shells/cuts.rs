//! Streams that outlive an election, and streams that are cut.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon};
use orch_lab::story::stage::{SOON, contains};
use xtask_base::cmd::Background;
use xtask_base::wait;

use super::Scene;

/// Starts a command and waits for its first line. Its last line is `code` and its exit code.
fn start(scene: &Scene, command: &str) -> Result<Background> {
    let limit = wait::patient(SOON).as_secs();
    let script = format!("timeout -s KILL {limit} {command} 2>&1; echo code $?");
    let mut stream = scene.shell(&script).background()?;
    let first = stream.line()?.context("the stream has no line")?;
    ensure!(
        !first.to_lowercase().contains("error"),
        "{command}: {first}"
    );
    Ok(stream)
}

/// Demotes the leader. Afterwards `scene.asked` is the only manager.
pub fn streams_outlive_an_election(scene: &Scene) -> Result<()> {
    const WAITS: &str = "far.1 sh -c 'echo begun; until [ -e /go ]; do sleep 0.1; done; exit 7'";
    let Scene {
        stage,
        asked,
        leader,
        ..
    } = *scene;
    let streams = ["orchctl exec", "docker exec -t"];
    let streams = streams.map(|exec| start(scene, &format!("{exec} {WAITS}")));
    let socket = leader.socket(Daemon::Orchd);
    let at_demoted = format!("docker -H unix://{} exec -t {SLEEPS}", socket.display());
    let at_demoted = start(scene, &at_demoted)?;
    stage.orchctl(asked, &format!("node demote {}", leader.name()))?;
    let rest = at_demoted.finish()?.join("\n");
    ensure!(rest.ends_with("code 1"), "{rest}");
    stage.says("a demoted manager ends its shells", &rest, &["demoted"])?;
    stage.orchctl(asked, "exec far.1 touch /go")?;
    for stream in streams {
        let rest = stream?.finish()?.join("\n");
        stage.says("a shell outlives the election", &rest, &["code 7"])?;
    }
    Ok(())
}

/// Arguments of an `exec` that prints one line and never ends.
const SLEEPS: &str = "far.1 sh -c 'echo begun; exec sleep 1000000'";

/// Kills the manager's orchd, and then stops the worker's, each while a process reads its input.
pub fn half_an_input_is_not_applied(scene: &Scene) -> Result<()> {
    let Scene {
        stage,
        asked,
        worker,
        ..
    } = *scene;
    for (host, signal) in [(asked, "KILL"), (worker, "TERM")] {
        let script = format!("{}/half_input.py", super::SCRIPTS);
        let mut client = start(scene, &format!("/usr/bin/python3 -Bu {script}"))?;
        let exec = client.line()?.context("the exec has a path")?;
        host.end(Daemon::Orchd, signal)?;
        client.finish()?;
        lab::start(host, Daemon::Orchd)?;
        stage.orchctl_until(asked, "top far.1", "the process has ended", |output| {
            ensure!(!output.contains("applied"), "{output}");
            contains(output, &["PID"])
        })?;
        let files = stage.orchctl(asked, "exec far.1 ls /")?;
        ensure!(!files.contains("applied"), "half of the input was applied");
        let (status, answer) = asked.api(Daemon::Orchd).get(&format!("{exec}/json"))?;
        ensure!(status == 503, "{answer}");
        stage.says("the exec has failed", &answer.to_string(), &["was cut"])?;
    }
    Ok(())
}

/// Kills the worker's orchd, and does not start it again.
pub fn streams_fail_when_the_host_is_lost(scene: &Scene) -> Result<()> {
    const SDK: &str = "import docker; api = docker.from_env().api; \
        run = api.exec_create('far.1', ['sh', '-c', 'echo begun; exec sleep 1000000']); \
        [print(part) for part in api.exec_start(run, stream=True)]; api.exec_inspect(run)";
    let commands = [
        format!("orchctl exec {SLEEPS}"),
        format!("orchctl exec -t {SLEEPS}"),
        format!("docker exec {SLEEPS}"),
        format!("docker exec -t {SLEEPS}"),
        format!("/usr/bin/python3 -uc \"{SDK}\""),
        "orchctl logs --follow --tail 1 far.1".to_owned(),
        "orchctl logs --follow console.1".to_owned(),
        "docker logs --follow console.1".to_owned(),
    ];
    let streams = commands.each_ref().map(|command| start(scene, command));
    scene.worker.kill(Daemon::Orchd)?;
    for (command, stream) in commands.iter().zip(streams) {
        let rest = stream?.finish()?.join("\n");
        ensure!(rest.ends_with("code 1"), "{command}: {rest}");
        let claim = format!("`{command}` says why it ends");
        scene
            .stage
            .says(&claim, &rest, &["the connection to node n3 was lost"])?;
    }
    Ok(())
}
