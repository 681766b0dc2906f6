//! Options of a service's endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use orch_common::bindings::{Addresses, Bindings};
pub use orch_common::labels::endpoint::{DRAIN, OPTION_PREFIX, RETIRED};

use super::balancing::{Algorithm, Locality};
use super::primary::PrimaryCheck;
use super::{Errors, Labels, OptionError, Parse, parse_option_time};
use crate::objects::net::{Protocol, Rate, Sources};
use crate::objects::ports::{EndpointMode, EndpointSpec, PortConfig};

/// That time with DNS round robin: clients keep an address for longer than DNS allows.
pub const REST: Duration = Duration::from_secs(300);
/// That time for services behind Traefik, which asks for tasks every 15 s and applies an answer
/// within 2 s.
const REST_BEHIND_TRAEFIK: Duration = Duration::from_secs(20);

/// Seconds for which a client keeps its backend by default: three hours, as in Kubernetes.
const DEFAULT_AFFINITY: u32 = 10_800;
const MAX_AFFINITY: u32 = 86_400;
/// How long a task that must stop continues for its connections by default. A busy task needs a
/// moment to answer the clients that it has accepted.
const DEFAULT_DRAIN: Duration = Duration::from_secs(1);

/// The options of a service's endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointOptions {
    /// For how many seconds after its last connection a client gets the same task again.
    pub affinity: Option<u32>,
    /// The load balancing algorithm; `None` for the default of each address.
    pub balance: Option<Algorithm>,
    /// Which tasks the clients of a virtual IP prefer.
    pub prefer: Option<Locality>,
    /// Whether published ports prefer the tasks of the node at which a connection enters.
    pub local_ingress: bool,
    /// The check that finds the only task that gets clients.
    pub primary: Option<PrimaryCheck>,
    /// Whether answers go from a task's host directly to the client (direct server return).
    pub direct_return: bool,
    /// How long a task that must stop continues for its connections.
    pub drain: Duration,
    /// The value of [`RETIRED`].
    pub(crate) retired: Option<Duration>,
    /// Options of single ports, by the port inside the task.
    pub ports: BTreeMap<(u16, Protocol), PortOptions>,
}

/// The options of one published port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortOptions {
    /// The addresses of a host that answer.
    pub bindings: Bindings,
    /// Which clients may connect.
    pub sources: Sources,
}

impl Default for EndpointOptions {
    fn default() -> Self {
        Self {
            affinity: None,
            balance: None,
            prefer: None,
            local_ingress: false,
            primary: None,
            direct_return: false,
            drain: DEFAULT_DRAIN,
            retired: None,
            ports: BTreeMap::new(),
        }
    }
}

impl Parse for EndpointOptions {
    type Source = Labels;

    /// A port with an option that cannot be read accepts no clients, because the option may be a
    /// restriction.
    fn parse(labels: &Labels, errors: &mut Errors) -> Self {
        let mut options = Self::default();
        let mut closed = BTreeSet::new();
        for (label, value) in labels {
            if let Some(key) = label.strip_prefix(OPTION_PREFIX)
                && errors.note(options.set(label, value)).is_none()
            {
                closed.extend(parse_port_key(key).map(|(port, _)| port));
            }
        }
        errors.note(options.check_sources());
        for port in closed {
            options.ports.entry(port).or_default().sources = Sources {
                deny: [Ipv4Net::default().into(), Ipv6Net::default().into()].into(),
                ..Sources::default()
            };
        }
        options
    }
}

impl EndpointOptions {
    fn check_sources(&self) -> Result<(), OptionError> {
        for ((target, protocol), port) in &self.ports {
            let Sources { allow, deny, .. } = &port.sources;
            if let Some(range) = allow.intersection(deny).next() {
                return Err(OptionError::Contradiction {
                    range: *range,
                    port: format!("{target}/{protocol}"),
                });
            }
        }
        Ok(())
    }

    /// Fails if there are options for a port that is not published, or if a port has no address.
    pub fn check_ports(&self, spec: &EndpointSpec) -> Result<(), OptionError> {
        if let Some(port) = spec
            .ports
            .iter()
            .find(|port| self.addresses(port).is_empty())
        {
            let label = port_label(port.target, port.protocol, "address");
            return Err(OptionError::NoAddress { label });
        }
        let published: BTreeSet<_> = spec.ports.iter().map(|p| (p.target, p.protocol)).collect();
        match self.ports.keys().find(|key| !published.contains(key)) {
            None => Ok(()),
            Some((target, protocol)) => Err(OptionError::NotPublished {
                label: port_label(*target, *protocol, "..."),
                port: format!("{target}/{protocol}"),
            }),
        }
    }

