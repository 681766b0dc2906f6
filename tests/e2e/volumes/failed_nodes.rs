//! The volumes of a node whose orchd answers, but whose engine or disk has failed.

use anyhow::{Result, ensure};
use orch_ebpf_common::DropReason;
use orch_lab::lab::volumes::inside;
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::contains;
use xtask_base::wait::{self, secs};

use super::Operator;
use crate::support::faults::Fault;
use crate::support::group;
use crate::support::harness::in_lab_with;

const AUTOMATIC: &str = "--label orch.volumes.backup=@yearly \
    --label orch.volumes.recover.max-loss=1h --label orch.volumes.recover.after=10s";

#[test]
fn volumes_of_a_dead_engine_and_of_a_read_only_disk_are_recovered() -> Result<()> {
    let faults = &[Fault::Drops(DropReason::LeaseExpired)];
    in_lab_with(group::three_managers(), faults, |stage| {
        let (manager, broken) = (stage.host(1)?, stage.host(3)?);
        let operator = &Operator { stage, manager };
        group::await_managers(stage, manager, stage.cluster.hosts())?;
        operator.add_repository(&format!("{}/repository", manager.state().display()), "")?;
        operator.run("for n in n1 n2; do orchctl node update --availability pause $n; done")?;
        deploy(operator, "manual", "")?;
        deploy(operator, "auto", AUTOMATIC)?;
        operator.run("orchctl node update --availability active n2")?;
        engine_dies(operator, broken)?;
        lab::start(broken, Daemon::Engine)?;
        disk_turns_read_only(operator, stage.host(2)?)
    })
}

/// A service whose task exits when the file `quit` appears in its volume.
fn deploy(operator: &Operator<'_>, name: &str, labels: &str) -> Result<()> {
    operator.run(&format!(
        "orchctl service create -q --name {name} --init --mount src={name},dst=/data {labels} \
         --label orch.volumes.backup.to=offsite busybox:1.35 \
         sh -c 'until [ -e /data/quit ]; do sleep 1; done; exit 1'"
    ))?;
    inside(operator.owner(name)?, name, "echo saved >rows")?;
    operator
        .run(&format!("orchctl volume backup {name}"))
        .map(drop)
}

fn engine_dies(operator: &Operator<'_>, host: Host) -> Result<()> {
    let directory = |name| lab::volumes::directory(host, name);
    let directories = [directory("manual")?, directory("auto")?];
    host.kill(Daemon::Engine)?;
    let awaited = [
        "engine unavailable",
        "manual.1 still runs",
        "auto.1 still runs",
    ];
    eventually_says(
        operator,
        "orchctl volume recover --all </dev/null",
        &awaited,
    )?;
    for directory in directories {
        host.cmd("touch")?.arg(format!("{directory}/quit")).ok()?;
    }
    eventually_says(operator, "orchctl exec auto cat /data/rows", &["saved"])?;
    operator.says("orchctl why", &["manual is down", "n3 is unfit"])?;
    operator.says("orchctl volume recover n3 -y", &["restored on n2"])?;
    operator.says("orchctl exec manual cat /data/rows", &["saved"])
}

fn disk_turns_read_only(operator: &Operator<'_>, host: Host) -> Result<()> {
    let info = host.api(Daemon::Engine).want("/info")?;
    let root = info["DockerRootDir"].as_str().unwrap_or_default();
    let script = format!("mount --rbind {root} {root} && mount -o remount,bind,ro {root}");
    host.cmd("sh")?.arg("-c").arg(script).ok()?;
    eventually_says(
        operator,
        "orchctl node ps n3 --filter desired-state=running",
        &["auto.1"],
    )?;
    ensure!(operator.owner("auto")? != host);
    eventually_says(operator, "orchctl exec auto cat /data/rows", &["saved"])?;
    let awaited = ["disk failed", "manual.1 still runs"];
    operator.says("! orchctl volume recover n2 -y", &awaited)?;
    host.cmd("umount")?.arg("-l").arg(root).ok().map(drop)
}

/// A fault must last, and a lease must run out.
fn eventually_says(operator: &Operator<'_>, script: &str, wanted: &[&str]) -> Result<()> {
    wait::until(script, secs(90), || {
        contains(
            &lab::shell(operator.manager, script).output()?.shown(),
            wanted,
        )
    })
}
