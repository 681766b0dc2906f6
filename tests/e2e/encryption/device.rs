//! A host's WireGuard device, as `ip`, `pgrep` and `orchctl doctor` show it.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::Host;
use orch_lab::story::stage::{Stage, contains};
use serde_json::Value;

/// The device that carries a host's encrypted networks.
pub const MAIN: &str = "orch-wg";
/// The second device, which exists only while the host changes its key.
pub const DETOUR: &str = "orch-wg-detour";

/// A device of a host; `None` if there is no such device.
pub fn find(host: Host, name: &str) -> Result<Option<Value>> {
    let shown = host.cmd("ip")?.words("-json link show").ok()?;
    let devices: Vec<Value> = serde_json::from_str(&shown)?;
    Ok(devices.into_iter().find(|device| device["ifname"] == name))
}

/// A host's public key. The device's alias begins with `orchd key KEY`.
pub fn key(host: Host) -> Result<String> {
    let device = find(host, MAIN)?.with_context(|| format!("{} has no {MAIN}", host.name()))?;
    let alias = device["ifalias"].as_str().unwrap_or_default();
    let key = alias.split(' ').nth(2);
    Ok(key.with_context(|| format!("no key: {device}"))?.to_owned())
}

/// The process number of `orchd-wireguard` on a host. `None` if this machine's kernel has
/// WireGuard, because `orchd-wireguard` does not run then.
pub fn process(host: Host) -> Result<Option<u32>> {
    let show = host.cmd("ip")?.words("-details link show dev").arg(MAIN);
    if show.ok()?.contains(" wireguard ") {
        return Ok(None);
    }
    // `--runstates` leaves out a zombie: a process that has ended and is not reaped yet.
    let words = "--exact --runstates D,R,S orchd-wireguard";
    let found = host.cmd("pgrep")?.words(words).ok()?;
    let number = found.trim().parse::<u32>();
    let number = number.with_context(|| format!("not one process: {found:?}"))?;
    Ok(Some(number))
}

/// Checks that the `report` of a host's doctor says whether the kernel or `orchd-wireguard`
/// encrypts, and shows a working encrypted tunnel to every other host.
pub fn check_report(stage: &Stage, host: Host, report: &str) -> Result<()> {
    let implementation = match process(host)? {
        Some(_) => "by the program orchd-wireguard",
        None => "by the kernel's WireGuard module",
    };
    contains(report, &[implementation, "on UDP port 2377"])?;
    for other in stage.cluster.hosts().iter().filter(|other| **other != host) {
        let name = format!("encrypted tunnel to {} ", other.address());
        let works = |line: &str| line.starts_with(&name) && line.contains("packets of up to");
        ensure!(report.lines().any(works), "no working {name}");
    }
    Ok(())
}
