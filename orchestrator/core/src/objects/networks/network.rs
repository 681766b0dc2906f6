//! An overlay network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use orch_common::labels::address::RESERVED;
use serde::{Deserialize, Serialize};

use crate::base::ids::NetworkId;
use crate::objects::encryption::{EncryptedOption, Encryption};
use crate::objects::net::{Family, Subnet, Vni};
use crate::objects::{Labels, Meta};

/// Name of the network of tasks that name no network of their own.
pub const INGRESS: &str = "ingress";

/// The bytes of Docker's MTU option that the tunnel's own headers take.
pub const TUNNEL_HEADERS: u16 = 50;

/// Label of a network or a secret that stands for one of a Docker Swarm, with the id of that.
/// `orchctl swarm adopt` sets it.
pub const REPLACES: &str = "com.orchd.adopt.replaces";

/// Beginning of such a network's labels with the aliases of the Swarm's services, separated by
/// commas. The service's name follows.
const ALIASES: &str = "com.orchd.adopt.aliases.";

/// An overlay network of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// Its id.
    pub id: NetworkId,
    /// Versions and times.
    pub meta: Meta,
    /// What the user asked for. Only its encryption changes, and the proxy's network can get IPv6.
    pub spec: NetworkSpec,
    /// Its tunnel identifier.
    pub vni: Vni,
    /// The ranges in use, given by the user or taken from the cluster's pools.
    pub subnets: Vec<Subnet>,
    /// The IPv4 address that was given last. The search for a free one continues after it, so that
    /// a freed address is not used again at once.
    #[serde(default)]
    pub last_address: Option<IpAddr>,
    /// The same for IPv6.
    #[serde(default)]
    pub last_address_v6: Option<IpAddr>,
    /// In the ingress network, the same for automatic published ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_port: Option<u16>,
    /// Whether a user is about to encrypt it, so that the hosts test their tunnels first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_prepared: bool,
}

impl Network {
    /// A network from which no address has been taken yet.
    pub fn new(id: NetworkId, spec: NetworkSpec, vni: Vni, subnets: Vec<Subnet>) -> Self {
        Self {
            id,
            meta: Meta::default(),
            spec,
            vni,
            subnets,
            last_address: None,
            last_address_v6: None,
            last_port: None,
            is_prepared: false,
        }
    }

    /// How its packets travel between hosts.
    pub fn encryption(&self) -> Encryption {
        match (self.spec.is_encrypted(), self.is_prepared) {
            (true, _) => Encryption::Encrypted,
            (false, true) => Encryption::Prepared,
            (false, false) => Encryption::Plain,
        }
    }

    /// The families of its ranges.
    pub fn families(&self) -> BTreeSet<Family> {
        let gateways = self.subnets.iter().map(|subnet| subnet.gateway);
        gateways.map(Family::of).collect()
    }
}

/// What the user asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// Unique name.
    pub name: String,
    /// User labels.
    pub labels: Labels,
    /// Whether `docker run --network` may use it.
    pub attachable: bool,
    /// Whether its containers cannot reach the outside.
    pub internal: bool,
    /// Whether it is the network of tasks that name none. There is at most one.
    pub ingress: bool,
    /// Whether it has IPv6 beside IPv4.
    #[serde(default)]
    pub ipv6: bool,
    /// Ranges that the user asks for. For a family without one, a range is taken from the cluster's
    /// pools.
    pub ipam: Vec<IpamConfig>,
    /// Maximum size of packets that its containers send, in bytes, if that is less than the path
    /// between the hosts allows.
    #[serde(default)]
    pub mtu: Option<u16>,
    /// The option `encrypted`. A new network without it gets the swarm's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<EncryptedOption>,
    /// If a Compose project has created it, the settings that its files stated. Only the leader
    /// sets this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<BTreeSet<String>>,
}

impl NetworkSpec {
    /// Whether its packets travel between hosts in the encrypted tunnel only.
    pub fn is_encrypted(&self) -> bool {
        self.encrypted.as_ref().is_some_and(EncryptedOption::is_on)
    }

    /// The warning about an option `encrypted` that turns encryption off.
    pub fn plain_warning(&self) -> Option<String> {
        let option = self.encrypted.as_ref().filter(|option| !option.is_on())?;
        Some(format!(
            "network {} is not encrypted, because of encrypted={}; Docker Swarm would encrypt it",
            self.name, option.0
        ))
    }

    /// Whether it is a copy of a Docker Swarm's network, which has the same name. Containers that
    /// are on that network are then on this one, too.
    pub fn is_copy(&self) -> bool {
        self.labels.contains_key(REPLACES)
    }

    /// The auxiliary addresses of all its ranges.
    pub(crate) fn auxiliary_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.ipam
            .iter()
            .flat_map(|config| config.auxiliary.values().copied())
    }

    /// The addresses that its creator expects services to ask for.
    pub(crate) fn reserved_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let list = self.labels.get(RESERVED).into_iter();
        list.flat_map(|list| list.split(','))
            .filter_map(|address| address.trim().parse().ok())
    }

    /// Further names that a service of the Swarm had in the network when it was copied.
    pub fn aliases_in_swarm(&self, service: &str) -> impl Iterator<Item = &str> {
        let aliases = self.labels.get(&format!("{ALIASES}{service}"));
        aliases.into_iter().flat_map(|aliases| aliases.split(','))
    }
}

/// A range that the user asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IpamConfig {
    /// The range, host bits zero.
    pub subnet: IpNet,
    /// Gateway inside it; `None` takes the first address.
    pub gateway: Option<IpAddr>,
    /// Part of the range that task addresses are taken from.
    pub range: Option<IpNet>,
    /// Addresses that no container gets, by the names of the hosts that have them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub auxiliary: BTreeMap<String, IpAddr>,
}
