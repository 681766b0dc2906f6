//! The state that the kernel must have for the tunnel and the host link, and its repair.
//!
//! Other programs change that state, too: udev, networkd, NetworkManager, scripts that harden a
//! host. So it is not enough to set it once. [`HostPart::items`] lists what must exist. [`restore`]
//! compares that with the kernel's state and changes the differences: at a start, when the kernel
//! reports a change, and regularly. Everything else stays as it is, so no packet is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVeth, LinkVxlan};

use super::found::Found;
use super::routing::{Routing, own_addresses, surplus_routes};
use super::sysctl::{self, Sysctl};
use super::{HOST_LINK, HOST_LINK_PEER, IPV6_MTU_MIN, TUNNEL};
use crate::devices::outside::Outside;
use crate::error::Error;
use crate::netlink::{Group, Netlink, Table};

/// Large, because the tasks' devices limit packets, not the tunnel device.
const TUNNEL_MTU: u32 = 65485;
/// Link-layer addresses of the host link's ends. udev replaces random addresses of devices by its
/// own, but not those that were set at their creation.
const HOST_LINK_ADDRESS: [u8; 6] = [0x02, b'o', b'r', b'c', b'h', 0x03];
const HOST_LINK_PEER_ADDRESS: [u8; 6] = [0x02, b'o', b'r', b'c', b'h', 0x04];

/// Settings of the host link.
const SYSCTLS: [(&str, &str, &str, &str); 8] = [
    // Only the host is on this link, so it needs no generated addresses and no routers.
    (HOST_LINK, "ipv6", "addr_gen_mode", "1"),
    (HOST_LINK, "ipv6", "accept_ra", "0"),
    (HOST_LINK, "ipv6", "accept_dad", "0"),
    (HOST_LINK, "ipv6", "disable_ipv6", "0"),
    // The programs look up routes on behalf of this device.
    (HOST_LINK, "ipv4", "forwarding", "1"),
    (HOST_LINK, "ipv6", "forwarding", "1"),
    (HOST_LINK, "ipv4", "rp_filter", "0"),
    (HOST_LINK_PEER, "ipv6", "disable_ipv6", "1"),
];

/// The wanted state of the host's part.
pub(crate) struct HostPart<'a> {
    /// UDP port of the tunnel.
    pub vxlan_port: u16,
    /// Largest packet of a task that fits the tunnel.
    pub task_mtu: u32,
    /// The host's addresses as seen from outside.
    pub outside: &'a Outside,
    /// Ranges of the networks; `None` until they are known.
    pub networks: Option<&'a BTreeSet<IpNet>>,
    /// The ranges that need a barrier; `None` until they are known.
    pub barriers: Option<&'a BTreeSet<IpNet>>,
    /// What the floating IPs need; `None` until they are known.
    pub floating: Option<&'a FloatingPart>,
}

/// What the floating IPs need of the kernel.
#[derive(Debug, Default)]
pub(crate) struct FloatingPart {
    /// The addresses that the host's own processes reach by the host link.
    pub served: Vec<IpAddr>,
    /// Those that a routing daemon is to announce.
    pub announced: Vec<IpAddr>,
    /// The groups in which their neighbor solicitations arrive.
    pub groups: BTreeSet<Group>,
}

