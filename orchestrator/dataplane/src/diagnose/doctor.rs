//! Checks whether a host has everything for the data plane, before it joins a cluster.
//!
//! Checks do the real thing where that leaves nothing behind: they make and remove a device, bind
//! and release a port, and have the verifier check the programs.

mod config;
mod docker_user;
mod firewall;
mod nftables;
mod order;
mod owners;
mod probes;
mod surroundings;
mod verdicts;

use std::fmt;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::thread;

use aya::util::KernelVersion;
use ipnet::IpNet;
use rtnetlink::LinkVeth;

use crate::devices;
use crate::devices::outside;
use crate::error::Error;
use crate::netlink::{DeviceKind, Netlink};
use crate::programs;
use crate::programs::links;
use crate::system::mounts;
use owners::Transport;

pub use docker_user::{docker_user, forward_filters};
pub use firewall::Firewall;
pub use verdicts::verify_ahead;

/// The oldest kernel on which the programs are tested. Another check shows whether they load.
const KERNEL_MIN: KernelVersion = KernelVersion::new(6, 1, 0);
/// Bits of `CapEff` that are needed, and their names.
const CAPABILITIES: [(u32, &str); 3] = [
    (12, "CAP_NET_ADMIN"),
    (21, "CAP_SYS_ADMIN"),
    (39, "CAP_BPF"),
];
/// Names of the devices that exist only during a check; the second one is a peer.
const PROBE: [&str; 2] = ["orch-probe", "orch-probe-p"];

/// How a check ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// All is well.
    Ok,
    /// The host can be a node, but something will not work as it should.
    Warning,
    /// The host cannot be a node.
    Failure,
}

impl Severity {
    /// A word for it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failure => "failure",
        }
    }
}

/// The outcome of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// What was checked.
    pub name: String,
    /// How it ended.
    pub severity: Severity,
    /// What was found.
    pub detail: String,
    /// What to do about it; empty when all is well.
    pub fix: String,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = match self.severity {
            Severity::Ok => '✔',
            Severity::Warning => '!',
            Severity::Failure => '✘',
        };
        write!(f, "{mark} {}: {}", self.name, self.detail)?;
        if self.fix.is_empty() {
            Ok(())
        } else {
            write!(f, "\n  fix: {}", self.fix)
        }
    }
}

impl Check {
    /// A successful check, or a failure that `fix` solves.
    pub fn new(name: impl Into<String>, found: Result<String, String>, fix: &str) -> Self {
        let (severity, detail, fix) = match found {
            Ok(detail) => (Severity::Ok, detail, ""),
            Err(detail) => (Severity::Failure, detail, fix),
        };
        Self {
            name: name.into(),
            severity,
            detail,
            fix: fix.to_owned(),
        }
    }

    /// The same, but with a warning instead of a failure, so that the host is not refused.
    pub fn at_most_warning(self) -> Self {
        let severity = self.severity.min(Severity::Warning);
        Self { severity, ..self }
    }

    /// Whether the host cannot be a node because of it.
    pub fn failed(&self) -> bool {
        self.severity == Severity::Failure
    }
}

/// What a host is checked for.
#[derive(Debug, Clone)]
pub struct Purpose<'a> {
    /// UDP port for the tunnels.
    pub vxlan_port: u16,
    /// TCP port on which a new manager will listen; `None` for workers and for running managers.
    pub manager_port: Option<u16>,
    /// The folder for pinned maps.
    pub bpf_dir: &'a Path,
    /// The folder for files that last until the next boot.
    pub run_dir: &'a Path,
    /// Ranges of the cluster's pools and networks.
    pub ranges: &'a [IpNet],
}

/// Checks this host, in its current network namespace: one entry per check.
///
/// Mounts the BPF file system if it is not mounted. Changes nothing else.
pub fn doctor(purpose: &Purpose<'_>) -> Vec<Check> {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let mut checks = vec![
        privileges(),
        kernel_version(release.trim()),
        config::check(release.trim()),
        btf(),
        bpf_fs(purpose.bpf_dir),
        cgroup2(),
        docker_user(),
    ];
    checks.extend(probes::checks());
    checks.extend(devices_and_ports(purpose));
    checks.extend(verdicts::checks(purpose.bpf_dir, purpose.run_dir));
    checks
}

