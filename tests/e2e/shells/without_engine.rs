//! A manager whose own engine hangs or is dead.

use anyhow::Result;
use orch_lab::lab::{self, Daemon};
use orch_lab::story::stage::SOON;

use super::Scene;

/// Commands about the cluster with both clients. Each `grep` checks an answer.
const COMMANDS: &str = r#"set -ex
    cat >stack.yml <<END
version: "3.8"
services: {web: {image: "busybox:1.35", deploy: {replicas: 0}}}
END
    for client in orchctl docker; do
        $client version
        $client info 2>&1 | grep 'container engine at'
        $client node ls | grep n3
        $client stack deploy -c stack.yml $client
        $client network ls | grep ${client}_default
        $client network inspect ${client}_default
        $client service create -d --name one --replicas 0 --network ${client}_default busybox:1.35
        $client service update -d --force one
        $client service ls | grep one
        $client events --since 1m --until 0s | grep 'service create'
        $client exec far.1 true
        $client service rm one
        $client stack rm $client
    done"#;

pub fn cluster_is_managed(scene: &Scene) -> Result<()> {
    let Scene { stage, asked, .. } = *scene;
    let directory = tempfile::tempdir()?;
    let manage = |claim| {
        let commands = scene.shell(COMMANDS).dir(directory.path());
        stage.holds(claim, commands.limit(SOON).ok())
    };
    asked.signal(Daemon::Engine, "STOP")?;
    let managed = manage("the cluster is managed while the engine hangs");
    let events = "timeout 60 docker events --since 1m --format '{{.Type}}' 2>&1";
    let mut events = scene.shell(events).background()?;
    events.line()?;
    asked.signal(Daemon::Engine, "CONT")?;
    managed?;
    stage.engine(asked, &["volume", "create", "later"])?;
    let mut types = std::iter::from_fn(|| events.line().ok().flatten());
    let found = types.find(|kind| kind == "volume").unwrap_or_default();
    stage.says(
        "an open stream gets the engine's events again",
        &found,
        &["volume"],
    )?;

    asked.kill(Daemon::Engine)?;
    // The new orchd has never heard from the engine.
    asked.end(Daemon::Orchd, "TERM")?;
    lab::start(asked, Daemon::Orchd)?;
    manage("the cluster is managed while the engine is dead").map(drop)
}
