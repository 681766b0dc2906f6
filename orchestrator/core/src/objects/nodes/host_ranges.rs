//! The addresses that a host uses outside of the cluster.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Ranges in which a host has an address, or to which it has a route: its local networks, VPNs, the
/// engine's own bridges. New networks avoid them.
///
/// Neighbouring ranges are joined, and there are at most [`Self::MOST`] of them, because every
/// manager stores those of every host.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "Vec<IpNet>")]
pub struct HostRanges(Vec<IpNet>);

impl HostRanges {
    /// Maximum number of ranges. A router with thousands of routes reports only its largest ones.
    pub const MOST: usize = 64;

    /// The ranges.
    pub fn iter(&self) -> impl Iterator<Item = IpNet> {
        self.0.iter().copied()
    }
}

impl From<Vec<IpNet>> for HostRanges {
    fn from(ranges: Vec<IpNet>) -> Self {
        let is_own = |range: &IpNet| {
            // Default routes lead everywhere, and the other ranges here are the same on every host.
            range.prefix_len() > 0
                && !range.addr().is_loopback()
                && !range.addr().is_multicast()
                && !is_link_local(*range)
        };
        let own: Vec<IpNet> = ranges.iter().map(IpNet::trunc).filter(is_own).collect();
        let mut joined = IpNet::aggregate(&own);
        joined.sort_by_key(|range| (rank(*range), *range));
        joined.truncate(Self::MOST);
        joined.sort();
        Self(joined)
    }
}

/// Larger ranges come first. A /24 of IPv4 counts as a /48 of IPv6: both are what a site has.
fn rank(range: IpNet) -> u8 {
    match range {
        IpNet::V4(range) => range.prefix_len() * 2,
        IpNet::V6(range) => range.prefix_len(),
    }
}

fn is_link_local(range: IpNet) -> bool {
    match range {
        IpNet::V4(range) => range.addr().is_link_local(),
        IpNet::V6(range) => range.addr().is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(ranges: &[&str]) -> Vec<String> {
        let ranges: Vec<IpNet> = ranges.iter().map(|range| range.parse().unwrap()).collect();
        HostRanges::from(ranges)
            .iter()
            .map(|range| range.to_string())
            .collect()
    }

    #[test]
    fn ranges_that_every_host_has_are_not_reported() {
        let everywhere = [
            "0.0.0.0/0",
            "::/0",
            "127.0.0.1/8",
            "169.254.0.0/16",
            "fe80::/64",
        ];
        assert_eq!(reported(&everywhere), [""; 0]);
    }

    #[test]
    fn neighbouring_and_contained_ranges_are_merged() {
        let ranges = ["10.0.1.7/24", "10.0.1.7/32", "10.0.0.0/24", "fd00::7/64"];
        assert_eq!(reported(&ranges), ["10.0.0.0/23", "fd00::/64"]);
    }

    #[test]
    fn only_the_largest_of_too_many_ranges_are_reported() {
        let mut ranges: Vec<String> = (0..200).map(|n| format!("10.1.{n}.4/32")).collect();
        ranges.extend((0..200).map(|n| format!("fd00:{n}::/64")));
        ranges.push("192.168.0.0/16".to_owned());
        let ranges: Vec<&str> = ranges.iter().map(String::as_str).collect();
        let reported = reported(&ranges);
        assert_eq!(reported.len(), HostRanges::MOST);
        assert!(
            reported.contains(&"192.168.0.0/16".to_owned()),
            "{reported:?}"
        );
    }
}
