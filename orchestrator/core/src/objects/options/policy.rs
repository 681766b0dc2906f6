//! The labels of network policy, and their rules.

use std::fmt;
use std::str::FromStr;

use ipnet::IpNet;
pub use orch_common::labels::policy::{FROM, MODE, ONLY, TO};
use orch_units::{parse_range, show_range};
use serde::{Deserialize, Serialize};

use super::{Errors, Labels, OptionError};
use crate::objects::net::Protocol;

/// The labels of a service.
pub const LABELS: [&str; 3] = [FROM, TO, MODE];

/// The most rules in a label. Each port or port range counts as one.
pub const MAX_RULES: usize = 256;
const OF_CLUSTER: &str = "SERVICE, stack:STACK, containers or any, followed by ports such as 5432, \
                          53/udp, 8000-8010/tcp or icmp; or none as the only entry";
const OF_OUTSIDE: &str = "SERVICE, stack:STACK, containers, any, a CIDR without host bits or \
                          dns:*.example.com, followed by ports such as 443, 53/udp, 8000-8010/tcp \
                          or icmp; or none as the only entry";

/// The policy of a service. That of a network has its rules in `from`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// The allowed clients; `None` allows all.
    pub from: Option<Vec<Rule>>,
    /// The allowed servers; `None` allows all.
    pub to: Option<Vec<Rule>>,
    /// Whether connections are only counted.
    pub is_audit: bool,
}

/// Allows connections with a peer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    /// The other end.
    pub peer: Peer,
    /// The server's ports; empty for all protocols and ports.
    pub ports: Vec<Ports>,
}

/// The other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Peer {
    /// The tasks of a service.
    Service(String),
    /// The tasks of a stack.
    Stack(String),
    /// The containers that are not tasks.
    Containers,
    /// Every task and container, but no outside address.
    Any,
    /// Outside addresses.
    Range(IpNet),
    /// The outside addresses to which a DNS name has resolved.
    Domain(Domain),
}

/// A DNS name in lowercase. `*.` in front stands for one or more labels, and `*` for every name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Domain(String);

/// A protocol, with a range of ports if it has any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ports {
    /// The first and the last port.
    Range(Protocol, u16, u16),
    /// ICMP and ICMPv6.
    Icmp,
}

impl Policy {
    /// The policy in a service's labels, if they have one. A label that cannot be read allows
    /// nothing.
    pub(super) fn parse(labels: &Labels, errors: &mut Errors) -> Option<Self> {
        let policy = Self {
            from: errors.note(rules(labels, FROM)).unwrap_or(Some(Vec::new())),
            to: errors.note(rules(labels, TO)).unwrap_or(Some(Vec::new())),
            is_audit: errors.note(is_audit(labels)).unwrap_or_default(),
        };
        Some(policy).filter(|policy| *policy != Self::default())
    }

    /// The policy in the labels of a network in the store.
    pub fn of_network(labels: &Labels) -> Option<Self> {
        Some(Self {
            from: Some(rules(labels, ONLY).unwrap_or(Some(Vec::new()))?),
            ..Self::default()
        })
    }

    /// The rules of both directions.
    pub fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.from.iter().chain(&self.to).flatten()
    }

    /// The DNS names to which the service may connect.
    pub fn domains(&self) -> impl Iterator<Item = &Domain> {
        self.rules().filter_map(|rule| {
            let Peer::Domain(domain) = &rule.peer else {
                return None;
            };
            Some(domain)
        })
    }

    /// Whether outgoing connections are restricted or audited.
    pub fn watches_egress(&self) -> bool {
        self.is_audit || self.to.is_some()
    }

    /// Whether a DNS query for an outside name is forwarded. Others could carry data out.
    pub fn may_resolve(&self, name: &str) -> bool {
        self.is_audit || self.to.is_none() || self.domains().any(|domain| domain.matches(name))
    }

    /// Whether a rule names the DNS port of outside addresses.
    pub fn lists_name_server(&self) -> bool {
        let dns = Ports::Range(Protocol::Udp, 53, 53);
        self.rules()
            .any(|rule| rule.peer.is_outside() && rule.ports.contains(&dns))
    }

    /// Whether it may deny something that `before` allowed.
    pub fn is_stricter_than(&self, before: &Self) -> bool {
        let is_narrower = |new: &Option<Vec<Rule>>, old: &Option<Vec<Rule>>| match (new, old) {
            (None, _) => false,
            (Some(new), Some(old)) if !before.is_audit => !old
                .iter()
                .all(|rule| new.iter().any(|wider| wider.includes(rule))),
            (Some(_), _) => true,
        };
        !self.is_audit
            && (is_narrower(&self.from, &before.from) || is_narrower(&self.to, &before.to))
    }
}

