//! `exec`, `cp`, `logs`, `top`, `stats` and `attach` of `orchctl` and `docker`, without a terminal.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, contains};
use xtask_base::wait;

use super::{Scene, name_for};

/// Checks `exec`, `logs`, `attach` and the other commands for containers with the program `client`,
/// which is `orchctl` or `docker`. The check of `attach` ends the task `ticker`.
pub fn all(scene: &Scene, client: &str, ticker: &Task) -> Result<()> {
    let far = name_for(client, &scene.far);
    let holds =
        |claim: &str, truth: Result<()>| scene.stage.holds(&format!("{client} {claim}"), truth);
    holds(
        "exec has outputs, input and exit codes",
        exec(scene, client, far),
    )?;
    holds("carries 20 MB unchanged", large_data(scene, client, far))?;
    holds(
        "logs loses no line to a slow reader",
        logs(scene, client, far),
    )?;
    holds("describes the container", descriptions(scene, client, far))?;
    let ticker = name_for(client, ticker);
    holds(
        "attach passes a signal on and gets the exit code",
        attach(scene, client, ticker),
    )
}

fn exec(scene: &Scene, client: &str, far: &str) -> Result<()> {
    let both =
        format!("{client} exec -e A=out -w /bin {far} sh -c 'echo $A $PWD; echo err >&2; exit 3'");
    let output = scene.shell(&both).output()?;
    let outcome = (output.code, &*output.stdout, &*output.stderr);
    ensure!(outcome == (Some(3), "out /bin\n", "err\n"), "{output:?}");

    // Checks that the end of the input reaches the command: `wc` answers only after that end.
    let counted = scene
        .shell(&format!("printf abc | {client} exec -i {far} wc -c"))
        .ok()?;
    ensure!(counted.trim() == "3", "{counted}");

    for program in ["missing", "/etc"] {
        let there = scene.stage.inside(&scene.far, program)?;
        let here = scene
            .shell(&format!("{client} exec {far} {program}"))
            .output()?;
        ensure!(
            matches!(here.code, Some(126 | 127)) && here.code == there.code,
            "{here:?}"
        );
    }
    Ok(())
}

/// Time limit of large transfers. It is long, because the data passes through two debug builds of
/// orchd while other scenarios run.
const TRANSFER: Duration = Duration::from_secs(240);

fn large_data(scene: &Scene, client: &str, far: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let script = format!(
        "set -e
         mkdir sent
         head -c 20000000 /dev/urandom >sent/data
         sha256sum <sent/data
         {client} exec -i {far} cat <sent/data | sha256sum
         {client} cp sent {far}:/{client}
         {client} exec {far} sh -c 'sha256sum </{client}/data'
         {client} cp {far}:/{client} back
         sha256sum <back/data"
    );
    let sums = scene
        .shell(&script)
        .dir(folder.path())
        .limit(TRANSFER)
        .ok()?;
    let sums: Vec<&str> = sums.lines().collect();
    ensure!(
        sums.len() == 4 && sums.iter().all(|sum| *sum == sums[0]),
        "{sums:?}"
    );
    Ok(())
}

fn logs(scene: &Scene, client: &str, far: &str) -> Result<()> {
    // `dd` reads the log in pieces of 16 bytes, so that the reader is slower than the engine.
    let slowly = format!("{client} logs -t {far} | dd bs=16 status=none");
    let here = scene.shell(&slowly).limit(TRANSFER).ok()?;
    let engine = lab::docker(scene.worker, Daemon::Engine);
    let there = engine.args(["logs", "-t", &scene.far.container]).ok()?;
    let count = here.lines().count();
    ensure!(
        count == 60_000 && here == there,
        "the {count} lines differ from the engine's"
    );
    Ok(())
}

fn descriptions(scene: &Scene, client: &str, far: &str) -> Result<()> {
    let id = &*scene.far.container;
    let processes = scene
        .shell(&format!("{client} top {far} -o pid,args"))
        .ok()?;
    contains(&processes, &["COMMAND", "sleep 1000000"])?;
    let stats = scene
        .shell(&format!("{client} stats --no-stream {far}"))
        .ok()?;
    contains(&stats, &["MEM USAGE / LIMIT", &id[..12], "far.1."])?;
    if client == "docker" {
        let inspect = format!("docker inspect -f '{{{{.Id}}}}' {} far.1", &id[..12]);
        let ids = scene.shell(&inspect).ok()?;
        ensure!(ids == format!("{id}\n{id}\n"), "{ids}");
    }
    Ok(())
}

fn attach(scene: &Scene, client: &str, ticker: &str) -> Result<()> {
    // The inner shell prints its process id, and then replaces itself by `orchctl attach` or
    // `docker attach`. When the task's first line has come, the script sends SIGUSR1 to that
    // process, which must pass the signal on to the task.
    let script = format!(
        "{{ sh -c 'echo $$; exec {client} attach --no-stdin {ticker}'; echo code $?; }} |
         {{ read -r pid; read -r line; echo $line; kill -USR1 $pid; tail -n 1; }}"
    );
    let output = scene.shell(&script).ok()?;
    ensure!(output == "tick\ncode 7\n", "{output}");
    Ok(())
}

/// Checks that the asked manager and the task's host both log the start and the end of an `exec`.
pub fn use_is_logged(scene: &Scene) -> Result<()> {
    const FIELDS: [&str; 7] = [
        "client=", "action=", "exec", "task=", "host=", "n3", "command=",
    ];
    // The command names only the service, and not its task.
    scene.stage.orchctl(scene.asked, "exec far echo audited")?;
    for host in [scene.asked, scene.worker] {
        let logged = wait::until("both lines", SOON, || {
            let log = fs::read_to_string(host.log(Daemon::Orchd))?;
            let mut lines = log.lines();
            let begin = lines
                .find(|line| line.contains("remote access begins") && line.contains("audited"));
            contains(begin.context("no line has the start")?, &FIELDS)?;
            let end = lines.rfind(|line| line.contains("remote access ends"));
            contains(
                end.context("no line has the end")?,
                &["client=", "action=", "task=", "host="],
            )
        });
        scene
            .stage
            .holds(&format!("{} logs the use", host.name()), logged)?;
    }
    Ok(())
}

pub fn name_comes_before_the_beginning_of_an_id(scene: &Scene) -> Result<()> {
    let name = &scene.far.container[..4];
    let run = format!("run -d --network none --name {name} busybox:1.35 sleep 7654321");
    lab::docker(scene.asked, Daemon::Engine).words(&run).ok()?;
    let processes = scene.shell(&format!("orchctl top {name}")).ok()?;
    contains(&processes, &["sleep 7654321"])
}