    /// The options of a published port.
    pub fn of_port(&self, port: &PortConfig) -> PortOptions {
        let own = self.ports.get(&(port.target, port.protocol));
        own.cloned().unwrap_or_default()
    }

    /// The addresses of a host at which a port is published.
    pub fn addresses(&self, port: &PortConfig) -> Addresses {
        match self.ports.get(&(port.target, port.protocol)) {
            Some(own) => own.bindings.of(port.published),
            None => [None].into(),
        }
    }

    /// Whether `port` conflicts with `other_port`, a port with the options `others`: they have the
    /// same number and protocol, and an address in common.
    pub fn clash(&self, port: &PortConfig, others: &Self, other_port: &PortConfig) -> bool {
        if port.published.is_none()
            || (port.published, port.protocol) != (other_port.published, other_port.protocol)
        {
            return false;
        }
        let (here, there) = (self.addresses(port), others.addresses(other_port));
        here.contains(&None) || there.contains(&None) || !here.is_disjoint(&there)
    }

    fn set(&mut self, label: &str, value: &str) -> Result<(), OptionError> {
        let refuse = |expected| OptionError::value(label, value, expected);
        let boolean = || value.parse().map_err(|_| refuse("\"true\" or \"false\""));
        let unknown = || OptionError::Unknown {
            label: label.to_owned(),
        };
        match label.strip_prefix(OPTION_PREFIX).ok_or_else(unknown)? {
            "affinity" => self.affinity = Some(parse_affinity(value).map_err(refuse)?),
            "balance" => self.balance = Some(Algorithm::parse(value).map_err(refuse)?),
            "prefer" => self.prefer = Some(Locality::parse(value).map_err(refuse)?),
            "primary" => self.primary = Some(PrimaryCheck::parse(value).map_err(refuse)?),
            "local-ingress" => self.local_ingress = boolean()?,
            "dsr" => self.direct_return = boolean()?,
            "drain" => self.drain = parse_option_time(value).map_err(refuse)?,
            "retired" => self.retired = Some(parse_option_time(value).map_err(refuse)?),
            key => {
                let (port, option) = parse_port_key(key).ok_or_else(unknown)?;
                let of_port = self.ports.entry(port).or_default();
                match option {
                    "address" => of_port.bindings = parse_bindings(value).map_err(refuse)?,
                    "allow" => of_port.sources.allow = parse_ranges(value).map_err(refuse)?,
                    "deny" => of_port.sources.deny = parse_ranges(value).map_err(refuse)?,
                    "rate" => of_port.sources.rate = Some(parse_rate(value).map_err(refuse)?),
                    _ => return Err(unknown()),
                }
            }
        }
        Ok(())
    }
}

/// For how long the address of an ended task leads to other tasks of a service with these labels.
/// `None` if it does not, because clients use the virtual address.
pub(in crate::objects) fn rest_of_addresses(
    labels: &Labels,
    options: &EndpointOptions,
    mode: EndpointMode,
) -> Option<Duration> {
    let rest = if labels.contains_key(RETIRED) {
        options.retired
    } else if mode == EndpointMode::DnsRoundRobin {
        Some(REST)
    } else {
        has_traefik_label(labels).then_some(REST_BEHIND_TRAEFIK)
    };
    rest.filter(|rest| !rest.is_zero())
}

/// Whether a service has labels for Traefik.
pub fn has_traefik_label(labels: &Labels) -> bool {
    labels.keys().any(|label| label.starts_with("traefik."))
}

/// Whether a service's labels keep Traefik away from the addresses of its tasks.
pub fn keeps_traefik_off_tasks(labels: &Labels) -> bool {
    let is = |label: &str, value: &str| labels.get(label).is_some_and(|found| found == value);
    is("traefik.enable", "false")
        || is("traefik.swarm.lbswarm", "true")
        || is("traefik.docker.lbswarm", "true")
}

/// The label for an option of a published port.
pub fn port_label(target: u16, protocol: Protocol, option: &str) -> String {
    format!("{OPTION_PREFIX}publish.{target}/{protocol}.{option}")
}

