//! `orchctl node add --upgrade`, from a laptop.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Kind, Lab, Options, servers};
use orch_lab::releases::FOURTH;
use orch_lab::story::stage::{Stage, contains};
use xtask_base::package::VERSION;

const ADD: &str = "orchctl node add root@n1 root@n2 root@n3";

#[test]
fn node_add_upgrades_the_fourth_release_node_by_node() -> Result<()> {
    let lab = Lab::up(Options {
        kind: Kind::Full,
        engines_only: true,
        ..Options::daemons(3)
    })?;
    let played = play(&Stage::new(lab.hosts()));
    let ended = lab.down();
    played.and(ended)
}

fn play(stage: &Stage) -> Result<()> {
    let (hosts, n2) = (stage.cluster.hosts(), stage.host(2)?);
    servers::set_up_laptop(hosts)?;
    lab::on_all(hosts, |host| FOURTH.install(host))?;
    lab::form_cluster(&hosts[..2], 2)?;
    stage.on_laptop(ADD, &["n1 keeps orchd 0.4.0", "Nodes: 3, managers: 2"])?;
    stage.on_laptop("orchctl node add --manager root@n3", &["managers: 3"])?;
    stage.on_laptop(
        "orchctl service create -d --name web --mode global busybox:1.35 sleep 9999",
        &[],
    )?;
    let containers = || {
        let mut all = Vec::from_iter(
            stage
                .running("web", 3)?
                .into_iter()
                .map(|task| task.container),
        );
        all.sort();
        anyhow::Ok(all)
    };
    let before = containers()?;
    stops_at_unreachable_and_locked_managers(stage)?;

    stage.on_laptop(
        &format!("! {ADD} --upgrade"),
        &["is the last node", "was not upgraded"],
    )?;
    upgraded(stage, 2)?;
    let level = || anyhow::Ok(n2.api(Daemon::Orchd).want("/orch/versions")?["Level"].clone());
    ensure!(level()? == 4);
    stage.on_laptop(
        &format!("echo y | {ADD} --upgrade; ls *.backup"),
        &["[1/1]", "is ready"],
    )?;
    upgraded(stage, 3)?;
    ensure!(level()? != 4 && containers()? == before);
    Ok(())
}

fn stops_at_unreachable_and_locked_managers(stage: &Stage) -> Result<()> {
    let n2 = stage.host(2)?;
    let is_back = || {
        stage.orchctl_until(n2, "node ls", "all managers are back", |nodes| {
            ensure!(
                nodes.matches(" Ready ").count() == 3 && nodes.matches("Reachable").count() == 2
            );
            ensure!(!nodes.contains("may be old"));
            contains(nodes, &["Leader"])
        })
    };

    n2.kill(Daemon::Orchd)?;
    stage.on_laptop(
        "! orchctl node add --upgrade root@n1",
        &["locked", "Nothing was changed"],
    )?;
    lab::start(n2, Daemon::Orchd)?;
    is_back()?;
    upgraded(stage, 0)?;

    stage.on_laptop("orchctl swarm update --autolock=true >/dev/null", &[])?;
    stage.on_laptop(
        "! orchctl node add --upgrade root@n2",
        &["is saved in", "swarm unlock"],
    )?;
    stage.on_laptop(
        &format!("! {ADD} --upgrade"),
        &["root@n2: it is a locked manager"],
    )?;
    upgraded(stage, 1)?;
    stage.on_laptop(
        "orchctl swarm unlock-key -q | orchctl -H ssh://root@n2 swarm unlock
         orchctl swarm update --autolock=false",
        &[],
    )?;
    stage.on_laptop("orchctl node add root@n2", &["is ready"])?;
    Ok(())
}

fn upgraded(stage: &Stage, count: usize) -> Result<()> {
    let versions = stage.on_laptop("for n in 1 2 3; do ssh root@n$n orchd --version; done", &[])?;
    ensure!(
        versions.matches(VERSION).count() == count,
        "{count} nodes should be upgraded"
    );
    Ok(())
}
