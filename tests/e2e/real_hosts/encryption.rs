//! An encrypted network on hosts with systemd, while orchd restarts and hosts reboot.

use std::fs;

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Host, power, probe};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use super::{OPTIONS, USAGE_ERROR};
use crate::encryption::capture::{Capture, SECRET};
use crate::encryption::{NETWORK, device, talkers};

/// A unit that sends datagrams to the address `GATEWAY` from the beginning of a boot, and logs why
/// that fails.
const SENDER: &str = "[Unit]
DefaultDependencies=no
[Service]
ExecStart=bash -c 'while :; do echo SECRET >/dev/udp/GATEWAY/9; sleep 0.02; done'
StandardError=append:/run/sender.log
[Install]
WantedBy=sysinit.target";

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

/// Reboots a host with options that keep orchd from starting, while a process of the host sends to
/// an encrypted network. Restores the options afterwards, so that systemd can start orchd.
pub fn boot_without_orchd_leaks_nothing(stage: &Stage, host: Host, network: &str) -> Result<()> {
    let template = "{{range.IPAM.Config}}{{.Gateway}}{{end}}";
    let gateway = stage.orchctl(host, &format!("network inspect -f {template} {network}"))?;
    let unit = SENDER.replace("SECRET", SECRET);
    let unit = unit.replace("GATEWAY", gateway.trim());
    fs::write(host.path("/etc/systemd/system/sender.service")?, unit)?;
    host.cmd("systemctl")?.words("enable sender").ok()?;
    lab::expect_error("unexpected argument '--wrong'")?;
    lab::expect_exit(USAGE_ERROR)?;
    let options = fs::read(host.path(OPTIONS)?)?;
    fs::write(host.path(OPTIONS)?, "ORCHD_OPTS=--wrong\n")?;
    let capture = Capture::begin()?;
    power::reboot(host)?;
    let refused = wait::until("a refusal", SOON, || {
        let log = fs::read_to_string(host.path("/run/sender.log")?)?;
        ensure!(log.contains("No route to host"), "{log}");
        Ok(())
    });
    stage.holds("the host refuses its own packets for the network", refused)?;
    let frames = capture.take()?;
    ensure!(frames.readable == 0, "during the boot: {frames:?}");
    host.cmd("systemctl")?.words("disable --now sender").ok()?;
    Ok(fs::write(host.path(OPTIONS)?, options)?)
}

fn await_tunnels(stage: &Stage, host: Host) -> Result<()> {
    let claim = format!("the encrypted tunnels of {} work", host.name());
    let check = |report: &str| device::check_report(stage, host, report);
    stage.orchctl_until(host, "doctor", &claim, check).map(drop)
}
