//! The address family in which published ports and routes reach a service's tasks.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::View;
use crate::base::ids::NetworkId;
use crate::networking::network::{Family, Vni};
use crate::objects::{Network, Service, Task};
use crate::store::State;

/// Whether even new tasks of a service see a node's IPv4 address for each IPv6 client.
pub(crate) fn translates_ipv6(state: &State, service: &Service) -> bool {
    let families = View::without_objects(state).families(service);
    !families.is_empty() && !families.contains(&Family::V6)
}

impl<'a> View<'a> {
    /// When the proxy's network gets IPv6, its old tasks keep those clients until a new one serves.
    pub(super) fn available_family(&self, wanted: Family, serving: &[&Arc<Task>]) -> Family {
        let are_old_proxies = serving.iter().all(|task| {
            task.spec.container.options().http_proxy && self.first_address(task, wanted).is_none()
        });
        if are_old_proxies { Family::V4 } else { wanted }
    }

    /// The families of the addresses at which published ports can reach a service's tasks.
    pub(super) fn families(&self, service: &Service) -> BTreeSet<Family> {
        let networks = self.state.networks_of(&service.spec).into_iter();
        let known = self.for_published_ports(networks.map(|(id, _)| id));
        let families = known.flat_map(|network| {
            let has_ipv6 = service.spec.task.has_ipv6(&network.id);
            let families = network.families().into_iter();
            families.filter(move |family| has_ipv6 || *family == Family::V4)
        });
        families.collect()
    }

    /// A task's address of a family in the first of its networks for published ports that has one.
    pub(super) fn first_address(&self, task: &Task, family: Family) -> Option<(Vni, IpAddr)> {
        let networks = task.attachments.iter().map(|attached| &attached.network);
        self.for_published_ports(networks).find_map(|network| {
            let mut addresses = task.addresses_in(&network.id);
            Some((network.vni, addresses.find(|a| Family::of(*a) == family)?))
        })
    }

    /// The encrypted ones of these networks, or all of them if none is encrypted.
    fn for_published_ports<'b>(
        &self,
        ids: impl Iterator<Item = &'b NetworkId> + Clone,
    ) -> impl Iterator<Item = &'a Arc<Network>> {
        let state = self.state;
        let networks = ids.filter_map(move |id| state.network(id));
        let has_encrypted = networks.clone().any(|network| network.spec.is_encrypted());
        networks.filter(move |network| network.spec.is_encrypted() == has_encrypted)
    }
}