/// One thing that the kernel must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Item {
    /// The tunnel on this UDP port.
    Tunnel(u16),
    /// Both ends of the host link.
    HostLink,
    /// The MTU of a device, in bytes.
    Mtu(&'static str, u32),
    /// A setting.
    Sysctl(Sysctl<'static>),
    /// A device is up.
    Up(&'static str),
    /// An address of the host link.
    Address(IpAddr),
    /// A range that is behind the host link, and the host's source address for it.
    Route(IpNet, IpAddr),
    /// A range is no longer behind the host link.
    NoRoute(IpNet),
    /// Like `Route`, in the table `local`.
    Override(IpNet, IpAddr),
    /// A range no longer has an override.
    NoOverride(IpNet),
    /// A route that refuses the packets for a range while it has no other one.
    Barrier(IpNet),
    /// A range no longer has that route.
    NoBarrier(IpNet),
    /// Like `Route`, in the table for routing daemons.
    Announced(IpNet, IpAddr),
    /// A range is no longer in that table.
    NotAnnounced(IpNet),
    /// A membership in a multicast group.
    Group(Group),
    /// A membership has ended.
    NoGroup(Group),
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tunnel(port) => write!(f, "device {TUNNEL} on UDP port {port}"),
            Self::HostLink => write!(f, "devices {HOST_LINK} and {HOST_LINK_PEER}"),
            Self::Sysctl(Sysctl {
                family,
                device,
                key,
                value,
            }) => write!(f, "net.{family}.conf.{device}.{key}={value}"),
            Self::Mtu(device, mtu) => write!(f, "MTU {mtu} of {device}"),
            Self::Up(device) => write!(f, "{device} up"),
            Self::Address(address) => write!(f, "address {address} of {HOST_LINK}"),
            Self::Route(range, source) => write!(f, "route {range} dev {HOST_LINK} src {source}"),
            Self::NoRoute(range) => write!(f, "no route {range} dev {HOST_LINK}"),
            Self::Override(range, source) => {
                write!(f, "route {range} dev {HOST_LINK} src {source} table local")
            }
            Self::NoOverride(range) => write!(f, "no route {range} dev {HOST_LINK} table local"),
            Self::Barrier(range) => write!(f, "route unreachable {range}"),
            Self::NoBarrier(range) => write!(f, "no route unreachable {range}"),
            Self::Announced(range, _) => write!(f, "route {range} table {}", Table::ANNOUNCED.0),
            Self::NotAnnounced(range) => write!(f, "no route {range} table {}", Table::ANNOUNCED.0),
            Self::Group(group) => write!(f, "multicast group {}", group.address),
            Self::NoGroup(group) => write!(f, "no multicast group {}", group.address),
        }
    }
}

impl HostPart<'_> {
    /// Everything that must exist, in an order in which it can be made.
    pub fn items(&self, found: &Found) -> Vec<Item> {
        let mut items = vec![Item::Tunnel(self.vxlan_port), Item::HostLink];
        let has_ipv6 = sysctl::has_ipv6();
        let mtu = match has_ipv6 {
            true => self.task_mtu.max(IPV6_MTU_MIN),
            false => self.task_mtu,
        };
        // Before the settings: a device that was too small for IPv6 has the default ones.
        let sizes = [
            (TUNNEL, TUNNEL_MTU),
            (HOST_LINK, mtu),
            (HOST_LINK_PEER, mtu),
        ];
        items.extend(sizes.map(|(device, mtu)| Item::Mtu(device, mtu)));
        let sysctls = SYSCTLS
            .into_iter()
            .chain([(TUNNEL, "ipv6", "disable_ipv6", "1")]);
        items.extend(sysctls.map(|(device, family, key, value)| {
            Item::Sysctl(Sysctl {
                family,
                device,
                key,
                value,
            })
        }));
        items.extend([TUNNEL, HOST_LINK, HOST_LINK_PEER].map(Item::Up));
        let own = own_addresses(has_ipv6);
        items.extend(own.iter().map(|own| Item::Address(own.addr())));
        let routing = Routing::new(found.all_routes(), self.outside);
        let networks = self.networks.into_iter().flatten().copied();
        let ranges = networks.chain(own.iter().map(IpNet::trunc));
        let routes = ranges.filter_map(|range| Some((range, routing.source(&range)?)));
        let routes: BTreeMap<IpNet, IpAddr> = routes.collect();
        if self.networks.is_some() {
            items.extend(surplus_routes(&found.routes, &routes).map(Item::NoRoute));
        }
        let routes = routes.into_iter();
        items.extend(routes.map(|(range, source)| Item::Route(range, source)));
        items.extend(self.overrides(found, &routing));
        items.extend(
            self.floating
                .into_iter()
                .flat_map(|part| part.items(found, &routing)),
        );
        // A barrier without its override would refuse packets that have a route in the main table.
        // But a host link that is made again loses its routes, so then the barriers come first.
        match found.has_host_link() {
            true => [items, self.barriers(found)].concat(),
            false => [self.barriers(found), items].concat(),
        }
    }

    fn overrides(&self, found: &Found, routing: &Routing) -> Vec<Item> {
        let networks = self.networks.into_iter().flatten().copied();
        let mut wanted = routing.overrides(networks, self.barriers.unwrap_or(&BTreeSet::new()));
        let served = self.floating.into_iter().flat_map(|part| &part.served);
        wanted.extend(served.filter_map(|address| routing.floating(*address)));
        let is_surplus = |range: &IpNet| self.networks.is_some() && !wanted.contains_key(range);
        let surplus = found.overrides.keys().copied().filter(is_surplus);
        let items = wanted
            .iter()
            .map(|(range, source)| Item::Override(*range, *source));
        items.chain(surplus.map(Item::NoOverride)).collect()
    }

    fn barriers(&self, found: &Found) -> Vec<Item> {
        let Some(wanted) = self.barriers else {
            return Vec::new();
        };
        let present = BTreeSet::from_iter(found.barriers.iter().map(|(_, range)| *range));
        let surplus = present.difference(wanted).copied().map(Item::NoBarrier);
        wanted
            .iter()
            .copied()
            .map(Item::Barrier)
            .chain(surplus)
            .collect()
    }
}

