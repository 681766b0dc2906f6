//! A cluster of the last release is upgraded to the current build, one node at a time and under
//! load.
//!
//! `cargo xtask test upgrade` builds that release, and runs the test as root. The hosts have
//! systemd, and orchd is installed from its Debian package.

mod load;
mod mixed;
mod workloads;

use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use orch_core::objects::Level;
use orch_lab::lab::{self, Daemon, Host, Kind, Lab, Options, servers};
use orch_lab::releases;
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::cmd::Cmd;
use xtask_base::package::VERSION;
use xtask_base::wait;

use load::Load;
use workloads::Workloads;

/// Three managers and a worker.
const HOSTS: u8 = 4;

#[test]
fn cluster_is_upgraded_from_the_last_release_under_load() -> Result<()> {
    let lab = Lab::up(Options {
        kind: Kind::Full,
        engines_only: true,
        ..Options::daemons(HOSTS)
    })?;
    let played = play(&Stage::new(lab.hosts()));
    let ended = lab.down();
    played.and(ended)
}

fn play(stage: &Stage) -> Result<()> {
    let &[n1, n2, n3, n4] = stage.cluster.hosts() else {
        anyhow::bail!("the lab has {HOSTS} hosts");
    };
    form_old_cluster(stage)?;
    // The last manager of the old release says so once an upgraded one leads.
    lab::expect_error("upgrade this manager")?;
    let workloads = Workloads::create(stage)?;
    let load = Load::begin(stage)?;

    upgrade(stage, &[n2])?;
    ensure!(leader(n2)? != n2.name(), "a node of the old release leads");
    mixed::check(stage, n2, &[n1, n3, n4], workloads::UPDATED[0])?;

    upgrade(stage, &[n1])?;
    take_the_lead_from(stage, n3)?;
    let renewed_since = Instant::now();
    mixed::check(stage, n1, &[n3, n4], workloads::UPDATED[1])?;
    // If the new leader did not renew the old worker's lease, its task would now fall silent.
    thread::sleep(wait::patient(workloads::LEASE).saturating_sub(renewed_since.elapsed()));

    upgrade(stage, &[n1, n2, n3, n4])?;
    let raised = wait::until("the feature level to rise", SOON, || {
        let versions = n1.api(Daemon::Orchd).want("/orch/versions")?;
        ensure!(versions["Level"] == serde_json::to_value(Level::CURRENT)?);
        Ok(())
    });
    stage.holds("the cluster has the current feature level", raised)?;
    load.end(stage)?;
    workloads.are_unchanged(stage)?;
    workloads.accept_changes(stage)?;
    old_client_is_refused(stage, n1)
}

/// Each host's own `orchctl` does that, because today's refuses to change an older daemon.
fn form_old_cluster(stage: &Stage) -> Result<()> {
    let hosts = stage.cluster.hosts();
    servers::set_up_laptop(hosts)?;
    lab::on_all(hosts, releases::install)?;
    let (n1, manager) = (stage.host(1)?, stage.host(1)?.address());
    let orchctl = |host: Host, words: &str| host.cmd("orchctl")?.words(words).ok();
    orchctl(n1, &format!("swarm init --advertise-addr {manager}"))?;
    for (&host, role) in hosts[1..].iter().zip(["manager", "manager", "worker"]) {
        let token = orchctl(n1, &format!("swarm join-token --quiet {role}"))?;
        let (token, address) = (token.trim(), host.address());
        let join = format!("swarm join --advertise-addr {address} --token {token} {manager}");
        orchctl(host, &join)?;
    }
    all_are_back(stage, n1)
}

/// Runs `node add --upgrade` on the laptop, which skips hosts that have the current build.
fn upgrade(stage: &Stage, hosts: &[Host]) -> Result<()> {
    let logins = Vec::from_iter(hosts.iter().map(|host| format!("root@{}", host.name())));
    let command = format!("echo y | orchctl node add --upgrade {}", logins.join(" "));
    stage.on_laptop(&command, &[])?;
    for host in hosts {
        let installed = stage.on(&host.name(), "orchd --version")?;
        contains(&installed.stdout, &[VERSION])?;
        // The daemon removes the pins of the other version when it has replaced its programs.
        wait::until("the new BPF programs", SOON, || {
            let layouts = host.cmd("ls")?.arg(host.bpf_dir()).ok()?;
            ensure!(layouts.lines().count() == 1, "{layouts}");
            Ok(())
        })?;
    }
    all_are_back(stage, hosts[0])
}

/// Waits until a manager sees a leader, two followers, and all nodes ready.
fn all_are_back(stage: &Stage, manager: Host) -> Result<()> {
    let back = wait::until("all nodes", SOON, || {
        let nodes = manager.cmd("orchctl")?.words("node ls").output()?.shown();
        ensure!(!nodes.contains("may be old"), "it has no leader yet");
        let [ready, following] = [" Ready ", " Reachable "].map(|word| nodes.matches(word).count());
        ensure!(ready == usize::from(HOSTS) && following == 2, "{nodes}");
        contains(&nodes, &["Leader"])
    });
    stage.holds("all nodes are part of the cluster", back)
}

/// The leader's host name, as a manager sees it.
fn leader(manager: Host) -> Result<String> {
    let nodes = manager.api(Daemon::Orchd).want("/nodes")?;
    let mut nodes = nodes.as_array().into_iter().flatten();
    let leader = nodes.find(|node| node["ManagerStatus"]["Leader"] == true);
    let name = leader.and_then(|node| node["Description"]["Hostname"].as_str());
    Ok(name.context("no node leads")?.to_owned())
}

/// Stops the only old manager until another one leads, if it has won the election.
fn take_the_lead_from(stage: &Stage, old: Host) -> Result<()> {
    let n1 = stage.host(1)?;
    if leader(n1)? != old.name() {
        return Ok(());
    }
    old.end(Daemon::Orchd, "TERM")?;
    wait::until("an upgraded leader", SOON, || {
        ensure!(leader(n1)? != old.name(), "{} still leads", old.name());
        Ok(())
    })?;
    lab::start(old, Daemon::Orchd)?;
    all_are_back(stage, n1)
}

/// As in a CI runner that nobody has upgraded.
fn old_client_is_refused(stage: &Stage, manager: Host) -> Result<()> {
    let socket = format!("unix://{}", manager.socket(Daemon::Orchd).display());
    let client = Cmd::new(releases::program("orchctl")).env("ORCH_HOST", socket);
    let output = client
        .words("service create --detach --name stale redis:7")
        .output()?;
    ensure!(!output.success(), "the old client has created a service");
    let message = output.shown().to_lowercase();
    stage.says(
        "the old client is refused",
        &message,
        &["upgrade", "orchctl"],
    )?;
    stage.refused(manager, "service inspect stale").map(drop)
}
