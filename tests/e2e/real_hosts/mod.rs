//! A user's first steps, on hosts as users have them: with systemd, udev, a firewall, a DNS
//! resolver of their own, and a default route that does not use the underlay.
//!
//! One lab serves for all of this, because hosts take a while to boot.

mod cable;
mod encryption;
mod firewalls;
mod node_add;
mod packages;
mod policy;
mod rented_servers;
mod sockets;
mod standin;
mod vpn;

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use orch_lab::lab::environment::{Environment, Firewall, OUTSIDE_NAME, Resolver};
use orch_lab::lab::place::Place;
use orch_lab::lab::probe::{self, Answer};
use orch_lab::lab::{
    self, CLIENT, Host, INTERNET, INTERNET_SERVER, Kind, Options, internet_address, power,
};
use orch_lab::story::cluster::Task;
use orch_lab::story::names;
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use crate::guide;
use crate::guide::reader::Reader;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const FIRST_PAGE: &str = "first-cluster.md";
/// The port of the test's server in the lab's simulated Internet. No program on the hosts uses this
/// port.
const PORT: u16 = 7000;
/// The published port of this scenario's service.
const PUBLISHED: u16 = 8088;
/// The file with the daemon's options.
const OPTIONS: &str = "/etc/default/orchd";
/// The exit status of a daemon with wrong options.
const USAGE_ERROR: u8 = 2;

#[test]
fn first_cluster_guide_works_on_hosts_with_systemd_before_and_after_a_reboot() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        environment: Environment {
            second_uplink: true,
            firewall: Some(Firewall::Ufw),
            resolver: Some(Resolver::Resolved),
            ndots: Some(2),
            ..Environment::default()
        },
        ..Options::daemons(3)
    };
    let faults = &[
        Fault::DisturbedUnderlay,
        Fault::LostAddress,
        Fault::MembershipChange,
        Fault::EncryptionChange,
        Fault::PolicyDenials,
    ];
    in_lab_with(options, faults, |stage| {
        let reader = Reader::new(stage.cluster.hosts())?;
        guide::play(stage, &reader, FIRST_PAGE)?;
        let internet = Place::Namespace(INTERNET.to_owned());
        probe::serve(&internet, INTERNET, PORT, &[INTERNET_SERVER.to_owned()])?;
        let capture = encryption::begin(stage)?;
        let tasks = serve(stage)?;
        answers_everywhere(stage)?;
        for task in &tasks {
            reaches_the_outside(stage, task)?;
            finds_names(stage, task)?;
        }
        encryption::outlives_orchd(stage, &capture)?;
        sockets::viewer_socket_outlives_orchd(stage)?;
        lab::on_all(stage.cluster.hosts(), power::reboot)?;
        let claim = "all hosts are back after a reboot";
        stage.orchctl_until(stage.host(1)?, "node ls", claim, |list| {
            ensure!(list.matches("Ready").count() == 3, "{list}");
            Ok(())
        })?;
        stage.running("web", 3)?;
        answers_everywhere(stage)?;
        encryption::is_back(stage, capture)?;
        let mut hosts = stage.cluster.hosts().iter();
        hosts.try_for_each(|host| is_well(stage, *host))?;
        policy::holds_after_a_reboot_without_managers(stage)?;
        for &host in stage.cluster.hosts().iter().rev() {
            stage.orchctl(host, "swarm leave --force")?;
        }
        // The sandbox of rsync and restic must also work below systemd.
        let pages = [FIRST_PAGE, "volumes.md", "volume-backups.md"];
        (pages.iter()).try_for_each(|page| guide::play(stage, &reader, page))
    })
}

/// Creates the network `net` and the global service `web`, which publishes [`PUBLISHED`]. Waits
/// until its three tasks run, and returns them.
fn serve(stage: &Stage) -> Result<Vec<Task>> {
    let n1 = stage.host(1)?;
    stage.orchctl(n1, "network create --driver overlay --attachable net")?;
    let create = format!(
        "service create --detach --mode global --name web --network net \
         --publish {PUBLISHED}:6379 redis:7"
    );
    stage.orchctl(n1, &create)?;
    stage.running("web", 3)
}

/// Checks that the published port answers on each host at its own address and on its loopback, and
/// from outside.
fn answers_everywhere(stage: &Stage) -> Result<()> {
    for host in stage.cluster.hosts() {
        let (name, address) = (host.name(), host.address());
        for (place, address) in [
            (CLIENT, &*address),
            (&*name, &*address),
            (&*name, "127.0.0.1"),
            (&*name, "::1"),
        ] {
            let ping = format!("timeout 3 redis-cli -h {address} -p {PUBLISHED} ping");
            let answered = wait::until("an answer", SOON, || {
                let output = stage.on(place, &ping)?;
                ensure!(output.stdout.trim() == "PONG", output.shown());
                Ok(())
            });
            stage.holds(&format!("{place} is answered at {address}"), answered)?;
        }
    }
    Ok(())
}

/// Checks that a task reaches a server in the lab's simulated Internet. The server must see the
/// address of the host's uplink to that Internet as the client's address.
fn reaches_the_outside(stage: &Stage, task: &Task) -> Result<()> {
    let host = stage.cluster.host_of(task)?;
    let place = Place::container(host, &task.container)?;
    let target = format!("tcp,{INTERNET_SERVER},{PORT}");
    let answers = probe::ask(&place, &[target])?;
    let seen = match answers.first() {
        Some(Ok(Answer::Line { client, .. })) => client.to_string(),
        other => format!("{other:?}"),
    };
    let own = internet_address(host.number());
    stage.holds(
        &format!("a task on {} is {own} on the Internet", host.name()),
        {
            ensure!(seen == own, "it is {seen}");
            Ok(())
        },
    )
}

/// Checks that a task finds the address of a service, and of a name that only the DNS resolver of
/// the host's network knows.
fn finds_names(stage: &Stage, task: &Task) -> Result<()> {
    let (outside, address) = OUTSIDE_NAME;
    for (name, address) in [
        ("web", stage.cluster.vip("web", "net")?),
        (outside, address.to_owned()),
    ] {
        let claim = format!("{name} is {address} for {}", task.name);
        names::resolves(stage, task, name, &claim, &BTreeSet::from([address]))?;
    }
    Ok(())
}

/// Checks that `orchctl doctor` succeeds on a host, and that its report covers published ports on
/// loopback, the host's DNS resolver and the router.
fn is_well(stage: &Stage, host: Host) -> Result<()> {
    let report = stage.orchctl(host, "doctor")?;
    for words in [
        "reachable at 127.0.0.1 and ::1",
        "127.0.0.53 answers",
        "the router",
    ] {
        ensure!(report.contains(words), "{words:?} is not in {report}");
    }
    Ok(())
}
