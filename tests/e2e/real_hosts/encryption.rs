//! An encrypted network on three hosts with systemd and ufw, while orchd restarts and hosts reboot.

use anyhow::{Result, ensure};
use xtask::lab::{Host, probe};
use xtask::story::stage::Stage;

use crate::encryption::capture::Capture;
use crate::encryption::{NETWORK, device, talkers};

/// Opens the encrypted tunnel's port on all hosts, and creates the network with its talkers.
/// Returns a capture that has run from before their first packet.
pub fn begin(stage: &Stage) -> Result<Capture> {
    for host in stage.cluster.hosts() {
        host.cmd("ufw")?.words("allow 2377/udp").ok()?;
    }
    let capture = Capture::begin()?;
    let create = format!("network create --driver overlay --opt encrypted {NETWORK}");
    stage.orchctl(stage.host(1)?, &create)?;
    talkers::create(stage, NETWORK)?;
    Ok(capture)
}

/// Restarts, stops and starts orchd on n3 by systemd. The process `orchd-wireguard` must keep
/// running, and no ping may be lost.
pub fn outlives_orchd(stage: &Stage, capture: &Capture) -> Result<()> {
    let host = stage.host(3)?;
    let talkers = talkers::are_answered(stage, NETWORK, 3)?;
    let before = device::process(host)?;
    let far = stage.cluster.address(&talkers[0].0, NETWORK)?;
    let pings = probe::hold(&talkers[2].1, &[format!("icmp,{far}")])?;
    for verb in ["restart", "stop", "start"] {
        host.cmd("systemctl")?.args([verb, "orchd"]).ok()?;
        match verb {
            "stop" => drop(talkers::are_answered(stage, NETWORK, 3)?),
            _ => await_tunnels(stage, host)?,
        }
        let after = device::process(host)?;
        ensure!(after == before, "{verb}: {before:?} became {after:?}");
    }
    stage.holds("no ping is lost while orchd restarts", pings.end())?;
    capture.expect_encrypted(stage, "while orchd restarts")
}

/// Checks that the encrypted network works after a reboot of all hosts, and that `capture` has seen
/// none of its traffic in plain text.
pub fn is_back(stage: &Stage, capture: Capture) -> Result<()> {
    talkers::are_answered(stage, NETWORK, 3)?;
    // The talkers do not use the encrypted tunnel between n2 and n3, so n3's doctor tests it.
    await_tunnels(stage, stage.host(3)?)?;
    capture.expect_encrypted(stage, "while the hosts reboot")
}

fn await_tunnels(stage: &Stage, host: Host) -> Result<()> {
    let claim = format!("the encrypted tunnels of {} work", host.name());
    let check = |report: &str| device::check_report(stage, host, report);
    stage.orchctl_until(host, "doctor", &claim, check).map(drop)
}