fn privileges() -> Check {
    let status = fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    let missing = missing_capabilities(&status);
    let found = if missing.is_empty() {
        Ok("all required capabilities are present".into())
    } else {
        Err(format!("{} missing", missing.join(", ")))
    };
    Check::new(
        "privileges",
        found,
        "run orchd as root, or grant it these capabilities",
    )
}

/// Names of the needed capabilities that the text of `/proc/<pid>/status` does not grant.
fn missing_capabilities(status: &str) -> Vec<&'static str> {
    let effective = status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))
        .and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok())
        .unwrap_or_default();
    CAPABILITIES
        .iter()
        .filter(|(bit, _)| effective & (1 << bit) == 0)
        .map(|(_, name)| *name)
        .collect()
}

fn kernel_version(release: &str) -> Check {
    let release = release.to_owned();
    let new_enough = KernelVersion::current().is_ok_and(|version| version >= KERNEL_MIN);
    let (found, fix) = match programs::realtime::check() {
        _ if !new_enough => (
            Err(release),
            "install Linux 6.1 or newer: older kernels lack required BPF features",
        ),
        Err(error) => (Err(text(error)), "install another kernel"),
        Ok(()) => {
            let way = if links::has_tcx() { "links" } else { "filters" };
            let found = format!("{release}, programs attach to devices by {way}");
            (Ok(found), "")
        }
    };
    Check::new("kernel", found, fix)
}

fn btf() -> Check {
    let path = "/sys/kernel/btf/vmlinux";
    let found = if Path::new(path).exists() {
        Ok("kernel type information is available".into())
    } else {
        Err(format!("no {path}"))
    };
    Check::new(
        "BTF",
        found,
        "use a kernel built with CONFIG_DEBUG_INFO_BTF=y",
    )
}

fn bpf_fs(dir: &Path) -> Check {
    // The nearest existing directory decides; the missing ones are made when the daemon starts.
    let there = || {
        dir.ancestors()
            .find(|path| path.exists())
            .is_some_and(mounts::is_bpf_fs)
    };
    let found = if there() {
        Ok(format!("mounted for {}", dir.display()))
    } else {
        let made = mounts::ensure_bpf_fs(dir);
        made.map(|()| format!("now mounted for {}", dir.display()))
            .map_err(text)
    };
    Check::new(
        "BPF file system",
        found,
        "run `mount -t bpf bpf /sys/fs/bpf`",
    )
}

fn cgroup2() -> Check {
    let found = mounts::cgroup2_root()
        .map(|root| format!("mounted at {}", root.display()))
        .map_err(text);
    let fix = "run `mkdir -p /sys/fs/cgroup/unified && mount -t cgroup2 none \
               /sys/fs/cgroup/unified`, and start orchd where it sees that mount";
    Check::new("cgroup2", found, fix)
}

/// The checks that need netlink. They run on a separate thread, because the caller's thread may
/// already run an asynchronous runtime.
fn devices_and_ports(purpose: &Purpose<'_>) -> Vec<Check> {
    let probe = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        Ok::<_, std::io::Error>(runtime.block_on(probe_devices(purpose)))
    };
    let checks = thread::scope(|scope| scope.spawn(probe).join());
    match checks {
        Ok(Ok(Ok(checks))) => checks,
        Ok(Ok(Err(error))) => vec![Check::new("netlink", Err(text(error)), "run orchd as root")],
        Ok(Err(error)) => vec![Check::new("netlink", Err(text(error)), "free some memory")],
        Err(_) => vec![Check::new(
            "netlink",
            Err("the check crashed".into()),
            "report a bug",
        )],
    }
}

