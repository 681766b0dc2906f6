//! A host's package is upgraded. Then orchd is removed, installed again, and purged.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Host, Kind, Options, probe};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::package::{self, Programs, Size, VERSION};
use xtask_base::workspace;

use super::OPTIONS;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// The service's port in its container. [`PUBLISHED`] is the published port.
const PORT: u16 = 7007;
const PUBLISHED: u16 = 8088;
/// Prints the traces of orchd in a host's kernel and engine: its devices and barriers, its folder
/// of pinned BPF objects, `orchd-wireguard`, its networks, and all containers (here, only orchd
/// creates any).
const TRACES: &str = "
    ip -oneline link | grep -E ': (orch|o[vp][0-9a-f]+)'
    ip -4 route show table all type unreachable
    ls -d /sys/fs/bpf/orch
    pgrep --list-name --exact orchd-wireguard
    docker ps --all --quiet
    docker network ls --filter driver=orchd --format '{{.Name}}'";
/// A configuration that makes networkd take over all devices whose names begin with `o`, as those
/// of orchd's devices do.
const GREEDY: &str = "[Match]\nName=o*\n\n[Network]\nDHCP=ipv4\n";
/// Prints orchd's files on a host, except for logs and a systemd unit of the lab.
const FILES: &str = "find /etc /run /usr /var -xdev -path /var/log -prune \
                     -o -name '*orchd*' -not -name '*lab-log*' -print";

#[test]
fn package_upgrade_keeps_connections_and_a_purge_removes_orchds_devices_and_files() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..Options::swarm(1)
    };
    let faults = &[Fault::LostAddress, Fault::EncryptionChange];
    in_lab_with(options, faults, |stage| {
        let host = stage.host(1)?;
        stage.orchctl(host, "network create --driver overlay --opt encrypted net")?;
        stage.orchctl(
            host,
            &format!(
                "service create --detach --name web --network net --publish {PUBLISHED}:{PORT} \
                 busybox:1.35 sleep 1000000"
            ),
        )?;
        serves_only_the_group_docker(stage, host)?;
        upgrade(stage, host)?;
        super::encryption::boot_without_orchd_leaks_nothing(stage, host, "net")?;

        runs(stage, host)?;
        // `ORCHD_OPTS` has a space but no quotes, which systemd allows. The removal of the package
        // must work with such a file.
        let options = "ORCHD_OPTS=--tick 100ms\n";
        fs::write(host.path(OPTIONS)?, options)?;
        stage.on(&host.name(), "apt-get remove --yes orchd")?;
        prints_nothing(stage, host, "remove clears kernel and engine", TRACES)?;
        lab::install_package(host, &newer(2)?)?;
        runs(stage, host)?;
        obeys_policy(stage, host)?;
        stage.on(&host.name(), "apt-get purge --yes orchd")?;
        prints_nothing(stage, host, "purge clears kernel and engine", TRACES)?;
        prints_nothing(stage, host, "purge clears the disk", FILES)
    })
}

/// Installs a `policy-rc.d` that forbids everything. An upgrade must then restart nothing, and a
/// removal must change nothing. Ends with the command that the refused removal suggests.
fn obeys_policy(stage: &Stage, host: Host) -> Result<()> {
    const POLICY: &str = "/usr/sbin/policy-rc.d";
    const STOP: &str = "systemctl stop orchd.socket orchd";
    let run = |words: &str| stage.on(&host.name(), words);
    let processes = || run("systemctl show --property MainPID orchd orchd-standin");
    fs::write(host.path(POLICY)?, "#!/bin/sh\nexit 101\n")?;
    run(&format!("chmod +x {POLICY}"))?;
    let before = processes()?.stdout;
    lab::install_package(host, &newer(3)?)?;
    let removal = run("apt-get remove --yes orchd")?;
    stage.says("the removal is refused", &removal.shown(), &[STOP])?;
    stage.says("nothing has restarted", &processes()?.stdout, &[&before])?;
    runs(stage, host)?;
    run(STOP).map(drop)
}

/// Waits until everything exists that the removal of the package must clear.
fn runs(stage: &Stage, host: Host) -> Result<()> {
    let traces = || Ok(host.cmd("sh")?.args(["-c", TRACES]));
    let claim = "the service runs";
    let output = stage.until(&host.name(), claim, traces, |output| {
        let container = stage.cluster.only("web")?.container;
        let container = container.get(..12).context("it has no container yet")?;
        let kernel = ["orch0", "orch-wg", "unreachable", "/sys/fs/bpf/orch"];
        contains(&output.stdout, &kernel)?;
        contains(&output.stdout, &[container, "net"])
    });
    output.map(drop)
}

/// Checks that users in the group `docker` can use `orchctl` without being root, and that other
/// users cannot.
fn serves_only_the_group_docker(stage: &Stage, host: Host) -> Result<()> {
    stage.on(&host.name(), "useradd --groups docker ann")?;
    stage.on(&host.name(), "useradd bob")?;
    let listed = stage.on(&host.name(), "runuser --user ann -- orchctl node ls")?;
    stage.says(
        "ann, in the group docker, sees the nodes",
        &listed.stdout,
        &["Ready"],
    )?;
    let refused = stage.on(&host.name(), "runuser --user bob -- orchctl node ls")?;
    stage.says(
        "bob, who is not in the group docker, is refused with that reason",
        &refused.stderr,
        &["group docker"],
    )
}

/// Installs a newer package while a client is connected to the service. The connection and the
/// container must survive, and networkd must not take over orchd's devices.
fn upgrade(stage: &Stage, host: Host) -> Result<()> {
    let before = stage.running("web", 1)?.remove(0);
    probe::serve(
        &Place::container(host, &before.container)?,
        "web",
        PORT,
        &[],
    )?;
    let target = format!("tcp,{},{PUBLISHED}", host.address());
    let held = probe::hold(&Place::Namespace(CLIENT.to_owned()), &[target])?;
    fs::write(host.path("/etc/systemd/network/10-all.network")?, GREEDY)?;
    lab::install_package(host, &newer(1)?)?;
    let device = stage.on(&host.name(), "networkctl --no-pager list orch0")?;
    stage.says(
        "networkd leaves orchd's devices alone",
        &device.stdout,
        &["unmanaged"],
    )?;
    let after = stage.running("web", 1)?.remove(0);
    stage.holds("the service still has the same container", {
        ensure!(after.container == before.container, "{}", after.summary());
        Ok(())
    })?;
    stage.holds("a connection survives the upgrade", held.end())
}

/// Makes a package of the programs that were built last, with `+number` added to their version so
/// that it counts as newer. Returns the path of the `.deb` file.
fn newer(number: u8) -> Result<PathBuf> {
    let file = workspace::target().join("lab/newer.deb");
    let programs = Programs {
        version: format!("{VERSION}+{number}"),
        ..Programs::built_last()
    };
    package::deb(&programs, Size::Any, &file)?;
    Ok(file)
}

/// Checks that a script on a host prints nothing.
fn prints_nothing(stage: &Stage, host: Host, claim: &str, script: &str) -> Result<()> {
    let output = host.cmd("sh")?.args(["-c", script]).output()?;
    stage.holds(claim, {
        ensure!(output.stdout.trim().is_empty(), "{}", output.stdout);
        Ok(())
    })
}
