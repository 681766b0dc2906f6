//! Address families, ranges, protocols and ports: the words in which networks are described.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// VXLAN network identifier of an overlay network: 24 bits, from 4096 up as in Swarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Vni(pub u32);

impl Vni {
    /// The lowest identifier given to a network; lower ones are reserved on Windows hosts.
    pub const MIN: Self = Self(4096);
    /// The highest identifier a VXLAN header can carry.
    pub const MAX: Self = Self((1 << 24) - 1);
}

impl fmt::Display for Vni {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An address family.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Family {
    /// IPv4.
    #[default]
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// Both.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// The family of an address.
    pub fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    /// Its unspecified address: `0.0.0.0` or `::`.
    pub fn unspecified(self) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::UNSPECIFIED.into(),
            Self::V6 => Ipv6Addr::UNSPECIFIED.into(),
        }
    }
}

/// Transport protocol of a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Protocol {
    /// RFC 9293.
    Tcp,
    /// RFC 768.
    Udp,
    /// RFC 9260.
    Sctp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

/// One address range of an overlay network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    /// The range, host bits zero.
    pub range: IpNet,
    /// The anycast gateway: every node answers for it, and it serves DNS to tasks.
    pub gateway: IpAddr,
}

/// Address and port that clients connect to, and that stand for a set of backends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Frontend {
    /// A service's virtual address inside one network. Every port and protocol of it is routed to
    /// the same port of a backend, as in Swarm.
    Vip {
        /// The network that the address belongs to.
        vni: Vni,
        /// The virtual address.
        address: IpAddr,
    },
    /// A TCP port of the HTTP proxy's gateway. It works like a published port that only the
    /// proxy's network can reach.
    Route {
        /// The proxy's network.
        vni: Vni,
        /// The address of its gateway.
        address: IpAddr,
        /// The port there.
        port: u16,
    },
    /// A port of this host.
    Published {
        /// Transport protocol.
        protocol: Protocol,
        /// Port on the host.
        port: u16,
        /// The only address of the host that answers; `0.0.0.0` or `::` for all of that family. The
        /// backends may be of the other family: the data plane translates.
        address: IpAddr,
    },
}

/// The gateway of the HTTP proxy's network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gateway {
    /// The network.
    pub vni: Vni,
    /// The gateway's address.
    pub address: IpAddr,
}

impl Gateway {
    /// The frontend at one of its ports.
    pub fn frontend(self, port: u16) -> Frontend {
        let Self { vni, address } = self;
        Frontend::Route { vni, address, port }
    }
}

/// Which clients a published port accepts. The longest prefix that contains a client's address
/// decides. If there is none, the client is accepted only if `allow` is empty, or as a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Sources {
    /// Ranges whose clients are accepted, host bits zero.
    pub allow: BTreeSet<IpNet>,
    /// Whether the nodes are accepted too, whichever addresses they have.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allows_nodes: bool,
    /// Ranges whose clients are refused, host bits zero.
    pub deny: BTreeSet<IpNet>,
    /// How fast each outside client may open connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
}

/// A number of connections per period. A client may open all of them at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rate {
    /// The connections; at least 1.
    pub count: u32,
    /// The period.
    pub seconds: u32,
}

/// Whether two ranges share an address. If they do, one contains the other.
pub(crate) fn overlap(a: IpNet, b: IpNet) -> bool {
    a.contains(&b) || b.contains(&a)
}

/// Whether a user asks for any free range of this size: `0.0.0.0/24`, as in Docker.
pub(crate) fn is_any(subnet: IpNet) -> bool {
    subnet.addr().is_unspecified() && subnet.prefix_len() > 0
}
