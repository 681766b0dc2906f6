//! Writes the files of a full host before its first boot: the host's identity, and the settings
//! that an administrator would make.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::json;

use crate::lab::environment::Environment;
use crate::lab::host::{Daemon, Host};
use crate::lab::layout::{
    Description, PREFIX_LEN, PREFIX6_LEN, SWITCH_NUMBER, address, address6, internet_address,
    switch_address,
};
use crate::lab::wiring::links::{SECOND_UPLINK, UPLINK};
use crate::lab::wiring::{clouds, nat, vpn};

/// Folder for systemd units that a host's administrator adds.
const UNITS: &str = "etc/systemd/system";

/// Writes the files that only this host has.
pub fn write(host: Host, lab: &Description) -> Result<()> {
    let files = host.state().join("files");
    let number = host.number();
    let environment = lab.environment;
    let engine = json!({
        "features": {"containerd-snapshotter": true},
        "insecure-registries": [format!("{}:5000", switch_address())],
        "live-restore": lab.live_restore,
    });
    let mut all = vec![
        ("etc/hostname", format!("{}\n", host.name())),
        // The machine id must be different on each host, because systemd derives MAC addresses from
        // it.
        (
            "etc/machine-id",
            format!("{:032x}\n", 0x1000 + u32::from(number)),
        ),
        ("etc/hosts", hosts(lab.nodes)?),
        ("etc/resolv.conf", environment.resolv_conf()),
        (
            "etc/systemd/resolved.conf.d/lab.conf",
            format!("[Resolve]\nDNS={}\n", switch_address()),
        ),
        (
            "etc/dnsmasq.d/lab.conf",
            format!(
                "listen-address=127.0.0.1\nbind-interfaces\nno-resolv\nserver={}\n",
                switch_address()
            ),
        ),
        ("etc/docker/daemon.json", engine.to_string()),
        (
            "etc/systemd/system/systemd-udev-trigger.service.d/lab.conf",
            // At boot, systemd-udev-trigger would replay the "add" events of all devices of this
            // machine. This limits it to network interfaces, because only these belong to the host.
            "[Service]\nExecStart=\nExecStart=udevadm trigger --action=add --subsystem-match=net\n"
                .to_owned(),
        ),
    ];
    all.extend(uplinks(number, environment));
    if environment.vpn {
        all.extend(vpn::files(host));
    }
    for (name, text) in all {
        let file = files.join(name);
        let folder = file.parent().context("a file is in a folder")?;
        fs::create_dir_all(folder)?;
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    let units = files.join(UNITS);
    fs::create_dir_all(&units)?;
    if environment.vpn {
        enable(&units, "lab-vpn.service")?;
    }
    for (daemon, unit) in [(Daemon::Orchd, "orchd"), (Daemon::Engine, "docker")] {
        keep_log(&units, daemon, unit)?;
    }
    Ok(())
}

/// Adds a service to the host that copies a daemon's journal to the host's log folder in the lab.
fn keep_log(units: &Path, daemon: Daemon, unit: &str) -> Result<()> {
    let name = format!("lab-log-{}.service", daemon.name());
    let text = format!(
        "[Service]\nExecStart=/bin/sh -c 'exec journalctl --boot --follow --lines=all --output=cat \
         --unit={unit}.service >>/var/log/lab/{}.log'\n",
        daemon.name()
    );
    fs::write(units.join(&name), text)?;
    enable(units, &name)
}

/// Makes a systemd unit start at boot, by the link that `systemctl enable` makes for
/// `WantedBy=multi-user.target`.
fn enable(units: &Path, name: &str) -> Result<()> {
    let wants = units.join("multi-user.target.wants");
    fs::create_dir_all(&wants)?;
    symlink(Path::new("..").join(name), wants.join(name))?;
    Ok(())
}

/// Files that configure the host's network interfaces for systemd-networkd. Only one interface has
/// a default route.
fn uplinks(number: u8, environment: Environment) -> Vec<(&'static str, String)> {
    let mut first =
        format!("[Match]\nName={UPLINK}\n\n[Network]\nIPv6DuplicateAddressDetection=0\n");
    if environment.uplink(number).nat.is_some() {
        first += &nat::network_settings(number);
        return vec![("etc/systemd/network/10-uplink.network", first)];
    }
    first += &format!(
        "Address={}/{PREFIX_LEN}\nAddress={}/{PREFIX6_LEN}\n",
        address(number),
        address6(number),
    );
    if environment.anchor {
        first += &format!("Address={}/32\n", clouds::anchor_address(number));
    }
    if !environment.second_uplink {
        let (gateway, gateway6) = (address(SWITCH_NUMBER), address6(SWITCH_NUMBER));
        first += &format!("Gateway={gateway}\nGateway={gateway6}\n");
        return vec![("etc/systemd/network/10-uplink.network", first)];
    }
    let second = format!(
        "[Match]\nName={SECOND_UPLINK}\n\n[Network]\nAddress={}/{PREFIX_LEN}\nGateway={}\n",
        internet_address(number),
        internet_address(SWITCH_NUMBER),
    );
    vec![
        ("etc/systemd/network/10-uplink.network", first),
        ("etc/systemd/network/10-second-uplink.network", second),
    ]
}

fn hosts(nodes: u8) -> Result<String> {
    let mut text = "127.0.0.1 localhost\n::1 localhost\n".to_owned();
    for number in 1..=nodes {
        writeln!(text, "{} n{number}", address(number))?;
    }
    Ok(text)
}
