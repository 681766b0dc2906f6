//! A cluster with plain networks begins to encrypt, and one host's firewall is in the way.

use anyhow::{Result, ensure};
use orch_ebpf_common::DropReason;
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, Daemon, Host, Options, probe};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use super::capture::{Capture, SECRET};
use super::{device, docker, expect_listed, expect_readable, prints, talkers};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// The port of the test's server in the listener's container.
const PORT: u16 = 7007;
const CLOSED: &str = "UDP port 2377 of host n3 is closed";
const OPEN: &str = "iptables -I INPUT -p udp --dport 2377 -j ACCEPT";

/// This scenario runs without the watch, because hosts rightly drop plain packets that are under
/// way when the network becomes encrypted.
#[test]
fn network_in_use_can_be_encrypted_once_udp_2377_is_open_and_keeps_its_connections() -> Result<()> {
    let options = Options {
        managers: 2,
        ..Options::swarm(3)
    };
    let faults = &[
        Fault::EncryptionChange,
        Fault::DisturbedUnderlay,
        Fault::Drops(DropReason::NotEncrypted),
    ];
    in_lab_with(options, faults, |stage| {
        let (n1, n3) = (stage.host(1)?, stage.host(3)?);
        stage.orchctl(n1, "network create --driver overlay net")?;
        talkers::create(stage, "net")?;
        let talkers = talkers::are_answered(stage, "net", 3)?;
        let listener = stage.cluster.only("net-listener")?;
        let listener = Place::container(n1, &listener.container)?;
        probe::serve(&listener, SECRET, PORT, &[])?;
        let connection = probe::hold(&talkers[2].1, &[format!("tcp,net-listener,{PORT}")])?;
        let capture = Capture::begin()?;

        let close = "-A INPUT -p udp --dport 2377 -j DROP";
        n3.cmd("iptables")?.words(close).ok()?;
        update_is_refused(stage, &capture)?;
        closed_port_is_named_and_opened(stage, n1, n3)?;

        // Sends the update to n2, a manager that is not the leader.
        let update = lab::orchctl(stage.host(2)?).words("network update --encrypted net");
        let shown = update.output()?.shown();
        ensure!(shown == "net", "the update prints {shown}");
        // Discards the frames so far, because some were sent before the network was encrypted.
        capture.take()?;
        expect_listed(stage, "net", true)?;
        talkers::are_answered(stage, "net", 3)?;
        stage.holds("a connection survives the update", connection.end())?;
        capture.expect_encrypted(stage, "as soon as the update has returned")?;
        new_networks_are_encrypted_by_default(stage, n1)?;
        switch_fails_without_a_host(stage, n1, n3)
    })
}

fn update_is_refused(stage: &Stage, capture: &Capture) -> Result<()> {
    let refused = stage.refused(stage.host(1)?, "network update --encrypted net")?;
    let wanted = ["network net stays unencrypted", CLOSED];
    stage.says("the refusal names the host", &refused, &wanted)?;
    let removed = wait::until("it", SOON, || {
        for &host in stage.cluster.hosts() {
            let found = device::find(host, device::MAIN)?;
            ensure!(found.is_none(), "{} still has one", host.name());
        }
        Ok(())
    });
    stage.holds("the hosts remove their encrypted tunnels again", removed)?;
    expect_listed(stage, "net", false)?;
    capture.take()?;
    talkers::are_answered(stage, "net", 3)?;
    expect_readable(stage, capture, "net")
}

/// Checks that the manager warns that a firewall blocks UDP 2377 on the host `closed`, and that
/// this host's doctor suggests a firewall rule. Adds that rule, which must end the warning.
fn closed_port_is_named_and_opened(stage: &Stage, manager: Host, closed: Host) -> Result<()> {
    let create = lab::orchctl(manager).words("network create -d overlay --opt encrypted second");
    prints(stage, create, "a new network names the host", &[CLOSED])?;
    let info = || docker(manager, "info");
    prints(stage, info(), "docker info names the host", &[CLOSED])?;
    let report = stage.refused(closed, "doctor")?;
    stage.says("doctor there shows the firewall rule", &report, &[OPEN])?;
    closed.cmd("sh")?.args(["-c", OPEN]).ok()?;
    let ended = wait::until("it", SOON, || {
        let output = info().output()?;
        // Each host reports on its own, so the last one may still miss the others for a moment.
        let warnings = ["UDP port", "encrypted tunnel of host"];
        let has_warning = warnings.iter().any(|text| output.shown().contains(text));
        ensure!(output.success() && !has_warning, "{}", output.stderr);
        Ok(())
    });
    stage.holds("that rule ends the warning", ended)
}

fn new_networks_are_encrypted_by_default(stage: &Stage, manager: Host) -> Result<()> {
    stage.orchctl(manager, "network create --driver overlay earlier")?;
    let shown = stage.orchctl(manager, "swarm update --encrypt-networks")?;
    let lines = shown.lines().map(str::trim);
    let named = lines.filter_map(|line| line.strip_prefix("orchctl network update --encrypted "));
    let named: Vec<&str> = named.collect();
    ensure!(named == ["earlier", "ingress"], "commands for {named:?}");
    docker(manager, "network create --driver overlay later").ok()?;
    expect_listed(stage, "later", true)?;
    expect_listed(stage, "earlier", false)
}

/// Checks that a switch fails while a host's orchd is stopped, and says whether the network is
/// encrypted.
fn switch_fails_without_a_host(stage: &Stage, manager: Host, absent: Host) -> Result<()> {
    absent.end(Daemon::Orchd, "TERM")?;
    let refused = stage.refused(manager, "network update --encrypted earlier")?;
    stage.says("a plain network stays so", &refused, &["was not switched"])?;
    expect_listed(stage, "earlier", false)?;
    let refused = stage.refused(manager, "network update --encrypted net")?;
    let wanted = ["is encrypted, but not everywhere yet"];
    stage.says("a repeated switch does not deny it", &refused, &wanted)?;
    expect_listed(stage, "net", true)
}