impl FloatingPart {
    fn items(&self, found: &Found, routing: &Routing) -> Vec<Item> {
        let routes = self
            .announced
            .iter()
            .filter_map(|address| routing.floating(*address));
        let surplus = found
            .announced()
            .filter(|range| !self.announced.contains(&range.addr()));
        let left = found.groups().filter(|group| !self.groups.contains(group));
        let routes = routes.map(|(range, source)| Item::Announced(range, source));
        routes
            .chain(surplus.map(Item::NotAnnounced))
            .chain(self.groups.iter().copied().map(Item::Group))
            .chain(left.map(Item::NoGroup))
            .collect()
    }
}

/// The packet size of tasks that an earlier daemon has set, which the host link still has.
pub(crate) async fn task_mtu_before(netlink: &Netlink) -> Result<Option<u32>, Error> {
    let link = netlink.device(HOST_LINK).await?;
    Ok(link.map(|link| link.mtu))
}

impl Item {
    fn is_met(&self, found: &Found) -> Result<bool, Error> {
        Ok(match self {
            Self::Tunnel(port) => found.has_tunnel(*port),
            Self::HostLink => found.has_host_link(),
            Self::Sysctl(sysctl) => sysctl.is_set()?,
            Self::Mtu(name, mtu) => found.device(name).is_some_and(|device| device.mtu == *mtu),
            Self::Up(name) => found.device(name).is_some_and(|device| device.up),
            Self::Address(address) => found.has_address(*address),
            Self::Route(range, source) => found.has_route(*range, *source),
            Self::Override(range, source) => found.overrides.get(range) == Some(&Some(*source)),
            Self::Barrier(range) => found.has_barrier(*range),
            Self::Announced(range, _) => found.announced().any(|known| known == *range),
            Self::Group(group) => found.groups().any(|known| known == *group) || group.is_joined(),
            Self::NoRoute(_)
            | Self::NoOverride(_)
            | Self::NoBarrier(_)
            | Self::NotAnnounced(_)
            | Self::NoGroup(_) => false,
        })
    }

    /// Whether it is a route whose source address has gone since it was chosen. networkd removes
    /// addresses just after the carrier, while orchd is reacting to that.
    async fn has_lost_source(&self, netlink: &Netlink) -> Result<bool, Error> {
        let (Self::Route(_, source) | Self::Override(_, source) | Self::Announced(_, source)) =
            self
        else {
            return Ok(false);
        };
        let mut addresses = netlink.addresses().await?.into_iter();
        Ok(!addresses.any(|own| own.address == *source && !own.tentative))
    }

