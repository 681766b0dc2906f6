//! The host's routes as the programs need them: to the other hosts, and what limits packets.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;

use ipnet::IpNet;
use orch_ebpf_common::{Address, EntranceKey};

use super::underlay::Ways;
use super::{Found, HOST_LINK, sysctl};
use crate::netlink::{Device, DeviceKind, Route, Way};

/// A range as the maps have it: the number of bits that count, and the address.
pub(crate) type RangePrefix = (u32, Address);

/// The paths from this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Paths {
    /// The hosts for which the programs wrap packets themselves, and the devices that lead there.
    /// Packets for the others go through the tunnel's device.
    pub tunnels: BTreeMap<Address, u32>,
    /// The devices that lead to each host, by which its tunnel packets may come.
    pub entrances: BTreeMap<EntranceKey, u32>,
    /// Ranges to which packets must be smaller than their device allows, with the largest size in
    /// bytes, and ranges within them to which they need not, with 0.
    pub sizes: BTreeMap<RangePrefix, u32>,
}

impl Paths {
    /// By the kernel's state, for the host with the address `node`. With IPsec, the programs wrap
    /// no packets.
    pub fn new(ways: &Ways, found: &Found, node: IpAddr, has_ipsec: bool) -> Self {
        let tunnels = ways.iter().filter_map(|way| tunnel(way, found));
        let limits = found
            .routes
            .iter()
            .filter(|route| route.device != HOST_LINK);
        let limits = limits.map(|route| (route.range, limit(route, found)));
        Self {
            tunnels: tunnels.filter(|_| !has_ipsec).collect(),
            entrances: entrances(ways, found, node),
            sizes: sizes(limits),
        }
    }
}

fn tunnel((peer, way): (&IpAddr, &Way), found: &Found) -> Option<(Address, u32)> {
    let device = found.by_index(way.device)?;
    let has_neighbours = device.ethernet && !device.loopback;
    // The kernel cannot cut a large packet behind the headers of two tunnels.
    let wraps = matches!(device.kind, DeviceKind::Vxlan { .. } | DeviceKind::Tunnel);
    let is_v4 = peer.is_ipv4() && way.router.is_none_or(|router| router.is_ipv4());
    // The device divides conversations between several ways.
    let is_plain = is_v4 && !way.is_shared();
    (is_plain && has_neighbours && !wraps).then_some((Address::from(*peer), way.device))
}

/// The devices by which every other host may send: that with the address `node`, because others
/// send to it by the network of this address, whatever way leads back. If that device leads to no
/// host, as the loopback device, the address is reached by each one that does.
fn common_entrances(to_hosts: &BTreeSet<u32>, found: &Found, node: IpAddr) -> BTreeSet<u32> {
    let own = found.addresses.iter().filter(|known| known.address == node);
    let own: BTreeSet<u32> = own.map(|known| known.device).collect();
    match own.is_disjoint(to_hosts) {
        true => &own | to_hosts,
        false => own,
    }
}

/// The devices of the route to each host, of others to the same range, which may take its place,
/// those by which every host may send, and the devices below these.
fn entrances(ways: &Ways, found: &Found, node: IpAddr) -> BTreeMap<EntranceKey, u32> {
    let to_hosts = ways.values();
    let to_hosts = to_hosts.flat_map(|way| iter::once(way.device).chain(way.devices.clone()));
    let to_hosts: BTreeSet<u32> = to_hosts.collect();
    let common = common_entrances(&to_hosts, found, node);
    let devices = found.devices.iter();
    let parents = devices.filter_map(|device| Some((device.index, device.parent?)));
    let parents: BTreeMap<u32, u32> = parents.collect();
    let mut by_range: BTreeMap<IpNet, BTreeSet<u32>> = BTreeMap::new();
    for route in &found.routes {
        let device = found.device(&route.device).map(|device| device.index);
        by_range.entry(route.range).or_default().extend(device);
    }
    let mut entrances = BTreeMap::new();
    for (peer, way) in ways {
        let others = way.range.and_then(|range| by_range.get(&range));
        // The kernel may name a group of next hops without its devices (`nexthop_compat_mode`).
        let unnamed = way.devices.is_empty().then_some(&to_hosts);
        let others = others.into_iter().chain(unnamed).flatten();
        let to_it = way.devices.iter().chain(others);
        let devices = to_it.chain(&common);
        for ifindex in devices.flat_map(|device| iter::once(device).chain(parents.get(device))) {
            let key = EntranceKey {
                node: Address::from(*peer),
                ifindex: *ifindex,
            };
            entrances.insert(key, 1);
        }
    }
    entrances
}

