//! What `node add` knows about hosts, packages and the cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use orch_api_types::release::Release;
use orch_common::address::is_public;
use orch_units::IpNet;

use super::firewall::{Firewall, MANAGER_PORT};

/// The first three numbers of a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32, pub u32);

impl Version {
    /// Ignores a suffix, as in `6.1.0-18-amd64`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(|letter: char| !letter.is_ascii_digit());
        let mut next = || numbers.next()?.parse().ok();
        Some(Self(next()?, next()?, next().unwrap_or(0)))
    }

    /// Without the patch number.
    pub fn release(self) -> Release {
        Release {
            major: self.0,
            minor: self.1,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// A Debian package, as its file name describes it. The host compares that with the content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deb {
    /// The file on this machine.
    pub path: PathBuf,
    /// The version of orchd.
    pub version: Version,
    /// Such as `amd64`.
    pub architecture: String,
}

impl FromStr for Deb {
    type Err = &'static str;

    fn from_str(path: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let name = path.rsplit('/').next()?.strip_prefix("orchd_")?;
            let (version, architecture) = name.strip_suffix(".deb")?.split_once('_')?;
            Some(Self {
                path: path.into(),
                version: Version::parse(version)?,
                architecture: architecture.to_owned(),
            })
        };
        parse().ok_or("expected a file named orchd_VERSION_ARCHITECTURE.deb")
    }
}

/// Whether a host is in a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Membership {
    /// In none.
    Free,
    /// It is the node with this ID.
    Node(String),
    /// It waits for the unlock key.
    Locked,
    /// It has a node's state, but its daemon does not say which, for this reason.
    Unknown(String),
    /// Its engine is in a Docker Swarm.
    Swarm,
}

/// A host that the user has named.
#[derive(Debug, Clone)]
pub struct Host {
    /// As typed.
    pub login: String,
    /// Its name as a node.
    pub hostname: String,
    /// Whether commands run as root, directly or through sudo.
    pub is_root: bool,
    /// Whether the user has sudo without a password, and needs it.
    pub needs_sudo: bool,
    /// The user, if only sudo gives them access to Docker.
    pub ungrouped_user: Option<String>,
    /// Why it cannot become a node, and what to do.
    pub unsupported: Option<&'static str>,
    /// The projects that Docker Compose runs there.
    pub projects: Vec<String>,
    /// The addresses of its interfaces.
    pub own_addresses: Vec<IpAddr>,
    /// The public address at which ssh has reached it.
    pub public_address: Option<IpAddr>,
    /// Its firewall, if it has one that closes ports by default.
    pub firewall: Option<Firewall>,
    /// `None` without apt or systemd.
    pub architecture: Option<String>,
    /// The running kernel.
    pub kernel: Version,
    /// The version of orchd, if it is completely installed.
    pub installed: Option<Version>,
    /// The version of Docker Engine that it has, or that apt offers.
    pub engine: Option<Version>,
    /// The programs that a node needs and it lacks.
    pub missing: Vec<String>,
    /// Its cluster.
    pub membership: Membership,
    /// The address that it advertises, or would.
    pub address: Option<IpAddr>,
}

impl Host {
    /// Reads the survey.
    pub fn parse(login: &str, survey: &str) -> Self {
        let values = fields(survey);
        let value = |key| values.get(key).copied().unwrap_or_default();
        Self {
            login: login.to_owned(),
            hostname: value("hostname").to_owned(),
            is_root: value("uid") == "0",
            needs_sudo: value("sudo") == "yes",
            ungrouped_user: values.get("ungrouped").map(|name| (*name).to_owned()),
            unsupported: unsupported(value("unsupported")),
            projects: value("projects")
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
            own_addresses: addresses(value("addresses")),
            public_address: None,
            firewall: None,
            architecture: values.get("architecture").map(|name| (*name).to_owned()),
            kernel: Version::parse(value("kernel")).unwrap_or_default(),
            installed: Version::parse(value("orchd")),
            engine: Version::parse(value("engine")),
            missing: value("missing")
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
            membership: match (value("member"), value("swarm")) {
                ("yes", _) => {
                    Membership::Unknown("orchd or the docker CLI is not installed".to_owned())
                }
                (_, "" | "inactive") => Membership::Free,
                _ => Membership::Swarm,
            },
            address: None,
        }
    }

    /// The public address that a NAT translates to one of its own.
    pub fn nat_address(&self) -> Option<IpAddr> {
        self.public_address
            .filter(|address| address.is_ipv4() && !self.own_addresses.contains(address))
    }

    /// What it advertises to a manager at `manager`, to which it sends from `source`.
    pub fn address_for(&self, source: IpAddr, manager: IpAddr) -> IpAddr {
        if manager.is_ipv4() && is_public(manager) && !is_public(source) {
            self.nat_address().unwrap_or(source)
        } else {
            source
        }
    }
}

