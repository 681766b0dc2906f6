//! What the guide says about policy, as naively as possible. This works on the text of labels, and
//! uses no code of the product.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// The labels of each service, and under `network` those of the network.
pub type Labels = BTreeMap<&'static str, BTreeMap<&'static str, String>>;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum End {
    Service(&'static str),
    Container,
    /// An address, and the name that all clients have resolved to it.
    Outside(IpAddr, Option<&'static str>),
}

#[derive(Debug, Clone, Copy)]
pub struct Connection {
    pub client: End,
    pub server: End,
    pub protocol: &'static str,
    pub port: u16,
}

pub fn allows(labels: &Labels, connection: Connection) -> bool {
    let Connection { client, server, .. } = connection;
    let passes = |owner: End, label: &str, peers: &[End]| {
        let End::Service(owner) = owner else {
            return true;
        };
        let get = |key| labels.get(owner).and_then(|labels| labels.get(key));
        let allows = |rule: &str| {
            peers
                .iter()
                .any(|peer| rule_allows(rule, *peer, connection))
        };
        get("mode").is_some_and(|mode| mode == "audit")
            || get(label).is_none_or(|rules| rules.split(", ").any(allows))
    };
    let is_outside = matches!(server, End::Outside(..));
    (client == server && client != End::Container)
        || (passes(client, "to", &[server])
            && passes(server, "from", &[client])
            && (is_outside || passes(End::Service("network"), "only", &[client, server])))
}

fn rule_allows(rule: &str, peer: End, connection: Connection) -> bool {
    let (name, ports) = rule.split_once(' ').unwrap_or((rule, ""));
    let has_port = |text: &str| {
        let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        match text {
            "icmp" => connection.protocol == "icmp",
            _ if protocol != connection.protocol => false,
            _ => (first.parse().unwrap()..=last.parse().unwrap()).contains(&connection.port),
        }
    };
    names(name, peer) && (ports.is_empty() || ports.split(' ').any(has_port))
}

fn names(name: &str, peer: End) -> bool {
    match peer {
        End::Container => name == "any" || name == "containers",
        End::Service(service) => {
            let stack = service
                .split_once('_')
                .map(|(stack, _)| format!("stack:{stack}"));
            name == "any" || name == service || stack.is_some_and(|stack| name == stack)
        }
        End::Outside(address, resolved) => {
            let range = name.parse::<ipnet::IpNet>();
            range.is_ok_and(|range| range.contains(&address))
                || resolved.is_some_and(|resolved| match name.strip_prefix("dns:*") {
                    Some(suffix) => resolved.ends_with(suffix),
                    None => name == format!("dns:{resolved}"),
                })
        }
    }
}
