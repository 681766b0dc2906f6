//! Decides which ranges the host reaches by the host link, and from which of its addresses.
//!
//! Each range has a route in the main table, where users and Docker Engine look for it. Routing
//! rules, such as those of VPNs, can bypass that table. So the range also has an *override*: the
//! same route in the table `local`, which the kernel consults before all other rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use orch_core::networking::network::OverlayNetwork;
use orch_ebpf_common::Address;

use super::HOST_LINK;
use super::outside::Outside;
use super::sysctl;
use crate::netlink::{Route, Table};

/// The facts about a host that decide on its route to a range.
#[derive(Debug)]
pub(crate) struct Routing {
    /// The ranges behind the host link itself, each with the source address for its family.
    own: Vec<(IpNet, IpAddr)>,
    /// The ranges that the main table routes to other devices, without default routes.
    others: Vec<IpNet>,
    /// The same for all tables.
    others_in_any_table: Vec<IpNet>,
}

impl Routing {
    /// For a host that has these routes.
    pub fn new<'a>(routes: impl Iterator<Item = &'a Route> + Clone, outside: &Outside) -> Self {
        let own = own_addresses(sysctl::has_ipv6()).into_iter();
        let others = routes.filter(|route| route.device != HOST_LINK && !route.is_default());
        let in_main = others.clone().filter(|route| route.table == Table::MAIN);
        Self {
            own: own
                .map(|own| (own.trunc(), source(outside, own.addr())))
                .collect(),
            others: in_main.map(|route| route.range).collect(),
            others_in_any_table: others.map(|route| route.range).collect(),
        }
    }

    /// The overrides for the host link and for these ranges of networks, with their source
    /// addresses. They leave out what any table routes elsewhere, unless it has a barrier.
    pub fn overrides(
        &self,
        networks: impl Iterator<Item = IpNet>,
        barriers: &BTreeSet<IpNet>,
    ) -> BTreeMap<IpNet, IpAddr> {
        networks
            .flat_map(|range| subtract(range, &self.others_in_any_table))
            .chain(barriers.iter().copied())
            .filter_map(|range| Some((range, self.source(&range)?)))
            .chain(self.own.iter().copied())
            .collect()
    }

    /// The source address of the route to a range; `None` if the range gets no route.
    pub fn source(&self, range: &IpNet) -> Option<IpAddr> {
        let (own, source) = self.own_like(range)?;
        (own == range || !is_taken(range, &self.others)).then_some(*source)
    }

    /// The route to a floating IP, which the host reaches by the host link whatever else it routes.
    pub fn floating(&self, address: IpAddr) -> Option<(IpNet, IpAddr)> {
        let range = IpNet::from(address);
        Some((range, self.own_like(&range)?.1))
    }

    fn own_like(&self, range: &IpNet) -> Option<&(IpNet, IpAddr)> {
        self.own.iter().find(|(own, _)| is_same_family(own, range))
    }

    /// The ranges of these networks that need a barrier: those that are encrypted or about to be.
    /// They leave out what the main table routes to another device, so as not to hide that route.
    pub fn barriers<'a>(
        &self,
        networks: impl Iterator<Item = &'a OverlayNetwork>,
    ) -> BTreeSet<IpNet> {
        let encrypted = networks.filter(|network| !network.encryption.is_plain());
        let ranges = encrypted.flat_map(|network| &network.subnets);
        let ranges = ranges.map(|subnet| subnet.range);
        ranges
            .filter(|range| self.source(range).is_some())
            .flat_map(|range| subtract(range, &self.others))
            .collect()
    }
}

/// The host's source address for the mesh and for networks. It is the address by which the outside
/// knows the host, and tasks of other hosts see it, too. While there is none, it is the host's
/// `own` address on the host link.
fn source(outside: &Outside, own: IpAddr) -> IpAddr {
    let sources = [outside.source_v4, outside.source_v6].into_iter().flatten();
    let mut known = sources.filter(|source| outside.addresses.contains(source));
    known
        .find(|source| source.is_ipv4() == own.is_ipv4())
        .unwrap_or(own)
}

/// The host's addresses on the host link, with the ranges that are behind it.
pub(super) fn own_addresses(has_ipv6: bool) -> Vec<IpNet> {
    let v4 = IpNet::new_assert(Address::HOST_LINK.into(), Address::HOST_LINK_PREFIX);
    let v6 = IpNet::new_assert(Address::HOST_LINK_V6.into(), Address::HOST_LINK_PREFIX_V6);
    [v4].into_iter().chain(has_ipv6.then_some(v6)).collect()
}

fn is_same_family(a: &IpNet, b: &IpNet) -> bool {
    a.addr().is_ipv4() == b.addr().is_ipv4()
}

/// Whether the host has a route to a range through another device, which orchd's route must not
/// hide.
fn is_taken(range: &IpNet, others: &[IpNet]) -> bool {
    others.iter().any(|other| other.contains(range))
}

/// The fewest ranges that cover `range` without `holes`.
fn subtract(range: IpNet, holes: &[IpNet]) -> Vec<IpNet> {
    if is_taken(&range, holes) {
        return Vec::new();
    }
    let inside = Vec::from_iter(holes.iter().copied().filter(|hole| range.contains(hole)));
    if inside.is_empty() {
        return vec![range];
    }
    let halves = range.subnets(range.prefix_len() + 1).into_iter().flatten();
    halves.flat_map(|half| subtract(half, &inside)).collect()
}

/// Ranges behind the host link that are not in `wanted`. The kernel's own routes, to single
/// addresses and to the link, are left alone.
pub(super) fn surplus_routes(
    routes: &[Route],
    wanted: &BTreeMap<IpNet, IpAddr>,
) -> impl Iterator<Item = IpNet> {
    let own = routes.iter().filter(|route| route.device == HOST_LINK);
    let is_kernels = |range: &IpNet| match range {
        IpNet::V4(range) => range.prefix_len() == range.max_prefix_len(),
        IpNet::V6(range) => {
            range.prefix_len() == range.max_prefix_len() || range.addr().is_unicast_link_local()
        }
    };
    own.map(|route| route.range)
        .filter(move |range| !(wanted.contains_key(range) || is_kernels(range)))
}
