//! Tells a pulled cable from a lost address.
//!
//! systemd-networkd and NetworkManager remove a link's addresses together with its carrier. They
//! return with it, so the user must not set another one.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use nix::net::if_::InterfaceFlags;

use super::address::Interfaces;

/// How long spanning tree and DHCP may take after the carrier has returned.
const RECOVERY: Duration = Duration::from_secs(90);

/// The links on which the node's addresses were last seen.
#[derive(Debug, Default)]
pub(super) struct Links {
    names: BTreeSet<String>,
    /// The one that was last seen without a carrier, and when.
    down: Option<(String, Instant)>,
}

impl Links {
    /// The links that have these addresses.
    pub fn of(interfaces: &Interfaces, used: &[IpAddr]) -> Self {
        let links = interfaces
            .iter()
            .filter(|(_, ips)| ips.iter().any(|ip| used.contains(ip)));
        Self {
            names: links.map(|(name, _)| name.clone()).collect(),
            down: None,
        }
    }

    /// The link whose outage explains a missing address. Call it regularly while there is one.
    pub fn outage(&mut self, without_carrier: &BTreeSet<String>, now: Instant) -> Option<String> {
        if let Some(name) = self.names.intersection(without_carrier).next() {
            self.down = Some((name.clone(), now));
        }
        let (name, seen) = self.down.as_ref()?;
        (now < *seen + RECOVERY).then(|| name.clone())
    }
}

/// The interfaces that are known to be down or without a carrier.
pub(super) fn without_carrier() -> BTreeSet<String> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
    all.filter(|entry| !entry.flags.contains(InterfaceFlags::IFF_RUNNING))
        .map(|entry| entry.interface_name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_own_link_explains_a_missing_address_and_not_for_long_once_it_is_back() {
        let (own, other) = ([192, 0, 2, 1].into(), [172, 17, 0, 1].into());
        let interfaces = [("eth0".into(), vec![own]), ("docker0".into(), vec![other])];
        let (mut links, start) = (Links::of(&interfaces.into(), &[own]), Instant::now());
        for (second, down, expected) in [
            (0, "docker0", None),
            (1, "eth0", Some("eth0")),
            (600, "eth0", Some("eth0")),
            (630, "docker0", Some("eth0")),
            (700, "docker0", None),
        ] {
            let found = links.outage(&[down.into()].into(), start + Duration::from_secs(second));
            assert_eq!(found.as_deref(), expected, "{second}");
        }
    }
}
