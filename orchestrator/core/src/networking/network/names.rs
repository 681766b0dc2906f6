//! The cluster's answers to containers that look up names.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::resolver::{Found, Resolver};
use super::{DesiredNetwork, Names, Vni};

/// The name that a resolver looks up to learn the name of an address (RFC 1035 section 3.5, RFC
/// 3596 section 2.5).
pub fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let nibbles = address
                .octets()
                .into_iter()
                .rev()
                .flat_map(|o| [o & 15, o >> 4]);
            let labels: String = nibbles.map(|nibble| format!("{nibble:x}.")).collect();
            format!("{labels}ip6.arpa")
        }
    }
}

/// What the cluster knows of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Known {
    /// The addresses of the name; empty if it exists but has none.
    Addresses(BTreeSet<IpAddr>),
    /// The name stands for an address (reverse lookup). This is the address's name, if it has one.
    Address(Option<String>),
}

impl<'a> Resolver<'a> {
    /// Looks up `name`, without a final dot. `None` if another server must be asked.
    pub fn look_up(&self, name: &str) -> Option<Known> {
        let name = name.to_lowercase();
        if let Some((_, addresses)) = self.find(&name) {
            return Some(Known::Addresses(addresses.clone()));
        }
        let reverse = self.networks.iter().find_map(|vni| {
            let own = self.desired.reverse_names.get(&(*vni, name.clone()))?;
            Some(self.desired.in_network(*vni, own))
        });
        reverse.map(Known::Address)
    }

    /// Looks up a name that [`Self::look_up`] does not know among those of a Docker Swarm. Only for
    /// the cluster's own containers: the Swarm's ask their engine, which gives them the virtual
    /// addresses that they have always used.
    pub fn look_up_in_swarm(&self, name: &str) -> Option<Known> {
        let (names, name) = (&self.desired.swarm_names, name.to_lowercase());
        let whole = self
            .networks
            .iter()
            .find_map(|vni| names.get(&(*vni, name.clone())));
        let addresses = whole.or_else(|| Some(self.shortened(names, &name)?.1));
        addresses.map(|addresses| Known::Addresses(addresses.clone()))
    }

    /// The addresses of a name in lowercase. As in Docker, the whole name is looked up in each
    /// network first, and then without the network's own name at its end.
    pub fn find(&self, name: &str) -> Option<Found<'a>> {
        self.choose(name)
            .or_else(|| self.shortened(self.project_names?, name))
            .or_else(|| self.shortened(&self.desired.names, name))
    }

    fn shortened(&self, names: &'a Names, name: &str) -> Option<Found<'a>> {
        self.networks.iter().find_map(|vni| {
            let network = &self.desired.networks.get(vni)?.name;
            let own = name.strip_suffix(network.as_str())?.strip_suffix('.')?;
            Some((*vni, names.get(&(*vni, own.to_owned()))?))
        })
    }
}

impl DesiredNetwork {
    /// The full name of an address: `own`, then the name of its network.
    pub fn in_network(&self, vni: Vni, own: &str) -> Option<String> {
        let network = self.networks.get(&vni)?;
        (!own.is_empty()).then(|| format!("{own}.{}", network.name))
    }
}