/// `publish.80/tcp.allow` as the port and `allow`.
fn parse_port_key(key: &str) -> Option<((u16, Protocol), &str)> {
    let (port, option) = key.strip_prefix("publish.")?.rsplit_once('.')?;
    let (target, protocol) = port.split_once('/')?;
    let protocol = match protocol {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        "sctp" => Protocol::Sctp,
        _ => return None,
    };
    // Only the usual form of a number is valid, so that no port has two keys.
    let number: u16 = target.parse().ok()?;
    (number != 0 && number.to_string() == target).then_some(((number, protocol), option))
}

fn parse_affinity(value: &str) -> Result<u32, &'static str> {
    const RIGHT: &str = "\"client-ip\" or \"client-ip:SECONDS\" with 1 to 86400 seconds";
    let rest = value.strip_prefix("client-ip").ok_or(RIGHT)?;
    if rest.is_empty() {
        return Ok(DEFAULT_AFFINITY);
    }
    let seconds = rest.strip_prefix(':').and_then(|s| s.parse().ok());
    seconds
        .filter(|seconds| (1..=MAX_AFFINITY).contains(seconds))
        .ok_or(RIGHT)
}

fn parse_rate(value: &str) -> Result<Rate, &'static str> {
    const RIGHT: &str = "1 to 100000 connections per second or minute, such as 20/s or 100/m";
    let (count, unit) = value.trim().split_once('/').ok_or(RIGHT)?;
    let seconds = match unit {
        "s" => 1,
        "m" => 60,
        _ => return Err(RIGHT),
    };
    let count = count.parse().ok().filter(|it| (1..=100_000).contains(it));
    count.map(|count| Rate { count, seconds }).ok_or(RIGHT)
}

fn parse_bindings(value: &str) -> Result<Bindings, &'static str> {
    const RIGHT: &str = "a valid host address (omit this label to publish on all addresses), or \
                         up to 16 of ADDRESS[:PUBLISHED] with commas between them";
    let bindings = Bindings::parse(value).ok_or(RIGHT)?;
    let is_invalid = |address: IpAddr| {
        // The data plane knows one loopback address of each family.
        let is_other_loopback =
            address.is_ipv4() && address.is_loopback() && address != Ipv4Addr::LOCALHOST;
        address.is_unspecified() || address.is_multicast() || is_other_loopback
    };
    if bindings.named().any(is_invalid) {
        return Err(RIGHT);
    }
    Ok(bindings)
}

