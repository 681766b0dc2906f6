//! Clusters of dozens of thin hosts, whose lab has started only their engines.

use std::fmt::Write as _;
use std::fs;

use anyhow::{Context, Result};
use xtask_base::cmd::Cmd;

use super::host::{Daemon, Host};
use super::layout::netns;
use super::wiring::links::UPLINK;
use super::{cluster, daemons, on_all};

/// The hosts share this machine's memory.
const SMALL_TABLES: [&str; 4] = [
    "--flow-table-size=8192",
    "--opening-table-size=4096",
    "--affinity-table-size=1024",
    "--fragment-table-size=1024",
];
/// Hosts that start and join together. Each needs a CPU while the kernel verifies its programs.
const AT_ONCE: usize = 8;

/// Makes a cluster of `hosts`, of which the first `members` are in it already. The first three are
/// its managers. The daemons get these additional `options`.
pub fn grow(hosts: &[Host], members: usize, options: &[&str]) -> Result<()> {
    let options = SMALL_TABLES.iter().chain(options);
    let options = Vec::from_iter(options.copied().map(str::to_owned));
    for first in (members..hosts.len()).step_by(AT_ONCE) {
        let cluster = &hosts[..hosts.len().min(first + AT_ONCE)];
        on_all(&cluster[first..], |host| {
            daemons::start_with(host, &options)
        })?;
        match first {
            0 => cluster::form(cluster, 3)?,
            _ => cluster::add(cluster, first, 3)?,
        }
    }
    Ok(())
}

/// Lets orchd run before the engines, and the managers before the workers. A real daemon competes
/// with one engine and not with dozens, and a leader that is starved keeps stale backends.
pub fn prefer_daemons(hosts: &[Host]) -> Result<()> {
    hosts.iter().enumerate().try_for_each(|(index, &host)| {
        let pid = host.pid(Daemon::Orchd).context("orchd has ended")?;
        let nice = if index < 3 { -19 } else { -10 };
        // A thread may end meanwhile, so only the first one must succeed.
        let script = format!("renice {nice} $(ls /proc/{pid}/task); renice {nice} {pid}");
        host.cmd("sh")?.args(["-c", &script]).ok().map(drop)
    })
}

/// Gives each host a permanent ARP entry for each other one. All network namespaces share one limit
/// for other entries, by default 1024 (`gc_thresh3`), which 32 hosts would fill.
pub fn pin_neighbours(hosts: &[Host]) -> Result<()> {
    let ip = |host: Host| Cmd::new("ip").args(["-n", &netns(&host.name())]);
    let mut commands = String::new();
    for &host in hosts {
        let link = ip(host).args(["-brief", "link", "show", UPLINK]).ok()?;
        let mac = link.split_whitespace().nth(2).context("a MAC address")?;
        let address = host.address();
        writeln!(
            commands,
            "neigh replace {address} lladdr {mac} dev {UPLINK} nud permanent"
        )?;
    }
    hosts.iter().try_for_each(|&host| {
        let file = host.run().join("neighbours");
        fs::write(&file, &commands)?;
        ip(host).arg("-batch").arg(file).ok().map(drop)
    })
}