impl Rule {
    /// Whether it has the peer and all ports of `other`.
    fn includes(&self, other: &Self) -> bool {
        let is_included = |ports: &Ports| self.ports.iter().any(|own| own.includes(*ports));
        let has_ports = !other.ports.is_empty() && other.ports.iter().all(is_included);
        self.peer == other.peer && (self.ports.is_empty() || has_ports)
    }
}

impl Ports {
    fn includes(self, other: Self) -> bool {
        let (Self::Range(own, first, last), Self::Range(protocol, from, to)) = (self, other) else {
            return self == other;
        };
        own == protocol && first <= from && to <= last
    }
}

/// The rules in one of the labels [`FROM`], [`TO`] and [`ONLY`].
pub fn rules(labels: &Labels, label: &str) -> Result<Option<Vec<Rule>>, OptionError> {
    let Some(value) = labels.get(label) else {
        return Ok(None);
    };
    if value.trim().eq_ignore_ascii_case("none") {
        return Ok(Some(Vec::new()));
    }
    let expected = if label == TO { OF_OUTSIDE } else { OF_CLUSTER };
    let entries = value.split([',', '\n']).map(str::trim);
    let (mut rules, mut count) = (Vec::new(), 0);
    for entry in entries.filter(|entry| !entry.is_empty()) {
        let rule = entry.parse::<Rule>().ok();
        let rule = rule.filter(|rule| label == TO || !rule.peer.is_outside());
        let rule = rule.ok_or_else(|| OptionError::value(label, entry, expected))?;
        count += rule.ports.len().max(1);
        if count > MAX_RULES {
            let label = label.to_owned();
            return Err(OptionError::TooManyRules { label });
        }
        rules.push(rule);
    }
    match rules.is_empty() {
        true => Err(OptionError::value(label, value, expected)),
        false => Ok(Some(rules)),
    }
}

fn is_audit(labels: &Labels) -> Result<bool, OptionError> {
    match labels.get(MODE).map(|mode| mode.trim()) {
        None => Ok(false),
        Some(mode) if mode.eq_ignore_ascii_case("enforce") => Ok(false),
        Some(mode) if mode.eq_ignore_ascii_case("audit") => Ok(true),
        Some(mode) => Err(OptionError::value(MODE, mode, "\"enforce\" or \"audit\"")),
    }
}

impl Peer {
    /// Whether it stands for addresses outside the cluster's networks.
    pub fn is_outside(&self) -> bool {
        matches!(self, Self::Range(_) | Self::Domain(_))
    }

    fn parse(text: &str) -> Option<Self> {
        let is_name = |name: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
            !name.is_empty() && name.chars().all(is_allowed)
        };
        let named = |name: &str| is_name(name).then(|| name.to_owned());
        if let Some(range) = parse_range(text) {
            return Some(Self::Range(range));
        }
        let (kind, name) = text.split_once(':').unwrap_or((text, ""));
        match (kind.to_lowercase().as_str(), text.contains(':')) {
            ("any", false) => Some(Self::Any),
            ("containers", false) => Some(Self::Containers),
            // A port without a peer would otherwise pass for a service.
            ("none" | "icmp", false) => None,
            (number, false) if number.parse::<Ports>().is_ok() => None,
            (_, false) => named(text).map(Self::Service),
            ("service", true) => named(name).map(Self::Service),
            ("stack", true) => named(name).map(Self::Stack),
            ("dns", true) => Domain::parse(name).map(Self::Domain),
            (_, true) => None,
        }
    }
}

impl Domain {
    /// Parses a name or a wildcard, in any case and with or without the final dot.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let is_label = |label: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
            (1..=63).contains(&label.len()) && label.chars().all(is_allowed)
        };
        let fixed = text.strip_prefix("*.").unwrap_or(&text);
        let is_valid = text == "*" || (text.len() <= 253 && fixed.split('.').all(is_label));
        is_valid.then_some(Self(text))
    }

    /// Whether it matches every name that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        self.matches(&other.0)
    }

    /// Whether it covers a name, which is in lowercase and has no final dot.
    pub fn matches(&self, name: &str) -> bool {
        match self.0.strip_prefix('*') {
            Some(suffix) => name.len() > suffix.len() && name.ends_with(suffix),
            None => self.0 == name,
        }
    }
}