/// The largest packet on a route, if that is smaller than its device's. Of IPv6, a router may have
/// announced a size for the whole link.
fn limit(route: &Route, found: &Found) -> Option<u32> {
    let device = found.device(&route.device)?;
    let of_link = match route.range {
        IpNet::V4(_) => None,
        IpNet::V6(_) => sysctl::mtu_v6(&device.name),
    };
    let limits = route.mtu.into_iter().chain(of_link);
    limits.filter(|mtu| is_limit(*mtu, device)).min()
}

fn is_limit(mtu: u32, device: &Device) -> bool {
    mtu != 0 && mtu < device.mtu
}

/// The ranges with limits, and those within them without one.
fn sizes(routes: impl Iterator<Item = (IpNet, Option<u32>)>) -> BTreeMap<RangePrefix, u32> {
    let mut by_range: BTreeMap<IpNet, Option<u32>> = BTreeMap::new();
    for (range, limit) in routes {
        // Of several routes to a range, any may be used: what fits the narrowest fits all.
        let known = by_range.entry(range).or_default();
        *known = known.iter().copied().chain(limit).min();
    }
    let limited: Vec<IpNet> = by_range
        .iter()
        .filter(|(_, limit)| limit.is_some())
        .map(|(range, _)| *range)
        .collect();
    let matters = |range: &IpNet| limited.iter().any(|limited| limited.contains(range));
    let entries = by_range.iter().filter(|(range, _)| matters(range));
    let mut sizes: BTreeMap<_, _> = entries
        .map(|(range, limit)| (prefix(*range), limit.unwrap_or_default()))
        .collect();
    if !sizes.is_empty() {
        // To the map, IPv4 is a range of IPv6.
        let whole_v4 = (Address::prefix_len(true, 0), Address::ANY_V4);
        sizes.entry(whole_v4).or_default();
    }
    sizes
}

