//! Delays and drops the frames of a host, without the kernel's netem. The host's port is on a
//! bridge of its own, and `probe delay` relays frames between that bridge and the switch's.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use xtask_base::wait::{self, secs};
use xtask_base::workspace::{self, Build};

use super::links::{self, BRIDGE, ip};
use crate::lab::host::cmd_in;
use crate::lab::layout::{SWITCH, netns};

/// Starts the relay for the host `name`. It ends with the lab.
pub(crate) fn create(name: &str, round_trip_ms: u16, loss_per_mille: u16, mtu: u16) -> Result<()> {
    let (switch, bridge) = (netns(SWITCH), bridge_name(name));
    let taps = [format!("near-{name}"), format!("far-{name}")];
    // With ARP, this bridge would answer for the switch's address.
    ip(&format!(
        "-n {switch} link add {bridge} up arp off mtu {mtu} type bridge forward_delay 0 \
         mcast_snooping 0"
    ))?;
    for (tap, master) in taps.iter().zip([BRIDGE, &bridge]) {
        ip(&format!("-n {switch} tuntap add dev {tap} mode tap"))?;
        ip(&format!(
            "-n {switch} link set {tap} mtu {mtu} txqueuelen 10000 master {master} up"
        ))?;
    }
    // A high priority keeps the delay steady on a busy machine.
    let script = r#"nice -n -15 "$@" </dev/null >/dev/null 2>&1 &"#;
    cmd_in(SWITCH, "setsid")
        .args(["sh", "-c", script, "sh"])
        .arg(probe())
        .args([
            "delay",
            &round_trip_ms.to_string(),
            &loss_per_mille.to_string(),
        ])
        .args(&taps)
        .ok()?;
    wait::until(&format!("`probe delay` to serve {name}"), secs(10), || {
        for tap in &taps {
            let link = cmd_in(SWITCH, "ip").args(["link", "show", tap]).ok()?;
            ensure!(link.contains("state UP"), "{link}");
        }
        Ok(())
    })
}

/// A package has no `probe`, so `lab up --package` builds the workspace's.
fn probe() -> PathBuf {
    match Build::chosen() {
        Build::Package => workspace::target().join("debug/probe"),
        Build::Debug | Build::Release => workspace::binary("probe"),
    }
}

/// Moves the port of the host `name` behind its relay.
pub(crate) fn insert(name: &str) -> Result<()> {
    let (switch, port, bridge) = (netns(SWITCH), links::port(name), bridge_name(name));
    ip(&format!("-n {switch} link set {port} master {bridge}"))
}

fn bridge_name(name: &str) -> String {
    format!("br-{name}")
}
