//! Floating IPs, and what nodes report about them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::base::ids::NodeId;
use crate::objects::Meta;
use crate::objects::options::Parsed;
use crate::objects::options::constraint::Constraints;

/// An address that every node serves, and whose traffic its holder attracts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingIp {
    /// The address.
    pub address: IpAddr,
    /// Versions and times.
    pub meta: Meta,
    /// Stands for the address in tunnel packets; not 0.
    pub number: u8,
    /// How the network learns where the address is.
    pub announce: Announce,
    /// Placement constraints for its holders.
    pub constraints: Parsed<Constraints>,
    /// One node at most, except with [`Announce::Route`].
    pub holders: BTreeSet<NodeId>,
    /// The last holder, which keeps answering until the new one does.
    pub previous: Option<NodeId>,
    /// Grows with every change of the holders.
    pub epoch: u32,
    /// Whether a holder has announced it in this epoch.
    pub is_announced: bool,
    /// Whether it is known not to belong to another machine. Nodes serve it only then.
    pub is_verified: bool,
}

/// How the network learns where a floating IP is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Announce {
    /// The holder answers ARP or neighbor discovery.
    #[default]
    Arp,
    /// The holder runs a program, which calls a cloud's API.
    Hook,
    /// Every eligible node adds a route, which a routing daemon exports.
    Route,
}

impl Announce {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Arp, Self::Hook, Self::Route];

    /// The name that users give.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Arp => "arp",
            Self::Hook => "hook",
            Self::Route => "route",
        }
    }
}

/// A node's report on each floating IP that it knows.
pub type AddressReports = BTreeMap<IpAddr, AddressReport>;

/// What a node reports about a floating IP.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressReport {
    /// The method for which the report holds.
    pub announce: Announce,
    /// Why the node should not hold the address.
    pub obstacle: Option<Obstacle>,
    /// From a holder: its epoch, and the result of its announcement.
    pub claim: Option<(u32, Claim)>,
}

/// Why a node cannot announce a floating IP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// None of its Ethernet interfaces is in the address's subnet.
    NoSubnet,
    /// That interface has no carrier.
    NoCarrier(String),
    /// Its orchd has no `--address-hook`.
    NoHook,
    /// Its hook has failed repeatedly, last with this error.
    HookFailed(String),
}

/// A phrase that follows the node's name.
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSubnet => f.write_str("has no Ethernet interface in the address's subnet"),
            Self::NoCarrier(device) => write!(f, "has no carrier on {device}"),
            Self::NoHook => f.write_str("runs orchd without --address-hook"),
            Self::HookFailed(error) => write!(f, "has a failing hook: {error}"),
        }
    }
}

/// The result of a holder's announcement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Claim {
    /// It attracts the traffic.
    Held,
    /// This MAC address or local interface has the address too.
    InUse(String),
    /// The last run of the hook ended with this error.
    Failed(String),
    /// It has seen a later epoch, which a restored cluster may have forgotten.
    Superseded,
}
