//! Options of a service's endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use orch_common::bindings::{Addresses, Bindings};
pub use orch_common::labels::endpoint::{DRAIN, OPTION_PREFIX, RETIRED};
use orch_common::labels::port::{
    ADDRESS, ALLOW, DEFAULT_ALLOW, PRIVATE, TAKE_OVER, TRANSLATE_IPV6,
};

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

/// The ranges of RFC 1918, the shared one that VPNs use (RFC 6598), and unique local addresses.
const PRIVATE_RANGES: &str = "10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,fc00::/7";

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
    /// Whether the tasks' TCP connections, and those to them, may have short timers.
    pub short_timers: bool,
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
    /// Whether the user has written the allowlist in `sources`.
    pub has_own_allowlist: bool,
    /// Whether outside IPv6 clients are kept from tasks that have only IPv4.
    pub is_untranslated: bool,
    /// Whether it may be a port of sshd or orchd.
    pub takes_over: bool,
}

impl PortOptions {
    fn set_allowlist(&mut self, value: &str) -> Result<(), &'static str> {
        let (private, ranges): (Vec<&str>, Vec<&str>) =
            value.split(',').partition(|item| item.trim() == PRIVATE);
        let implied = private.iter().map(|_| PRIVATE_RANGES);
        let all = Vec::from_iter(ranges.into_iter().chain(implied));
        self.sources.allow = parse_ranges(&all.join(","))?;
        self.sources.allows_nodes = !private.is_empty();
        Ok(())
    }

    /// Whether it may stay when its port goes: it has only what orchctl adds by itself. Docker's
    /// clients remove no label with a port.
    fn is_dispensable(&self) -> bool {
        let sources = &self.sources;
        let is_written = self.has_own_allowlist || !sources.deny.is_empty();
        self.bindings.is_default() && !is_written && sources.rate.is_none()
    }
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
            short_timers: true,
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
            if port.has_own_allowlist
                && let Some(range) = allow.intersection(deny).next()
            {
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
            let label = port_label(port.target, port.protocol, ADDRESS);
            return Err(OptionError::NoAddress { label });
        }
        let published: BTreeSet<_> = spec.ports.iter().map(|p| (p.target, p.protocol)).collect();
        let mut left = self.ports.iter();
        match left.find(|(key, port)| !published.contains(*key) && !port.is_dispensable()) {
            None => Ok(()),
            Some(((target, protocol), _)) => Err(OptionError::NotPublished {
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
        let boolean = || {
            value
                .parse::<bool>()
                .map_err(|_| refuse("\"true\" or \"false\""))
        };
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
            "short-timers" => self.short_timers = boolean()?,
            "drain" => self.drain = parse_option_time(value).map_err(refuse)?,
            "retired" => self.retired = Some(parse_option_time(value).map_err(refuse)?),
            key => {
                let (port, option) = parse_port_key(key).ok_or_else(unknown)?;
                let of_port = self.ports.entry(port).or_default();
                match option {
                    ADDRESS => of_port.bindings = parse_bindings(value).map_err(refuse)?,
                    ALLOW => {
                        of_port.set_allowlist(value).map_err(refuse)?;
                        of_port.has_own_allowlist = true;
                    }
                    DEFAULT_ALLOW if of_port.has_own_allowlist => {}
                    DEFAULT_ALLOW => of_port.set_allowlist(value).map_err(refuse)?,
                    TRANSLATE_IPV6 => of_port.is_untranslated = !boolean()?,
                    TAKE_OVER => of_port.takes_over = boolean()?,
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
    const RIGHT: &str = "a valid host address (0.0.0.0 stands for all), or up to 16 of \
                         ADDRESS[:PUBLISHED] with commas between them";
    let bindings = Bindings::parse(value).ok_or(RIGHT)?;
    let is_invalid = |address: IpAddr| {
        // The data plane knows one loopback address of each family.
        let is_other_loopback =
            address.is_ipv4() && address.is_loopback() && address != Ipv4Addr::LOCALHOST;
        address.is_multicast() || is_other_loopback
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
mod tests;
