//! Names, addresses and paths that several parts of the lab use.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use xtask_base::engines::Engine;
use xtask_base::workspace::Build;

use super::environment::Environment;

/// Folder for the hosts' disks, their logs, and the description of the lab.
pub const STATE: &str = "/var/lib/orchd-lab";
/// Folder for the sockets and the process numbers of the hosts.
pub const RUN: &str = "/run/orchd-lab";
/// Prefix of the names of all network namespaces of the lab.
pub const NETNS_PREFIX: &str = "orchlab-";
/// Name of the cgroup that contains the cgroups of all hosts.
pub const CGROUP: &str = "orchlab";
/// The first three bytes of the IPv4 addresses on the hosts' network. The last byte is the number
/// of the machine.
const SUBNET: &str = "192.168.205";
/// The first half of the IPv6 addresses on the hosts' network. It is a unique local prefix (RFC
/// 4193). The second half is the number of the machine, written with the same digits as in the IPv4
/// address.
const SUBNET6: &str = "fd6f:7263:6864:205";
/// These replace the two prefixes in a lab with public addresses. They are reserved for
/// documentation (RFC 5737 and RFC 3849).
const PUBLIC_SUBNET: &str = "203.0.113";
const PUBLIC_SUBNET6: &str = "2001:db8:205";
/// This replaces the IPv4 prefix in a VPC, which is 10.0.0.0/16.
const VPC_SUBNET: &str = "10.0.101";
/// Length of the IPv4 network prefix of the hosts' network, in bits.
pub const PREFIX_LEN: u8 = 24;
/// Length of the IPv6 network prefix of the hosts' network, in bits.
pub const PREFIX6_LEN: u8 = 64;
/// Largest packet on the hosts' network in bytes, unless the lab's options set another size.
pub const DEFAULT_MTU: u16 = 1500;
/// Short name of the switch: the network namespace with the bridge between the hosts. `netns` gives
/// its full name.
pub const SWITCH: &str = "net";
/// Name of a machine on the hosts' network that is not part of the cluster.
pub const CLIENT: &str = "client";
/// Short name of the network namespace to which second uplinks lead. `netns` gives its full name.
pub const INTERNET: &str = "internet";
/// Address of the server in the namespace [`INTERNET`]. Like the addresses on the second uplinks,
/// it is reserved for documentation (RFC 5737).
pub const INTERNET_SERVER: &str = "203.0.113.80";
/// The first three bytes of the addresses on the hosts' second uplinks.
const INTERNET_SUBNET: &str = "198.51.100";
/// The first three bytes of the hosts' addresses in the VPN.
const VPN_SUBNET: &str = "10.99.0";
/// Highest number of hosts in a lab.
pub const MAX_NODES: u8 = 100;
/// Number of the machine `client`, which is the last part of its addresses.
pub const CLIENT_NUMBER: u8 = 200;
/// Number of the switch, which is the last part of its addresses.
pub const SWITCH_NUMBER: u8 = 254;

/// The address of the switch. Hosts use it as their DNS server, but only a lab with a resolver has
/// a DNS server there. In other labs, look-ups are refused at once, so programs do not wait for
/// answers.
pub fn switch_address() -> String {
    address(SWITCH_NUMBER)
}

/// The IPv4 address of `client`.
pub fn client_address() -> String {
    address(CLIENT_NUMBER)
}

/// The IPv6 address of `client`.
pub fn client_address6() -> String {
    address6(CLIENT_NUMBER)
}

/// The IPv4 address of a machine on the hosts' network. Host n1 has number 1, and so on.
pub fn address(number: u8) -> String {
    let environment = environment();
    let subnet = if environment.is_public() {
        PUBLIC_SUBNET
    } else if environment.vpc {
        VPC_SUBNET
    } else {
        SUBNET
    };
    format!("{subnet}.{number}")
}

/// The IPv6 address of the machine with this number on the hosts' network.
pub fn address6(number: u8) -> String {
    let subnet = if environment().is_public() {
        PUBLIC_SUBNET6
    } else {
        SUBNET6
    };
    format!("{subnet}::{number}")
}

/// The environment of the running lab, or the default one if there is none.
pub fn environment() -> Environment {
    let lab = Description::load().ok().flatten();
    lab.map(|lab| lab.environment).unwrap_or_default()
}

/// The address that the machine with this number has on its second uplink.
pub fn internet_address(number: u8) -> String {
    format!("{INTERNET_SUBNET}.{number}")
}

/// The address of the machine with this number in the VPN.
pub fn vpn_address(number: u8) -> String {
    format!("{VPN_SUBNET}.{number}")
}

/// The full name of one of the lab's network namespaces, such as that of a host or of the switch.
pub fn netns(name: &str) -> String {
    format!("{NETNS_PREFIX}{name}")
}

/// The path of the file that stands for a network namespace.
pub fn netns_path(name: &str) -> String {
    format!("/run/netns/{}", netns(name))
}

/// The folder where the logs of a lab are kept after the lab has ended.
pub fn kept_logs() -> PathBuf {
    xtask_base::workspace::target().join("lab/logs")
}

/// The two kinds of hosts. They differ in how much of a real machine a host has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, clap::ValueEnum)]
pub enum Kind {
    /// Docker Engine and orchd in namespaces that use this machine's files; starts in a second
    #[default]
    Thin,
    /// Debian 13 with systemd, udev, networkd, docker.service and orchd's package
    Full,
}

/// The description of a lab. `lab up` saves it in a file for later commands.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Description {
    /// Kind of the hosts.
    pub kind: Kind,
    /// Number of hosts.
    pub nodes: u8,
    /// Number of managers; 0 if no swarm was made.
    pub managers: u8,
    /// Whether the lab is complete and keeps running after the end of the command that started it.
    pub kept: bool,
    /// Whether containers keep running while their Docker Engine is stopped.
    pub live_restore: bool,
    /// Largest packet on the hosts' network, in bytes.
    pub mtu: u16,
    /// Optional additions to the hosts, such as a second uplink, a VPN, a firewall or a resolver.
    pub environment: Environment,
    /// The releases of Docker Engine on the hosts. The first host has the first release, and so on.
    /// If there are more hosts than releases, the list begins again.
    #[serde(default)]
    pub engines: Vec<Engine>,
    /// Which programs the hosts run.
    #[serde(default)]
    pub build: Build,
}

impl Description {
    /// The description of the lab on this machine, or of a crashed lab that has not been removed
    /// yet. `None` if there is no description.
    pub fn load() -> Result<Option<Self>> {
        let path = Self::path();
        if !path.exists() {
            return Ok(None);
        }
        let text = fs::read_to_string(&path)?;
        serde_json::from_str(&text)
            .map(Some)
            .with_context(|| format!("{} cannot be read", path.display()))
    }

    /// Saves the description in its file.
    pub fn save(&self) -> Result<()> {
        fs::create_dir_all(STATE)?;
        fs::write(Self::path(), serde_json::to_string(self)?)?;
        Ok(())
    }

    fn path() -> PathBuf {
        Path::new(STATE).join("lab.json")
    }
}
