//! A swarm whose hosts each run another release of Docker Engine. Tests what depends on the engine:
//! names, networks, attaching, and containers after a restart.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::{SOON, Stage};
use orch_lab::story::{self, BEFORE_CRASH};
use xtask_base::engines::Engine;
use xtask_base::wait;

use crate::networking::names::loses_engine_rules;
use crate::support::harness::in_watched_lab;

#[test]
fn first_steps_of_the_demo_work_on_hosts_with_different_engine_releases() -> Result<()> {
    let options = Options {
        engines: Engine::all(),
        ..Options::daemons(3)
    };
    in_watched_lab(options, |stage, watch| {
        watch.expect_killed_tasks();
        story::play(stage.cluster.hosts(), 0..BEFORE_CRASH)?;
        finds_names_without_the_engine(stage)?;
        for &host in stage.cluster.hosts() {
            knows_the_api(stage, host)?;
            starts_again(stage, host)?;
        }
        Ok(())
    })
}

/// Checks that tasks find names without the engine's NAT rules, which redirect DNS queries to its
/// resolver.
fn finds_names_without_the_engine(stage: &Stage) -> Result<()> {
    let create =
        "service create --detach --name everywhere --mode global --network sandbox redis:7";
    stage.orchctl(stage.host(1)?, create)?;
    for task in stage.running("everywhere", stage.cluster.hosts().len())? {
        loses_engine_rules(stage, &task)?;
        let answer = stage.inside(&task, "redis-cli -h redis2 ping")?;
        stage.says("the task finds redis2", &answer.stdout, &["PONG"])?;
    }
    Ok(())
}

/// Checks that the `docker` client of a host can talk to the host's orchd. The client has the same
/// release as the host's engine.
fn knows_the_api(stage: &Stage, host: Host) -> Result<()> {
    for (words, wanted) in [
        ("info --format {{.Swarm.LocalNodeState}}", "active"),
        ("network inspect sandbox", "10.0.10.0/24"),
        ("ps", "redis"),
    ] {
        let output = lab::docker(host, Daemon::Orchd).words(words).ok();
        let claim = format!("on {} `docker {words}` prints {wanted}", host.name());
        stage.says(&claim, &output?, &[wanted])?;
    }
    Ok(())
}

/// Checks that a container with `--restart always` runs again after its engine has restarted, and
/// still finds services.
fn starts_again(stage: &Stage, host: Host) -> Result<()> {
    let run = "run -d --restart always --name stays --network sandbox redis:7";
    let args: Vec<&str> = run.split_whitespace().collect();
    ensure!(
        stage.engine(host, &args)?.success(),
        "the container does not run"
    );
    host.end(Daemon::Engine, "TERM")?;
    lab::start(host, Daemon::Engine)?;
    let answer = wait::until("an answer", SOON, || {
        let ask = "exec stays timeout 3 redis-cli -h redis2 ping";
        let output = lab::docker(host, Daemon::Engine).words(ask).ok()?;
        ensure!(output.trim() == "PONG", "{output}");
        Ok(())
    });
    stage.holds("the container is back, and finds redis2", answer)
}