impl FromStr for Rule {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut words = text.split_whitespace();
        Ok(Self {
            peer: words.next().and_then(Peer::parse).ok_or(())?,
            ports: words.map(str::parse).collect::<Result<_, _>>()?,
        })
    }
}

impl FromStr for Ports {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let text = text.to_ascii_lowercase();
        let (range, protocol) = match text.split_once('/') {
            None if text == "icmp" => return Ok(Self::Icmp),
            None => (text.as_str(), Protocol::Tcp),
            Some((range, "tcp")) => (range, Protocol::Tcp),
            Some((range, "udp")) => (range, Protocol::Udp),
            Some((range, "sctp")) => (range, Protocol::Sctp),
            Some(_) => return Err(()),
        };
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let [first, last] = [first, last].map(|port| port.parse::<u16>().map_err(drop));
        let (first, last) = (first?, last?);
        (0 < first && first <= last)
            .then_some(Self::Range(protocol, first, last))
            .ok_or(())
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.peer.fmt(f)?;
        self.ports
            .iter()
            .try_for_each(|ports| write!(f, " {ports}"))
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) if Self::parse(name).as_ref() == Some(self) => f.write_str(name),
            Self::Service(name) => write!(f, "service:{name}"),
            Self::Stack(name) => write!(f, "stack:{name}"),
            Self::Containers => f.write_str("containers"),
            Self::Any => f.write_str("any"),
            Self::Range(range) => f.write_str(&show_range(*range)),
            Self::Domain(Domain(name)) => write!(f, "dns:{name}"),
        }
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Range(protocol, first, last) if first == last => write!(f, "{first}/{protocol}"),
            Self::Range(protocol, first, last) => write!(f, "{first}-{last}/{protocol}"),
            Self::Icmp => f.write_str("icmp"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(label: &str, value: &str) -> Result<String, String> {
        let labels = Labels::from([(label.to_owned(), value.to_owned())]);
        let found = rules(&labels, label).map_err(|error| error.to_string())?;
        Ok(Vec::from_iter(found.unwrap().iter().map(Rule::to_string)).join(", "))
    }

    #[test]
    fn rules_are_read_in_any_case_and_with_any_line_ends() {
        let typed = "Web 80 53/UDP,\r\n STACK:shop ICMP\r\n10.0.0.0/8 1-9/sctp, ::1/128,\n\
                     DNS:*.Example.COM., Any, containers, service:any,";
        let clean = "Web 80/tcp 53/udp, stack:shop icmp, 10.0.0.0/8 1-9/sctp, ::1, \
                     dns:*.example.com, any, containers, service:any";
        assert_eq!(read(TO, typed).unwrap(), clean);
        assert_eq!(read(TO, clean).unwrap(), clean);
        assert_eq!(read(FROM, " None\n").unwrap(), "");
    }

    #[test]
    fn malformed_rules_are_refused_with_the_correct_form() {
        let wrong = "|,|db:5432|db 0|db 9-1|db 65536|db 80/http|web db|5432|none, db|10.0.0.1/8|\
                     example.com|dns:|dns:a.*.com|dns:*x.com|stack:|\u{feff}db";
        for value in wrong.split('|') {
            let error = read(TO, value).unwrap_err();
            assert!(error.contains("dns:*.example.com"), "{value}: {error}");
        }
        for label in [FROM, ONLY] {
            assert!(
                read(label, "web, 10.0.0.0/8")
                    .unwrap_err()
                    .contains("\"10.0.0.0/8\"")
            );
        }
        assert!(read(TO, &"a,".repeat(MAX_RULES)).is_ok());
        assert!(read(TO, &"a 1 2,".repeat(129)).unwrap_err().contains("256"));
    }

    #[test]
    fn wildcard_matches_whole_labels_below_its_domain() {
        let names = [
            "example.com",
            "a.example.com",
            "a.b.example.com",
            "badexample.com",
        ];
        let matched = |text| names.map(|name| Domain::parse(text).unwrap().matches(name));
        assert_eq!(matched("*.example.com"), [false, true, true, false]);
        assert_eq!(matched("example.com"), [true, false, false, false]);
        assert_eq!(matched("*"), [true; 4]);
    }
}
