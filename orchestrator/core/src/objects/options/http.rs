//! The labels `orch.http.PORT.*`, which route host names to a port of a service's tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use orch_common::labels::http::{DIRECTORY, NAME, PREFIX, PROXY};
use serde::{Deserialize, Serialize};

use super::{Labels, OptionError};
use crate::objects::host_name::HostName;

/// The most names of one service, and the longest path.
const MAX_LOCATIONS: usize = 100;
const MAX_PATH_LEN: usize = 200;
const LOCATION: &str = "HOST[/PATH], such as shop.example.com, *.example.com or example.com/api: a \
                        host has ASCII letters, digits and hyphens, a path also ._~, and there is \
                        no scheme or port";

/// A host name with a path prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Location {
    /// The host name.
    pub host: HostName,
    /// Whole segments, each with its leading slash. Empty for all paths.
    pub path: String,
}

/// The labels of one port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpPort {
    /// The requests that it gets.
    pub locations: BTreeSet<Location>,
    /// The names of the middlewares that they pass, in order.
    pub middlewares: Vec<String>,
    /// Whether tasks expect HTTP/2 without TLS, as gRPC servers do.
    pub is_h2c: bool,
}

/// The routed ports in a service's labels.
pub(super) fn ports(labels: &Labels) -> Result<BTreeMap<u16, HttpPort>, OptionError> {
    let (mut ports, mut seen) = (BTreeMap::<u16, HttpPort>::new(), BTreeSet::new());
    for (label, value) in labels.iter().filter(|(label, _)| label.starts_with(PREFIX)) {
        let unknown = || OptionError::UnknownOfHttp {
            label: label.clone(),
        };
        let (number, option) = split_key(label).ok_or_else(unknown)?;
        let port = ports.entry(number).or_default();
        let items = value
            .split([',', ' ', '\t', '\r', '\n'])
            .filter(|item| !item.is_empty());
        match (option, value.trim().to_ascii_lowercase().as_str()) {
            ("hosts", _) => {
                for item in items {
                    let refuse = |expected| OptionError::value(label, item, expected);
                    let location = Location::parse(item).ok_or_else(|| refuse(LOCATION))?;
                    if port.locations.insert(location.clone()) && !seen.insert(location) {
                        return Err(refuse("free: it leads to another port of this service"));
                    }
                    if seen.len() > MAX_LOCATIONS {
                        return Err(refuse("within the limit of 100 names: use a wildcard"));
                    }
                }
            }
            ("middlewares", _) => port.middlewares = items.map(str::to_owned).collect(),
            ("protocol", protocol @ ("http" | "h2c")) => port.is_h2c = protocol == "h2c",
            ("protocol", _) => {
                return Err(OptionError::value(
                    label,
                    value,
                    "\"http\", or \"h2c\" for gRPC",
                ));
            }
            _ => return Err(unknown()),
        }
    }
    // A mistyped port must not leave a route without its login.
    match ports.iter().find(|(_, port)| port.locations.is_empty()) {
        Some((port, _)) => Err(OptionError::NoHosts { port: *port }),
        None => Ok(ports),
    }
}

fn split_key(label: &str) -> Option<(u16, &str)> {
    let (port, option) = label.strip_prefix(PREFIX)?.split_once('.')?;
    let is_canonical = !port.starts_with(['0', '+']);
    is_canonical.then_some((port.parse().ok()?, option))
}

/// The labels for Traefik's own providers, which ignore the case of keys.
pub fn traefik_labels(labels: &Labels) -> impl Iterator<Item = (&String, &String)> {
    labels
        .iter()
        .filter(|(label, _)| label.to_lowercase().starts_with("traefik."))
}

impl Location {
    fn parse(text: &str) -> Option<Self> {
        let text = text.strip_suffix('/').unwrap_or(text);
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let is_plain = |segment: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
            !["", ".", ".."].contains(&segment) && segment.bytes().all(is_allowed)
        };
        let is_valid = path.len() <= MAX_PATH_LEN && path.split('/').skip(1).all(is_plain);
        is_valid.then_some(Self {
            host: host.parse().ok()?,
            path: path.to_owned(),
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.host, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(labels: &[(&str, &str)]) -> Result<String, String> {
        let label = |(key, value): &(&str, &str)| (format!("{PREFIX}{key}"), (*value).to_owned());
        let ports =
            ports(&labels.iter().map(label).collect()).map_err(|error| error.to_string())?;
        let locations = ports.values().flat_map(|port| &port.locations);
        Ok(Vec::from_iter(locations.map(Location::to_string)).join(" "))
    }

    #[test]
    fn names_are_read_in_any_case_and_with_any_separator() {
        let typed = "Shop.Example.COM.,\r\n *.example.com/ example.com/Api/v1/, shop.example.com";
        let clean = "*.example.com example.com/Api/v1 shop.example.com";
        assert_eq!(read(&[("80.hosts", typed)]).unwrap(), clean);
    }

    #[test]
    fn nothing_that_a_proxy_would_interpret_is_accepted() {
        let wrong = "a`)||Host(`b {{.X}}.test a.test/{{x}} a.test/` a.test/a\"b a.test/../b a.test//b \
                     a.test/%2f a.test/* https://a.test a.test:80 a..test -a.test a_b.test * *.*.a \
                     a.*.test /path 192.0.2.1 bücher.test \u{feff}a.test";
        for value in wrong.split(' ') {
            assert!(
                read(&[("80.hosts", value)])
                    .unwrap_err()
                    .contains("HOST[/PATH]"),
                "{value}"
            );
        }
    }

    #[test]
    fn incomplete_and_contradictory_labels_name_their_fault() {
        let many: String = (0..=MAX_LOCATIONS)
            .map(|number| format!("n{number}.test,"))
            .collect();
        for (label, words) in [
            (("hosts", "b.test"), "orch.http.PORT.hosts"),
            (("080.hosts", "b.test"), "orch.http.PORT.hosts"),
            (("80.host", "b.test"), "orch.http.PORT.hosts"),
            (("81.middlewares", "login"), "orch.http.81.hosts"),
            (("81.hosts", "a.test"), "another port"),
            (("81.hosts", &many), "100 names"),
            (("80.protocol", "grpc"), "h2c"),
        ] {
            let error = read(&[("80.hosts", "a.test"), label]).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
