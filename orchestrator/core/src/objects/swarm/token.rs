//! API tokens, the rights that they carry, and the TLS listener at which they are used.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use orch_units::Digest;
use serde::{Deserialize, Serialize};

use crate::base::ids::TokenId;
use crate::base::time::Timestamp;
use crate::objects::ca::RootCa;
use crate::objects::net::Protocol;
pub use crate::objects::role::Role;
use crate::objects::{HostName, Labels, Meta};

/// The label by which an object belongs to a stack.
pub const STACK: &str = "com.docker.stack.namespace";
/// The labels by which a volume or container belongs to a stack, or to the Compose project of the
/// same name.
pub const OWNER_LABELS: [&str; 2] = [STACK, "com.docker.compose.project"];
/// The entry in a token's stacks that covers every stack.
pub const ALL_STACKS: &str = "*";

/// The stack of an object with these labels.
pub fn stack_of(labels: &Labels) -> Option<&str> {
    labels.get(STACK).map(String::as_str)
}

/// The `shop-` of a pattern of stacks such as `shop-*`.
pub fn pattern_prefix(entry: &str) -> Option<&str> {
    entry
        .strip_suffix('*')
        .filter(|prefix| prefix.ends_with('-') && is_plain(prefix))
}

/// Whether `entry` is a pattern that covers a stack.
pub fn matches_pattern(entry: &str, stack: &str) -> bool {
    pattern_prefix(entry)
        .and_then(|prefix| stack.strip_prefix(prefix))
        .is_some_and(is_plain)
}

/// With `_`, a stack would have names of a shorter one, and with capitals those of its namesake.
fn is_plain(part: &str) -> bool {
    !part.is_empty()
        && part
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

/// An API token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Its id, which is part of its secret and of its certificate.
    pub id: TokenId,
    /// Versions and times.
    pub meta: Meta,
    /// Unique name.
    pub name: String,
    /// What its holder may do. Its role never changes.
    pub rights: Rights,
    /// The hash of its secret.
    pub secret: Digest,
    /// The hash of its client certificate, if it has one.
    pub certificate: Option<Digest>,
    /// When it expires, if ever.
    pub expires_at: Option<Timestamp>,
    /// When it was last used, to within a few minutes.
    pub last_used: Option<Timestamp>,
}

impl Token {
    /// Whether it has expired.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }
}

/// A role with its limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    /// The role.
    pub role: Role,
    /// The stacks of a viewer or deployer, by name, by pattern or as [`ALL_STACKS`]. Empty if it is
    /// not limited, which a deployer's token always is.
    pub stacks: BTreeSet<String>,
    /// What it may do beyond its role.
    pub grants: Grants,
}

impl Rights {
    /// A role without a list of stacks, and without grants.
    pub fn of(role: Role) -> Self {
        Self {
            role,
            stacks: BTreeSet::new(),
            grants: Grants::default(),
        }
    }

    /// Whether it may read the logs of the tasks that it sees.
    pub fn may_read_logs(&self) -> bool {
        self.grants.logs || self.role.includes(Role::Deployer)
    }

    /// Whether it has lost nothing of its `former` stacks and grants.
    pub fn includes(&self, former: &Self) -> bool {
        let covers = self.stacks.contains(ALL_STACKS) || self.stacks.is_superset(&former.stacks);
        let has_stacks = self.stacks.is_empty() || (!former.stacks.is_empty() && covers);
        self.role == former.role
            && has_stacks
            && self.grants.flags().is_superset(&former.grants.flags())
    }

    /// The objects that these rights cover.
    pub fn scope(&self) -> Scope {
        match self.stacks.is_empty() {
            true if self.role == Role::Deployer => Scope::AllStacks,
            true => Scope::Cluster,
            false if self.stacks.contains(ALL_STACKS) => Scope::AllStacks,
            false => Scope::Stacks(self.stacks.clone()),
        }
    }
}

/// The services, networks, secrets and configs that a caller sees.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// All of them.
    Cluster,
    /// Those that belong to any stack.
    AllStacks,
    /// Those that belong to one of these stacks.
    Stacks(BTreeSet<String>),
}

impl Scope {
    /// Whether it has the objects of a stack, or with `None` those outside of stacks.
    pub fn has_stack(&self, stack: Option<&str>) -> bool {
        match self {
            Self::Cluster => true,
            Self::AllStacks => stack.is_some_and(|name| !name.is_empty()),
            Self::Stacks(names) => stack.is_some_and(|name| {
                (names.contains(name) && pattern_prefix(name).is_none())
                    || names.iter().any(|entry| matches_pattern(entry, name))
            }),
        }
    }

