//! The addresses that a spec chooses for its task. See docs/design/fixed-addresses.md.

use std::net::IpAddr;

use orch_common::labels::address::{IPV4, IPV6};

use crate::base::ids::NetworkId;
use crate::objects::net::Family;
use crate::objects::task::{NetworkAttachmentConfig, TaskSpec};

impl NetworkAttachmentConfig {
    /// The driver option that fixes the address of a family.
    pub(crate) fn address_option(family: Family) -> &'static str {
        match family {
            Family::V4 => IPV4,
            Family::V6 => IPV6,
        }
    }

    /// Whether it has one of these options, valid or not.
    pub(crate) fn has_address_option(&self) -> bool {
        self.driver_options.contains_key(IPV4) || self.driver_options.contains_key(IPV6)
    }

    /// The fixed address of a family, if its option is valid.
    pub(crate) fn fixed_address(&self, family: Family) -> Option<IpAddr> {
        let text = self.driver_options.get(Self::address_option(family))?;
        let address = text.parse().ok()?;
        (Family::of(address) == family).then_some(address)
    }
}

impl TaskSpec {
    /// Its fixed addresses, with their networks.
    pub(crate) fn fixed_addresses(&self) -> impl Iterator<Item = (&NetworkId, IpAddr)> {
        self.networks.iter().flat_map(|config| {
            let families = Family::ALL.into_iter();
            families.filter_map(move |family| Some((&config.target, config.fixed_address(family)?)))
        })
    }

    /// Its fixed address of a family in a network.
    pub(crate) fn fixed_address(&self, network: &NetworkId, family: Family) -> Option<IpAddr> {
        let mut configs = self.networks.iter();
        let config = configs.find(|config| config.target == *network)?;
        config.fixed_address(family)
    }

    /// Whether it asks for this address.
    pub(crate) fn fixes(&self, network: &NetworkId, address: IpAddr) -> bool {
        self.fixed_address(network, Family::of(address)) == Some(address)
    }

    /// Whether it has any. Two such tasks of a service never run side by side.
    pub(crate) fn has_fixed_address(&self) -> bool {
        self.fixed_addresses().next().is_some()
    }
}
