//! Encrypted networks and a worker with the second release, which cannot encrypt.

use std::fs;

use anyhow::{Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, Daemon, Host, Kind, Lab, Options};
use orch_lab::releases::SECOND;
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use crate::capture::Capture;
use crate::talkers::{self, icmp_count};

const NETWORK: &str = "private";
/// Number of pings that the task on the host with the old orchd must send after the manager has
/// refused that host's session. Sending them takes a few seconds.
const PINGS: u64 = 150;

#[test]
fn host_with_the_second_release_never_sends_an_encrypted_network_in_plain_text() -> Result<()> {
    let lab = Lab::up(Options {
        kind: Kind::Full,
        engines_only: true,
        ..Options::daemons(2)
    })?;
    let played = play(&Stage::new(lab.hosts()));
    let ended = lab.down();
    played.and(ended)
}

fn play(stage: &Stage) -> Result<()> {
    let (n1, n2) = (stage.host(1)?, stage.host(2)?);
    let package = crate::package()?;
    lab::on_all(&[n1, n2], |host| SECOND.install(host))?;
    lab::form_cluster(&[n1, n2], 1)?;
    lab::install_package(n1, &package)?;
    stage.orchctl_until(n1, "node ls", "n1 leads again", |nodes| {
        ensure!(!nodes.contains("may be old"), "it has no leader yet");
        contains(nodes, &["Leader"])
    })?;
    let create = format!("network create --driver overlay --opt encrypted {NETWORK}");
    let refused = stage.refused(n1, &create)?;
    let old = format!("n2 has {}", SECOND.version);
    stage.says("the refusal names the old host", &refused, &[&old])?;

    lab::install_package(n2, &package)?;
    let claim = "the network is accepted once n2 has reported its new version";
    let create = || Ok(lab::orchctl(n1).words(&create));
    stage.until("n1", claim, create, |output| {
        ensure!(output.success(), "{}", output.shown());
        Ok(())
    })?;
    let capture = Capture::begin()?;
    talkers::create(stage, NETWORK)?;
    let talkers = talkers::are_answered(stage, NETWORK, 2)?;

    SECOND.install(n2)?;
    gets_no_session(stage, n2)?;
    goes_on_sending(stage, &talkers[1].1)?;
    capture.expect_encrypted(stage, "while n2 goes back")?;

    lab::install_package(n2, &package)?;
    stage.orchctl(
        n1,
        &format!("service update --detach --force {NETWORK}-talker"),
    )?;
    // Waits for a new task on both hosts. This shows that the upgraded n2 has a session again,
    // because only a host with a session starts a new task.
    let replaced = wait::until("it", SOON, || {
        let tasks = stage.cluster.running(&format!("{NETWORK}-talker"))?;
        let is_new = |id: &str| talkers.iter().all(|(old, _)| old.id != id);
        let new = tasks.iter().filter(|task| is_new(&task.id)).count();
        ensure!(new == 2, "{new} new tasks run");
        Ok(())
    });
    stage.holds("both hosts start new tasks after the upgrade", replaced)?;
    talkers::are_answered(stage, NETWORK, 2)?;
    capture.expect_encrypted(stage, "while n2 is upgraded again")
}

/// Waits until the old orchd on `host` logs that the manager has refused it a session, because this
/// orchd would send an encrypted network's packets in plain text.
fn gets_no_session(stage: &Stage, host: Host) -> Result<()> {
    let refusal = format!("orchd on n2 would send the encrypted network {NETWORK}");
    let logged = wait::until("the refusal", SOON, || {
        contains(&fs::read_to_string(host.log(Daemon::Orchd))?, &[&refusal])
    });
    stage.holds("the old orchd gets no session, and logs the reason", logged)
}

/// Waits until a talker has sent [`PINGS`] more pings, so that a leak would be in the capture.
fn goes_on_sending(stage: &Stage, talker: &Place) -> Result<()> {
    let before = icmp_count(talker, "OutEchos")?;
    let sent = wait::until("more pings", SOON, || {
        let new = icmp_count(talker, "OutEchos")?.saturating_sub(before);
        ensure!(new >= PINGS, "only {new}");
        Ok(())
    });
    stage.holds("the task on the old host goes on sending", sent)
}