/// How ssh has reached a private address of a host.
#[derive(Debug, Clone)]
pub struct Arrival {
    /// Where the connection comes from.
    client: Option<IpAddr>,
    /// All addresses of that interface.
    addresses: Vec<IpAddr>,
}

impl Arrival {
    /// Reads the host's answer.
    pub fn parse(text: &str) -> Self {
        let values = fields(text);
        let value = |key| values.get(key).copied().unwrap_or_default();
        Self {
            client: value("client").parse().ok(),
            addresses: addresses(value("addresses")),
        }
    }

    /// The interface's public address, if the private one is an anchor: the provider forwards a
    /// reserved IP to it, and no other host reaches it (DigitalOcean, "How to Get Information on
    /// Droplet Anchor IPs"). A client with a private address proves that there is a real network.
    pub fn beside_anchor(&self) -> Option<IpAddr> {
        let mut own = self.addresses.iter().copied();
        let public = own.find(|address| address.is_ipv4() && is_public(*address));
        public.filter(|_| self.client.is_some_and(is_public))
    }
}

/// The `KEY=VALUE` lines of a host's answer. Other lines come from the user's shell profile.
fn fields(text: &str) -> BTreeMap<&str, &str> {
    BTreeMap::from_iter(text.lines().filter_map(|line| line.split_once('=')))
}

fn addresses(words: &str) -> Vec<IpAddr> {
    let words = words.split_whitespace();
    words.filter_map(|word| word.parse().ok()).collect()
}

fn unsupported(finding: &str) -> Option<&'static str> {
    Some(match finding {
        "snap" => "its Docker is a snap, which orchd cannot use: save its volumes, and remove it",
        "podman" => "its docker command is Podman: remove the package podman-docker",
        "selinux" => "its engine uses SELinux, which orchd does not support",
        "btf" => "its kernel has no BTF: boot the standard kernel of Debian or Ubuntu",
        _ => return None,
    })
}

/// A node's part, in the order of upgrades.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A manager that does not lead, or a node that is being promoted.
    Follower,
    /// The leading manager.
    Leader,
    /// Not a manager.
    Worker,
}

/// A node, as the cluster knows it.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its ID.
    pub id: String,
    /// Its name.
    pub hostname: String,
    /// Its part.
    pub role: Role,
    /// Whether it is ready and, as a manager, reachable.
    pub is_up: bool,
    /// The managers' reason why it is not ready.
    pub fault: Option<String>,
    /// The orchd that it runs.
    pub version: Version,
    /// Where it listens as a manager.
    pub listener: Option<SocketAddr>,
    /// The address that it advertises.
    pub address: Option<IpAddr>,
    /// The address that is recorded for API clients.
    pub public_address: Option<IpAddr>,
}

impl Member {
    /// What to tell the user if it does not come up. A node that is ready has its session, and
    /// lacks only its part as a manager.
    pub fn why_not_up(&self) -> String {
        match &self.fault {
            Some(fault) => format!("{fault}: run `orchctl doctor` there"),
            None => format!(
                "check that TCP port {MANAGER_PORT} is open on all managers, including new ones"
            ),
        }
    }
}

/// The cluster to add to. It has no nodes if it does not exist yet.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// All nodes.
    pub nodes: Vec<Member>,
    /// Whether `node add` has created it, and failed before it had its managers.
    pub is_unfinished: bool,
    /// Whether it encrypts new networks; `None` if nobody has decided that.
    pub encrypts: Option<bool>,
    /// The names of its unencrypted overlay networks.
    pub plain_networks: Vec<String>,
    /// Whether its nodes need the encrypted tunnel.
    pub has_encrypted_network: bool,
    /// The UDP port of its plain tunnel.
    pub data_path_port: Option<u16>,
    /// Its address pools.
    pub pools: Vec<IpNet>,
    /// The name of the network that has each subnet.
    pub subnets: BTreeMap<IpNet, String>,
}

impl Cluster {
    /// The node that a host is.
    pub fn member(&self, host: &Host) -> Option<&Member> {
        let Membership::Node(id) = &host.membership else {
            return None;
        };
        self.nodes.iter().find(|node| node.id == *id)
    }

    /// The nodes that are or become managers.
    pub fn managers(&self) -> impl Iterator<Item = &Member> {
        self.nodes.iter().filter(|node| node.role != Role::Worker)
    }

    /// The addresses of the managers that are up.
    pub fn listeners(&self) -> Vec<SocketAddr> {
        self.managers()
            .filter(|node| node.is_up)
            .filter_map(|node| node.listener)
            .collect()
    }
}