fn prefix(range: IpNet) -> RangePrefix {
    let bits = Address::prefix_len(range.addr().is_ipv4(), range.prefix_len());
    (bits, range.network().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::devices::tests::device;
    use crate::netlink::DeviceAddress;

    const VETH: DeviceKind = DeviceKind::Veth { peer: None };

    fn found(routes: &[(&str, &str)]) -> Found {
        Found {
            devices: vec![device(2, "eth0", VETH), device(3, "eth1", VETH)],
            routes: routes
                .iter()
                .map(|(range, device)| Route {
                    range: range.parse().unwrap(),
                    device: (*device).to_owned(),
                    source: None,
                    table: crate::netlink::Table::MAIN,
                    mtu: None,
                })
                .collect(),
            ..Found::default()
        }
    }

    /// This host's address, on a device.
    const NODE: &str = "10.1.0.5";

    fn on(device: u32) -> Vec<DeviceAddress> {
        vec![DeviceAddress {
            device,
            address: NODE.parse().unwrap(),
            prefix_len: 24,
            global: true,
            tentative: false,
            transient: false,
        }]
    }

    /// The devices by which the host 10.0.0.7 may send.
    fn entrances_of_one(ways: &Ways, found: &Found) -> Vec<u32> {
        let one = Address::from("10.0.0.7".parse::<IpAddr>().unwrap());
        let entrances = entrances(ways, found, NODE.parse().unwrap()).into_keys();
        let of_it = entrances.filter(|key| key.node == one);
        of_it.map(|key| key.ifindex).collect()
    }

    fn way(devices: &[u32], range: &str) -> Way {
        Way {
            device: devices[0],
            router: None,
            mtu: None,
            devices: devices.to_vec(),
            range: range.parse().ok(),
        }
    }

    #[test]
    fn tunnel_packets_may_come_by_every_route_to_their_sender_and_by_no_other() {
        let found = found(&[
            ("0.0.0.0/0", "eth0"),
            ("10.0.0.0/24", "eth1"),
            ("10.1.0.0/24", "eth0"),
            ("10.1.0.0/24", "eth1"),
        ]);
        for (way, expected) in [
            (way(&[3], "10.0.0.0/24"), vec![3]),
            (way(&[2], "0.0.0.0/0"), vec![2]),
            (way(&[2], "10.1.0.0/24"), vec![2, 3]),
            // Two next hops of one route, in a table of its own.
            (way(&[2, 3], "-"), vec![2, 3]),
        ] {
            let ways = Ways::from([("10.0.0.7".parse().unwrap(), way)]);
            assert_eq!(entrances_of_one(&ways, &found), expected, "{ways:?}");
        }
    }

    #[test]
    fn tunnel_packets_may_also_come_by_the_device_with_the_hosts_own_address() {
        let [one, other] = ["10.0.0.7", "10.0.1.7"].map(|text| text.parse::<IpAddr>().unwrap());
        let to_one = (one, way(&[3], "10.0.0.0/24"));
        let to_other = (other, way(&[2], "10.0.1.0/24"));
        let of_group = Way {
            devices: Vec::new(),
            ..way(&[3], "-")
        };
        for (device, ways, expected) in [
            (2, vec![(one, of_group), to_other.clone()], vec![2, 3]),
            (2, vec![to_one.clone()], vec![2, 3]),
            (3, vec![to_one.clone(), to_other.clone()], vec![3]),
            // The loopback device: routers choose the way to its addresses.
            (1, vec![to_one, to_other], vec![1, 2, 3]),
        ] {
            let found = Found {
                addresses: on(device),
                ..found(&[])
            };
            let ways: Ways = ways.into_iter().collect();
            assert_eq!(entrances_of_one(&ways, &found), expected, "{ways:?}");
        }
    }

    #[test]
    fn tunnel_packets_for_a_macvlan_come_by_the_device_below_it() {
        let macvlan = Device {
            parent: Some(2),
            ..device(3, "macvlan0", DeviceKind::Other)
        };
        let found = Found {
            devices: vec![device(2, "eth0", VETH), macvlan],
            addresses: on(3),
            ..Found::default()
        };
        let ways = Ways::from([("10.0.0.7".parse().unwrap(), way(&[3], "10.0.0.0/24"))]);
        assert_eq!(entrances_of_one(&ways, &found), [2, 3]);
    }

    #[test]
    fn packet_size_of_a_route_does_not_apply_to_smaller_ranges_within_it() {
        let routes = [
            ("::/0", Some(1400)),
            ("10.0.0.0/8", Some(1300)),
            ("10.1.0.0/16", None),
            ("10.1.2.0/24", Some(1280)),
            ("192.0.2.0/24", None),
        ];
        let routes = routes.map(|(range, limit)| (range.parse().unwrap(), limit));
        let expected = [
            ("::/0", 1400),
            ("0.0.0.0/0", 0),
            ("10.0.0.0/8", 1300),
            ("10.1.0.0/16", 0),
            ("10.1.2.0/24", 1280),
        ];
        let expected = expected.map(|(range, size)| (prefix(range.parse().unwrap()), size));
        assert_eq!(sizes(routes.into_iter()), BTreeMap::from(expected));
        let without = routes.into_iter().filter(|(_, limit)| limit.is_none());
        assert_eq!(sizes(without), BTreeMap::new());
    }
}