async fn probe_devices(purpose: &Purpose<'_>) -> Result<Vec<Check>, Error> {
    let vxlan_port = purpose.vxlan_port;
    let netlink = Netlink::open()?;
    // Two tunnel devices of this kind cannot share a port. If orchd's own tunnel exists, in use or
    // left by a daemon that crashed, this is proof enough, and the tunnel will be used.
    let has_own_tunnel = netlink.devices().await?.into_iter().any(|device| {
        devices::is_made_by_orchd(&device)
            && matches!(device.kind, DeviceKind::Vxlan { port, .. } if port == vxlan_port)
    });
    let tunnel = if has_own_tunnel {
        Ok("orchd's tunnel device exists".to_owned())
    } else {
        let made = devices::add_tunnel(&netlink, PROBE[0], vxlan_port).await;
        netlink.delete_named(PROBE[0]).await?;
        made.map(|()| "can be created".to_owned()).map_err(text)
    };
    let pair = netlink
        .add(PROBE[0], LinkVeth::new(PROBE[0], PROBE[1]).build())
        .await;
    netlink.delete_named(PROBE[0]).await?;
    let made = |made: Result<(), Error>| made.map(|()| "can be created".into()).map_err(text);
    let outside =
        outside::look(&netlink, std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED).into()).await?;
    let mut others = netlink.devices().await?;
    others.retain(|device| !devices::is_made_by_orchd(device));
    let (routes, _) = netlink.routes(&others).await?;
    let mut checks = vec![
        Check::new("VXLAN", tunnel, "load or build in kernel module vxlan"),
        Check::new("veth", made(pair), "load or build in kernel module veth"),
        tunnel_port(vxlan_port, has_own_tunnel),
        surroundings::packet_sizes(outside.uplinks.values()),
        order::check(&netlink, outside.uplinks.values()).await?,
        surroundings::address_ranges(purpose.ranges, &routes),
        surroundings::routing_rules(&netlink).await?,
    ];
    if let Some(port) = purpose.manager_port {
        let fix = "another program uses this port, perhaps Docker's own swarm: stop it (`docker \
             swarm leave`), or choose another port with --listen-addr";
        let name = "TCP port of the managers";
        checks.push(owners::check(name, Transport::Tcp, port, fix));
    }
    Ok(checks)
}

fn tunnel_port(port: u16, has_own_tunnel: bool) -> Check {
    let name = "UDP port of the tunnels";
    if has_own_tunnel {
        let found = format!("{port} is in use by orchd's own tunnel");
        return Check::new(name, Ok(found), "");
    }
    let fix = "something else uses this port, perhaps an overlay network of Docker: choose \
               another one with `swarm init --data-path-port`";
    owners::check(name, Transport::Udp, port, fix)
}

/// An error's text. The verifier's log may have thousands of lines, so only its end is kept, which
/// has the verdict.
fn text(error: impl fmt::Display) -> String {
    let text = error.to_string();
    let lines: Vec<_> = text
        .lines()
        .filter(|line| !line.trim().is_empty())
        .collect();
    match lines.as_slice() {
        [first, .., a, b, c, d] => [*first, "…", a, b, c, d].join("\n  "),
        few => few.join("\n  "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_check_is_printed_with_its_fix() {
        let failed = Check::new("kernel", Err("5.10".into()), "install a newer one");
        assert_eq!(
            failed.to_string(),
            "✘ kernel: 5.10\n  fix: install a newer one"
        );
        assert_eq!(
            failed.at_most_warning().to_string(),
            "! kernel: 5.10\n  fix: install a newer one"
        );
        let passed = Check::new("kernel", Ok("6.18".into()), "install a newer one");
        assert_eq!(passed.to_string(), "✔ kernel: 6.18");
    }

    #[test]
    fn long_verifier_log_is_shortened_but_keeps_its_end() {
        assert_eq!(text("one\n\ntwo"), "one\n  two");
        let log = (1..100)
            .map(|line| format!("line {line}\n"))
            .collect::<String>();
        let short = text(log);
        assert!(
            short.starts_with("line 1\n") && short.ends_with("line 99"),
            "{short}"
        );
        assert!(short.lines().count() < 10, "{short}");
    }

    #[test]
    fn missing_capabilities_are_read_from_the_process_status() {
        assert!(missing_capabilities("CapEff:\t000001ffffffffff\n").is_empty());
        let docker = "CapPrm:\t0\nCapEff:\t00000000a80425fb\n";
        assert_eq!(
            missing_capabilities(docker),
            ["CAP_NET_ADMIN", "CAP_SYS_ADMIN", "CAP_BPF"]
        );
        assert_eq!(missing_capabilities("").len(), CAPABILITIES.len());
    }
}