fn parse_ranges(value: &str) -> Result<BTreeSet<IpNet>, &'static str> {
    const RIGHT: &str = "a list such as 10.0.0.0/8,192.0.2.7,2001:db8::/32 (no host bits set)";
    value
        .split(',')
        .map(|text| orch_units::parse_range(text.trim()).ok_or(RIGHT))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::ServiceOptions;
    use crate::objects::options::Parsed;

    fn parse(labels: &[(&str, &str)]) -> Result<EndpointOptions, OptionError> {
        let labels = labels
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        labels
            .collect::<Parsed<ServiceOptions>>()
            .check()
            .map(|all| all.endpoint.clone())
    }

    #[test]
    fn endpoint_options_are_read_from_the_labels() {
        let options = parse(&[
            ("com.example.tier", "front"),
            ("orch.endpoint.affinity", "client-ip:600"),
            ("orch.endpoint.dsr", "true"),
            ("orch.endpoint.drain", "1m30s"),
            ("orch.endpoint.publish.80/tcp.address", "192.0.2.1"),
            (
                "orch.endpoint.publish.80/tcp.allow",
                "10.0.0.0/8, 2001:db8::/32",
            ),
            ("orch.endpoint.publish.53/udp.deny", "192.0.2.7"),
        ])
        .unwrap();
        assert_eq!(options.affinity, Some(600));
        assert!(options.direct_return);
        assert_eq!(options.drain, Duration::from_secs(90));
        let web = &options.ports[&(80, Protocol::Tcp)];
        assert_eq!(web.bindings.to_string(), "192.0.2.1");
        let allowed = ["10.0.0.0/8", "2001:db8::/32"].map(|range| range.parse().unwrap());
        assert_eq!(web.sources.allow, BTreeSet::from(allowed));
        let names = &options.ports[&(53, Protocol::Udp)];
        let denied = BTreeSet::from(["192.0.2.7/32".parse().unwrap()]);
        assert_eq!(names.sources.deny, denied);
        assert!(names.bindings.is_default());
    }

    #[test]
    fn missing_endpoint_labels_give_default_options_and_affinity_lasts_three_hours_by_default() {
        assert_eq!(parse(&[]).unwrap(), EndpointOptions::default());
        let affinity = parse(&[("orch.endpoint.affinity", "client-ip")]).unwrap();
        assert_eq!(affinity.affinity, Some(10_800));
    }

    #[test]
    fn unknown_orch_labels_are_refused_by_name() {
        for label in [
            "orch.endpoint.afinity",
            "orch.endpoint.",
            "orch.affinity",
            "orch.endpoint.publish.80/tcp.adress",
            "orch.endpoint.publish.80.allow",
            "orch.endpoint.publish.080/tcp.allow",
            "orch.endpoint.publish.0/tcp.allow",
            "orch.endpoint.publish.80/icmp.allow",
        ] {
            let error = parse(&[(label, "true")]).unwrap_err();
            let unknown = format!("label {label} is not known");
            assert!(error.to_string().starts_with(&unknown), "{error}");
            assert!(error.to_string().contains("publish.PORT/PROTOCOL.allow"));
        }
    }

    #[test]
    fn unreadable_port_option_closes_only_its_own_port() {
        let port = |number, option| port_label(number, Protocol::Tcp, option);
        let labels = [
            ("orch.endpoint.drain", "30s"),
            ("orch.endpoint.newer", "x"),
            (&port(80, "allow"), "10.0.0.0/8"),
            (&port(81, "allow"), "10.0.0.0/8"),
            (&port(81, "countries"), "fr"),
            (&port(82, "deny"), "eu-west"),
        ];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let options = EndpointOptions::parse(&labels.into(), &mut Errors::default());
        assert_eq!(options.drain, Duration::from_secs(30));
        let sources = |number| &options.ports[&(number, Protocol::Tcp)].sources;
        let lan: BTreeSet<IpNet> = ["10.0.0.0/8".parse().unwrap()].into();
        assert_eq!((&sources(80).allow, sources(80).deny.len()), (&lan, 0));
        let all_sources = ["0.0.0.0/0", "::/0"].map(|range| range.parse().unwrap());
        for number in [81, 82] {
            assert!(sources(number).allow.is_empty(), "{number}");
            assert_eq!(sources(number).deny, all_sources.into(), "{number}");
        }
    }

    #[test]
    fn invalid_values_of_a_services_endpoint_labels_are_refused_with_a_valid_example() {
        let port = "orch.endpoint.publish.80/tcp";
        for (label, value, right) in [
            ("orch.endpoint.affinity", "cookie", "client-ip"),
            ("orch.endpoint.affinity", "client-ip:0", "1 to 86400"),
            ("orch.endpoint.affinity", "client-ip:86401", "1 to 86400"),
            ("orch.endpoint.affinity", "client-ipx", "1 to 86400"),
            ("orch.endpoint.balance", "random", "least-connections"),
            ("orch.endpoint.prefer", "zone", "node.labels.zone"),
            ("orch.endpoint.prefer", "node.labels.", "node.labels.zone"),
            ("orch.update.canary", "10", "1% to 100%"),
            ("orch.update.canary", "0%", "1% to 100%"),
            ("orch.update.canary", "101%", "1% to 100%"),
            ("orch.update.canary", "2.5%", "1% to 100%"),
            ("orch.endpoint.dsr", "yes", "\"true\" or \"false\""),
            ("orch.endpoint.drain", "30", "such as 500ms"),
            ("orch.endpoint.drain", "", "such as 500ms"),
            ("orch.endpoint.drain", "25h", "24h at most"),
            ("orch.endpoint.drain", "99999999999999999999h", "24h"),
            (
                &format!("{port}.address"),
                "0.0.0.0",
                "a valid host address",
            ),
            (
                &format!("{port}.address"),
                "127.0.0.2",
                "a valid host address",
            ),
            (&format!("{port}.address"), "n1", "a valid host address"),
            (&format!("{port}.allow"), "10.0.0.1/8", "no host bits set"),
            (&format!("{port}.allow"), "", "a list such as"),
            (&format!("{port}.deny"), "10.0.0.0/33", "a list such as"),
        ] {
            let error = parse(&[(label, value)]).unwrap_err().to_string();
            for part in [label, &format!("\"{value}\""), right] {
                assert!(error.contains(part), "{error} lacks {part}");
            }
        }
    }

    #[test]
    fn range_cannot_be_both_allowed_and_denied() {
        let error = parse(&[
            ("orch.endpoint.publish.80/tcp.allow", "10.0.0.0/8"),
            ("orch.endpoint.publish.80/tcp.deny", "10.0.0.0/8"),
        ]);
        assert!(matches!(error, Err(OptionError::Contradiction { .. })));
    }
}