    /// Whether it has the object with these labels.
    pub fn has(&self, labels: &Labels) -> bool {
        self.has_stack(stack_of(labels))
    }
}

/// What a deployer may use but not change, and what a viewer may also read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grants {
    /// Networks to join, by name.
    pub networks: BTreeSet<String>,
    /// Secrets to mount, by name.
    pub secrets: BTreeSet<String>,
    /// Configs to mount, by name.
    pub configs: BTreeSet<String>,
    /// Repositories of pushed images. Unlike the other grants, this also allows pushes.
    pub images: BTreeSet<String>,
    /// Ports to publish.
    pub ports: Vec<PortRange>,
    /// Host names to route. A wildcard stands for one or more labels.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub hosts: BTreeSet<HostName>,
    /// Stacks whose data it may copy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub data_sources: BTreeSet<String>,
    /// Whether it may set `traefik.*` labels while the HTTP proxy follows them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub traefik_labels: bool,
    /// Whether a viewer may read logs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub logs: bool,
}

impl Grants {
    /// Each grant as users write it, such as `--port 80/tcp`.
    pub fn flags(&self) -> BTreeSet<String> {
        let Self {
            networks,
            secrets,
            configs,
            images,
            ports,
            hosts,
            data_sources,
            traefik_labels,
            logs,
        } = self;
        let mut flags = BTreeSet::new();
        for (kind, names) in [
            ("network", networks),
            ("secret", secrets),
            ("config", configs),
            ("image", images),
            ("data-from", data_sources),
        ] {
            flags.extend(names.iter().map(|name| format!("--{kind} {name}")));
        }
        flags.extend(ports.iter().map(|range| format!("--port {range}")));
        flags.extend(hosts.iter().map(|host| format!("--hostname {host}")));
        flags.extend(traefik_labels.then(|| "--traefik-labels".to_owned()));
        flags.extend(logs.then(|| "--logs".to_owned()));
        flags
    }

    /// These grants without the `removed` ones, and then with the `added` ones.
    #[must_use]
    pub fn changed(&self, removed: &Self, added: &Self) -> Self {
        let ports = |grants: &Self| BTreeSet::from_iter(grants.ports.iter().copied());
        Self {
            networks: &(&self.networks - &removed.networks) | &added.networks,
            secrets: &(&self.secrets - &removed.secrets) | &added.secrets,
            configs: &(&self.configs - &removed.configs) | &added.configs,
            images: &(&self.images - &removed.images) | &added.images,
            ports: Vec::from_iter(&(&ports(self) - &ports(removed)) | &ports(added)),
            hosts: &(&self.hosts - &removed.hosts) | &added.hosts,
            data_sources: &(&self.data_sources - &removed.data_sources) | &added.data_sources,
            traefik_labels: (self.traefik_labels && !removed.traefik_labels)
                || added.traefik_labels,
            logs: (self.logs && !removed.logs) || added.logs,
        }
    }
}

/// Ports of one protocol, written as `PORT[-PORT][/PROTOCOL]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortRange {
    /// The lowest one.
    pub first: u16,
    /// The highest one.
    pub last: u16,
    /// Their protocol.
    pub protocol: Protocol,
}

impl PortRange {
    /// Whether it has all of these ports.
    pub fn covers(&self, protocol: Protocol, ports: &RangeInclusive<u16>) -> bool {
        self.protocol == protocol && self.first <= *ports.start() && *ports.end() <= self.last
    }
}

impl FromStr for PortRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
            let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
            let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
            let range = Self {
                first: first.parse().ok()?,
                last: last.parse().ok()?,
                protocol: protocols.find(|it| it.to_string().eq_ignore_ascii_case(protocol))?,
            };
            (1..=range.last).contains(&range.first).then_some(range)
        };
        parse().ok_or_else(|| {
            format!("invalid port {text:?}: expected PORT[-PORT][/PROTOCOL], such as 8000-8010/tcp")
        })
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.first == self.last {
            true => write!(f, "{}/{}", self.first, self.protocol),
            false => write!(f, "{}-{}/{}", self.first, self.last, self.protocol),
        }
    }
}

/// The API over TLS, which every manager serves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteApi {
    /// Whether managers listen. The CA is kept while they do not, so that contexts work again.
    pub is_enabled: bool,
    /// The TCP port.
    pub port: u16,
    /// Names and addresses in the managers' certificates, besides their own.
    pub names: Vec<String>,
    /// Signs the certificates of the managers' listeners and of tokens, and nothing else.
    pub ca: RootCa,
}

impl RemoteApi {
    /// Docker's 2376 stays free for the engine and for `--host`, and 2378 for a cluster that runs
    /// beside a Docker Swarm.
    pub const DEFAULT_PORT: u16 = 2374;
}
