//! Checks the host's own network: packet sizes, address ranges and routing rules.

use ipnet::IpNet;

use super::Check;
use crate::devices::{Found, HOST_LINK};
use crate::error::Error;
use crate::netlink::{Device, Netlink, Route, Table};

/// The smallest packet size that every IPv6 link must take (RFC 8200, section 5).
const SMALLEST: u32 = 1280;
/// Bytes that a tunnel over IPv6 adds: IPv6, UDP and VXLAN headers, and the inner Ethernet header.
const OVERHEAD: u32 = 40 + 8 + 8 + 14;

/// Whether the MTUs of the uplinks are large enough and equal.
pub(super) fn packet_sizes<'a>(uplinks: impl Iterator<Item = &'a Device>) -> Check {
    let mut sizes: Vec<(u32, &str)> = uplinks.map(|up| (up.mtu, up.name.as_str())).collect();
    sizes.sort_unstable();
    let shown: Vec<_> = sizes
        .iter()
        .map(|(mtu, name)| format!("{name} {mtu}"))
        .collect();
    let shown = shown.join(", ");
    let (found, fix) = match (sizes.first(), sizes.last()) {
        (Some((smallest, _)), _) if *smallest < SMALLEST + OVERHEAD => (
            Err(format!(
                "{shown}: so small that IPv6 between hosts is fragmented"
            )),
            "set the MTU of these devices to 1350 at least, with `ip link set DEVICE mtu 1350`",
        ),
        (Some((smallest, _)), Some((largest, _))) if smallest != largest => (
            Err(format!("{shown}: they differ")),
            "set the same MTU on all devices, or tunnel over the one with the smallest \
             (`--data-path-addr`); tasks get what fits the tunnel's device",
        ),
        (None, _) | (_, None) => (
            Err("no external interface found".to_owned()),
            "give this host an address that the other hosts can reach",
        ),
        _ => (Ok(shown), ""),
    };
    Check::new("packet size", found, fix).at_most_warning()
}

/// Whether the host has other routes into the ranges of the cluster's pools and networks.
pub(super) fn address_ranges(ranges: &[IpNet], routes: &[Route]) -> Check {
    let overlap = |route: &&Route| {
        let range = route.range;
        let meet = |other: &&IpNet| other.contains(&range) || range.contains(*other);
        !route.is_default() && ranges.iter().any(|range| meet(&range))
    };
    let overlapping: Vec<String> = routes
        .iter()
        .filter(overlap)
        .map(|route| match route.table {
            Table::MAIN => format!("{} (device {})", route.range, route.device),
            Table(table) => format!("{} (device {}, table {table})", route.range, route.device),
        })
        .collect();
    let found = match overlapping.is_empty() {
        true => Ok("no host route overlaps the cluster's address ranges".to_owned()),
        false => Err(format!("this host routes {}", overlapping.join(", "))),
    };
    let fix = "tasks cannot reach destinations that overlap a cluster network: choose other \
         ranges with `network create --subnet`, or with `swarm init --default-addr-pool`";
    Check::new("address ranges", found, fix).at_most_warning()
}

/// Whether the kernel really uses orchd's routes. A routing rule can take precedence over them if
/// the rule for the table `local` is no longer the first one.
pub(super) async fn routing_rules(netlink: &Netlink) -> Result<Check, Error> {
    let host = Found::look(netlink).await?;
    let mut diverted = Vec::new();
    for (range, source) in &host.overrides {
        let Some(source) = source else { continue };
        let way = netlink.way_to(range.network(), *source).await?;
        match way.and_then(|way| host.by_index(way.device)) {
            Some(device) if device.name == HOST_LINK || device.loopback => {}
            Some(device) => diverted.push(format!("{range} to {}", device.name)),
            None => diverted.push(format!("{range} nowhere")),
        }
    }
    let found = match diverted.is_empty() {
        true => Ok("none overrides orchd's routes".to_owned()),
        false => Err(format!("a rule sends {}", diverted.join(", "))),
    };
    let fix = "this host's processes cannot reach tasks or published ports there, and their \
               packets may leave unencrypted: move the rule behind `lookup local` (see `ip rule` \
               and `ip -6 rule`), or exempt each range: `ip rule add pref 0 to RANGE lookup local`";
    Ok(Check::new("routing rules", found, fix).at_most_warning())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::DeviceKind;

    fn device(name: &str, mtu: u32) -> Device {
        Device {
            index: 2,
            name: name.into(),
            up: true,
            carrier: true,
            loopback: false,
            ethernet: true,
            mtu,
            mac: [0; 6],
            alias: None,
            has_master: false,
            parent: None,
            kind: DeviceKind::Other,
        }
    }

    #[test]
    fn doctor_reports_packet_sizes_that_differ_or_are_too_small() {
        let sizes = |mtus: &[u32]| {
            let devices: Vec<_> = mtus.iter().map(|mtu| device("eth0", *mtu)).collect();
            packet_sizes(devices.iter())
        };
        assert!(sizes(&[1500, 1500]).fix.is_empty());
        for (mtus, word) in [
            (&[9000, 1500][..], "differ"),
            (&[1300], "fragmented"),
            (&[], "no"),
        ] {
            let check = sizes(mtus);
            assert!(check.detail.contains(word) && !check.failed(), "{check}");
        }
    }

    #[test]
    fn doctor_reports_routes_into_the_cluster_s_ranges() {
        let route = |range: &str| Route {
            range: range.parse().unwrap(),
            device: "eth1".into(),
            source: None,
            table: Table::MAIN,
            mtu: None,
        };
        let ranges = ["10.0.0.0/16".parse().unwrap(), "fd00::/48".parse().unwrap()];
        let check = |range| address_ranges(&ranges, &[route("0.0.0.0/0"), route(range)]);
        for range in ["10.0.5.0/24", "10.0.0.0/8", "fd00::/64"] {
            assert!(check(range).detail.contains(range), "{range}");
        }
        for range in ["10.1.0.0/16", "192.168.0.0/24", "fd01::/64"] {
            assert!(check(range).fix.is_empty(), "{range}");
        }
    }
}
