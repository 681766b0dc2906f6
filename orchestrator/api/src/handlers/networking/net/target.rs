//! The destination of a trace, as users type it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use orch_core::networking::network::Protocol;
use orch_dataplane::trace::Transport;

use crate::error::ApiError;

const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// Where a packet goes, as typed: `DST[:PORT][/PROTO]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    /// An address or a name.
    pub name: String,
    /// Protocol and port, or a ping.
    pub transport: Transport,
}

impl Target {
    pub fn parse(text: &str) -> Result<Self, ApiError> {
        let bad = |why: &str| {
            Err(ApiError::bad_request(format!(
                "invalid destination \"{text}\": {why}; expected ADDRESS or NAME, then :PORT and \
                 /tcp, /udp or /sctp unless it is a ping"
            )))
        };
        let (rest, protocol) = match text.rsplit_once('/') {
            Some((rest, word)) => (rest, Some(word)),
            None => (text, None),
        };
        let (name, port) = split_port(rest);
        if name.is_empty() {
            return bad("the name or address is missing");
        }
        let transport = match (protocol, port) {
            (None | Some("icmp"), None) => Transport::Ping,
            (_, None) => return bad("a port is missing"),
            (word, Some(port)) => {
                let protocol = match word {
                    None | Some("tcp") => Protocol::Tcp,
                    Some("udp") => Protocol::Udp,
                    Some("sctp") => Protocol::Sctp,
                    Some(_) => return bad("unknown protocol"),
                };
                match port.parse() {
                    Ok(port) if port > 0 => Transport::Port(protocol, port),
                    _ => return bad("the port is not between 1 and 65535"),
                }
            }
        };
        Ok(Self {
            name: name.to_owned(),
            transport,
        })
    }

    /// The name in lowercase, without a final dot.
    pub fn dns_name(&self) -> String {
        self.name.trim_end_matches('.').to_ascii_lowercase()
    }
}

/// The addresses of an outside name according to this node's resolvers, IPv4 first.
pub(super) async fn resolve_outside(name: &str) -> Result<BTreeSet<IpAddr>, String> {
    let query = tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host((name, 0)));
    match query.await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(found) => Ok(found.map(|socket| socket.ip().to_canonical()).collect()),
        Err(error) => Err(format!("{name} does not resolve on this node: {error}")),
    }
}

/// Splits the port from a name, an IPv4 address or an IPv6 address in brackets.
fn split_port(text: &str) -> (&str, Option<&str>) {
    if text.parse::<IpAddr>().is_ok() {
        return (text, None);
    }
    if let Some(inside) = text.strip_prefix('[') {
        return match inside.split_once(']') {
            Some((address, rest)) => (address, rest.strip_prefix(':')),
            None => (text, None),
        };
    }
    match text.rsplit_once(':') {
        Some((name, port)) => (name, Some(port)),
        None => (text, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(text: &str) -> Option<(String, Transport)> {
        let target = Target::parse(text).ok()?;
        Some((target.name, target.transport))
    }

    #[test]
    fn trace_destinations_are_parsed_in_all_forms() {
        let tcp = |port| Transport::Port(Protocol::Tcp, port);
        for (text, name, transport) in [
            ("web", "web", Transport::Ping),
            ("web:80", "web", tcp(80)),
            ("web:80/tcp", "web", tcp(80)),
            (
                "10.0.0.2:53/udp",
                "10.0.0.2",
                Transport::Port(Protocol::Udp, 53),
            ),
            ("fd00::2", "fd00::2", Transport::Ping),
            ("[fd00::2]:80", "fd00::2", tcp(80)),
            ("[fd00::2]/icmp", "fd00::2", Transport::Ping),
            (
                "tasks.web:9/sctp",
                "tasks.web",
                Transport::Port(Protocol::Sctp, 9),
            ),
        ] {
            assert_eq!(target(text), Some((name.to_owned(), transport)), "{text}");
        }
    }

    #[test]
    fn invalid_trace_destinations_are_refused() {
        for text in [
            "",
            ":80",
            "web:0",
            "web:65536",
            "web/tcp",
            "web:80/gre",
            "web:http",
        ] {
            assert_eq!(target(text), None, "{text}");
        }
    }
}