    async fn put(&self, netlink: &Netlink, found: &Found) -> Result<(), Error> {
        let link = || found.expect(HOST_LINK);
        match self {
            Self::Tunnel(port) => {
                netlink.delete_named(TUNNEL).await?;
                add_tunnel(netlink, TUNNEL, *port).await
            }
            Self::HostLink => add_host_link(netlink).await,
            Self::Sysctl(sysctl) => sysctl.set(),
            Self::Mtu(name, mtu) => {
                let message = LinkUnspec::new_with_index(found.expect(name)?.index);
                netlink.change(name, message.mtu(*mtu).build()).await
            }
            Self::Up(name) => {
                let done = netlink.set_up(found.expect(name)?).await;
                done.map_err(|error| {
                    if *name == TUNNEL {
                        port_taken(error)
                    } else {
                        error
                    }
                })
            }
            Self::Address(address) => netlink.add_address(link()?, *address).await,
            Self::Route(range, source) => {
                netlink.route(Table::MAIN, *range, link()?, *source).await
            }
            Self::NoRoute(range) => netlink.unroute(Table::MAIN, *range, link()?).await,
            Self::Override(range, source) => {
                netlink.route(Table::LOCAL, *range, link()?, *source).await
            }
            Self::NoOverride(range) => netlink.unroute(Table::LOCAL, *range, link()?).await,
            Self::Barrier(range) => netlink.add_barrier(*range).await,
            Self::NoBarrier(range) => netlink.remove_barrier(*range).await,
            Self::Announced(range, source) => {
                netlink
                    .route(Table::ANNOUNCED, *range, link()?, *source)
                    .await
            }
            Self::NotAnnounced(range) => netlink.unroute(Table::ANNOUNCED, *range, link()?).await,
            Self::Group(group) => netlink.join(*group).await,
            Self::NoGroup(group) => netlink.leave(*group).await,
        }
    }
}

/// What [`restore`] did.
pub(crate) struct Restored {
    /// Items that were missing and have been made.
    pub changed: Vec<Item>,
    /// The first error.
    pub failure: Option<Error>,
}

/// Makes the missing items of `wanted`. Updates `found` with the new state.
pub(crate) async fn restore(
    netlink: &Netlink,
    found: &mut Found,
    wanted: &[Item],
) -> Result<Restored, Error> {
    let (mut changed, mut failure) = (Vec::new(), None);
    for item in wanted {
        if item.is_met(found)? {
            continue;
        }
        match item.put(netlink, found).await {
            Ok(()) => changed.push(item.clone()),
            // The kernel reports that change too, and the next look chooses another source.
            Err(_) if item.has_lost_source(netlink).await? => {}
            // The items that do not depend on this one can still be made.
            Err(error) => {
                failure.get_or_insert(error);
            }
        }
        if matches!(item, Item::Tunnel(_) | Item::HostLink) {
            *found = Found::look(netlink).await?;
        }
    }
    if !changed.is_empty() {
        *found = Found::look(netlink).await?;
    }
    Ok(Restored { changed, failure })
}

/// Creates a VXLAN device that gets the tunnel's key with each packet. Such a device listens for
/// both families (`vxlan_sock_add` in the kernel's `drivers/net/vxlan/vxlan_core.c`). Over IPv6 it
/// also takes packets without a UDP checksum (RFC 6935); each sender decides on that.
pub(crate) async fn add_tunnel(netlink: &Netlink, name: &str, port: u16) -> Result<(), Error> {
    let message = LinkMessageBuilder::<LinkVxlan>::new(name)
        .collect_metadata(true)
        .learning(false)
        // An ingress host puts the published port into this field, for services with direct return.
        .gbp()
        .udp_zero_csum6_rx(true)
        .port(port)
        .mtu(TUNNEL_MTU)
        .build();
    netlink.add(name, message).await
}

