//! The host addresses at which a target port is published: the value of the label
//! `orch.endpoint.publish.PORT/PROTOCOL.address`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// Each address takes a load balancing table on every node.
const MAX_ENTRIES: usize = 16;
/// Stands for all addresses of a host, for a port to which the user has given none.
const ALL: &str = "*";

/// Addresses of a host. `None` stands for all of them, and is never among others.
pub type Addresses = BTreeSet<Option<IpAddr>>;

/// The addresses by published port. Those under `None` apply to each port without an entry. The
/// default publishes every port on all addresses. So do `0.0.0.0` and `::`, which are kept because
/// they show that the user means it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bindings(BTreeMap<Option<u16>, Addresses>);

impl Bindings {
    /// Parses `ADDRESS[:PUBLISHED],...`, where an address can be `*`.
    pub fn parse(text: &str) -> Option<Self> {
        let (mut bindings, mut seen) = (Self::default(), BTreeSet::new());
        for entry in text.split(',') {
            let (published, address) = parse_entry(entry)?;
            if !seen.insert((published, address)) || seen.len() > MAX_ENTRIES {
                return None;
            }
            bindings.add(published, address);
        }
        Some(bindings)
    }

    /// Publishes a port at one more address.
    pub fn add(&mut self, published: Option<u16>, address: Option<IpAddr>) {
        let addresses = self.0.entry(published).or_default();
        addresses.insert(address.map(|address| address.to_canonical()));
        if addresses.contains(&None) {
            addresses.retain(means_all);
        }
    }

    /// The same without port numbers, if all ports have the same addresses.
    #[must_use]
    pub fn simplified(self) -> Self {
        let distinct = BTreeSet::from_iter(self.0.values());
        match Vec::from_iter(distinct)[..] {
            [only] if only.iter().all(Option::is_none) => Self::default(),
            [only] => Self([(None, only.clone())].into()),
            _ => self,
        }
    }

    /// The addresses of a published port. If the label leaves it out, there are none.
    pub fn of(&self, published: Option<u16>) -> Addresses {
        let listed = self.listed(published);
        match listed.iter().any(means_all) {
            true => [None].into(),
            false => listed,
        }
    }

    /// Whether the user has said at which addresses a port answers, be it all of them.
    pub fn is_chosen(&self, published: Option<u16>) -> bool {
        !self.listed(published).contains(&None)
    }

    /// Whether a port names `::`.
    pub fn names_all_of_ipv6(&self, published: Option<u16>) -> bool {
        let all = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
        self.listed(published).contains(&Some(all))
    }

    fn listed(&self, published: Option<u16>) -> Addresses {
        if self.is_default() {
            return [None].into();
        }
        let listed = self.0.get(&published).or(self.0.get(&None));
        listed.cloned().unwrap_or_default()
    }

    /// Every address that is named.
    pub fn named(&self) -> impl Iterator<Item = IpAddr> {
        self.0.values().flatten().flatten().copied()
    }

    /// Whether it needs no label.
    pub fn is_default(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Bindings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().flat_map(|(published, addresses)| {
            addresses
                .iter()
                .map(|address| match (*address, *published) {
                    (None, None) => ALL.to_owned(),
                    (None, Some(port)) => format!("{ALL}:{port}"),
                    (Some(address), None) => address.to_string(),
                    (Some(address), Some(port)) => SocketAddr::new(address, port).to_string(),
                })
        });
        formatter.write_str(&Vec::from_iter(entries).join(","))
    }
}

fn means_all(address: &Option<IpAddr>) -> bool {
    address.is_none_or(|address| address.is_unspecified())
}

fn parse_entry(text: &str) -> Option<(Option<u16>, Option<IpAddr>)> {
    if text == ALL {
        Some((None, None))
    } else if let Some((ALL, port)) = text.split_once(':') {
        Some((Some(port.parse().ok()?), None))
    } else if let Ok(address) = text.parse() {
        Some((None, Some(address)))
    } else {
        let socket: SocketAddr = text.parse().ok()?;
        Some((Some(socket.port()), Some(socket.ip())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str, published: u16) -> String {
        let addresses = Bindings::parse(text).unwrap().of(Some(published));
        let words = addresses.iter().map(|address| match address {
            Some(address) => address.to_string(),
            None => ALL.to_owned(),
        });
        Vec::from_iter(words).join(" ")
    }

    #[test]
    fn port_has_its_own_addresses_or_else_those_without_a_number() {
        assert_eq!(shown("127.0.0.1,::1", 80), "127.0.0.1 ::1");
        assert_eq!(shown("127.0.0.1,*:81,[::1]:82", 80), "127.0.0.1");
        assert_eq!(shown("127.0.0.1,*:81,[::1]:82", 81), "*");
        assert_eq!(shown("127.0.0.1,*:81,[::1]:82", 82), "::1");
        assert_eq!(shown("127.0.0.1:81", 80), "", "it must not become public");
        assert_eq!(shown("127.0.0.1,*", 80), "*");
    }

    #[test]
    fn unspecified_addresses_mean_all_and_are_the_users_choice() {
        let text = "0.0.0.0:80,[::]:81,*:82,[::]:82,127.0.0.1:83";
        let bindings = Bindings::parse(text).unwrap().simplified();
        assert_eq!(bindings.to_string(), text);
        let ports = [80, 81, 82, 83];
        let all = ports.map(|port| shown(text, port));
        assert_eq!(all, ["*", "*", "*", "127.0.0.1"]);
        let chosen = ports.map(|port| bindings.is_chosen(Some(port)));
        assert_eq!(chosen, [true, true, false, true]);
        let of_ipv6 = ports.map(|port| bindings.names_all_of_ipv6(Some(port)));
        assert_eq!(of_ipv6, [false, true, true, false]);
        assert!(!Bindings::default().is_chosen(Some(80)));
    }

    #[test]
    fn label_names_ports_only_if_their_addresses_differ() {
        for (text, simplest) in [
            ("127.0.0.1:80,127.0.0.1:81", "127.0.0.1"),
            ("[::1]:80,127.0.0.1:80", "127.0.0.1,::1"),
            ("*:80,*:81", ""),
            ("*,[::1]:81", "*,[::1]:81"),
        ] {
            let bindings = Bindings::parse(text).unwrap().simplified();
            assert_eq!(bindings.to_string(), simplest);
        }
    }

    #[test]
    fn malformed_repeated_and_excessive_entries_are_refused() {
        let many = Vec::from_iter((1..=17).map(|port| format!("*:{port}"))).join(",");
        for text in ["", "n1", "::1,", "*:", "*:65536", "::1,::1", &many] {
            assert_eq!(Bindings::parse(text), None, "{text}");
        }
    }
}