fn port_taken(error: Error) -> Error {
    if let Error::Netlink { source, .. } = error {
        let action = "open the tunnel's UDP port (is it in use? choose another one with \
                      --data-path-port)";
        return Error::Netlink {
            action: action.to_owned(),
            source,
        };
    }
    error
}

async fn add_host_link(netlink: &Netlink) -> Result<(), Error> {
    netlink.delete_named(HOST_LINK).await?;
    netlink.delete_named(HOST_LINK_PEER).await?;
    let peer = LinkMessageBuilder::<LinkUnspec>::new()
        .name(HOST_LINK_PEER.to_owned())
        .address(HOST_LINK_PEER_ADDRESS.to_vec())
        .build();
    let pair = LinkMessageBuilder::<LinkVeth>::new(HOST_LINK, "")
        .arp(false)
        .address(HOST_LINK_ADDRESS.to_vec())
        .set_info_data(InfoData::Veth(InfoVeth::Peer(peer)))
        .build();
    netlink.add(HOST_LINK, pair).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::Route;

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    fn route(range: &str, device: &str) -> Route {
        Route {
            range: net(range),
            device: device.into(),
            source: None,
            table: Table::MAIN,
            mtu: None,
        }
    }

    /// The ranges that must be behind the host link, and those that must no longer be there.
    fn routes(
        found: &Found,
        outside: &Outside,
        networks: Option<&[&str]>,
    ) -> (Vec<String>, Vec<String>) {
        let networks = networks.map(|ranges| ranges.iter().map(|range| net(range)).collect());
        let part = HostPart {
            vxlan_port: 4789,
            task_mtu: 1450,
            outside,
            networks: networks.as_ref(),
            barriers: None,
            floating: None,
        };
        let (mut there, mut gone) = (Vec::new(), Vec::new());
        for item in part.items(found) {
            if let Item::Route(range, source) = item
                && range.addr().is_ipv4()
            {
                there.push(format!("{range} {source}"));
            } else if let Item::NoRoute(range) = item {
                gone.push(range.to_string());
            }
        }
        (there, gone)
    }

    #[test]
    fn network_range_that_the_host_routes_elsewhere_gets_no_route() {
        let found = Found {
            routes: vec![
                route("0.0.0.0/0", "eth0"),
                route("10.1.0.0/16", "eth0"),
                route("10.2.1.0/25", "eth0"),
                route("10.9.1.0/24", HOST_LINK),
                route("10.9.1.7/32", HOST_LINK),
            ],
            ..Found::default()
        };
        let networks = ["10.0.1.0/24", "10.1.1.0/24", "10.2.1.0/24"];
        let own = "169.254.42.0/24 169.254.42.1";
        let (there, gone) = routes(&found, &Outside::default(), Some(&networks));
        let expected = ["10.0.1.0/24 169.254.42.1", "10.2.1.0/24 169.254.42.1", own];
        assert_eq!(there, expected);
        assert_eq!(gone, ["10.9.1.0/24"]);
        // Until the networks are known, the routes of an earlier daemon stay.
        let (there, gone) = routes(&found, &Outside::default(), None);
        assert_eq!((there, gone), (vec![own.to_owned()], vec![]));
    }

    #[test]
    fn address_that_the_host_has_lost_is_not_used_as_a_source() {
        let node: IpAddr = "192.0.2.1".parse().unwrap();
        let away = Outside {
            source_v4: Some(node),
            ..Outside::default()
        };
        let back = Outside {
            addresses: BTreeSet::from([node]),
            ..away.clone()
        };
        let sources = |outside| routes(&Found::default(), outside, None).0;
        assert_eq!(sources(&away), ["169.254.42.0/24 169.254.42.1"]);
        assert_eq!(sources(&back), ["169.254.42.0/24 192.0.2.1"]);
    }
}
