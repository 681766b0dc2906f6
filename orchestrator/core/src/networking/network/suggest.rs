//! Derives the labels of network policy from observed connections.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::policy::{Peer, Ports, Rule, Traffic};
use crate::objects::Service;
use crate::objects::token::stack_of;
use crate::store::State;

/// With more ports of one protocol and peer, they are probably chosen at random, as in FTP or RTP.
const MAX_PORTS: usize = 16;

/// Connections of one kind that a node has seen.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Observation {
    /// Who opened them.
    pub client: Peer,
    /// To whom.
    pub server: Peer,
    /// What they carried.
    pub traffic: Traffic,
    /// Whether policy denied them.
    pub is_denied: bool,
    /// Their number.
    pub count: u64,
    /// The seconds since the first one.
    pub seconds: u64,
}

/// DNS queries that were answered.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Query {
    /// Who sent them.
    pub client: Peer,
    /// A [`Peer::Domain`] that covers the name.
    pub name: Peer,
}

/// What a node has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observations {
    /// The connections.
    pub connections: Vec<Observation>,
    /// The outside names that services in audit mode have resolved.
    #[serde(default)]
    pub queries: Vec<Query>,
    /// Whether it may have lost some for lack of room.
    pub is_full: bool,
}

/// The values of `orch.policy.from` and `orch.policy.to` that allow a service what was seen, and
/// nothing else.
pub fn suggest(state: &State, service: &Service, seen: &Observations) -> [String; 2] {
    let own = Peer::Service(service.spec.name.clone());
    let [mut from, mut to] = [(); 2].map(|()| BTreeMap::<&Peer, BTreeSet<Traffic>>::new());
    for it in seen.connections.iter().filter(|it| !it.is_denied) {
        match (it.client == own, it.server == own) {
            (true, false) => to.entry(&it.server).or_default().insert(it.traffic),
            (false, true) => from.entry(&it.client).or_default().insert(it.traffic),
            (true, true) | (false, false) => continue,
        };
    }
    // A name resolves only if a rule lists it, and `icmp` is the least that a rule can allow.
    for query in seen.queries.iter().filter(|query| query.client == own) {
        to.entry(&query.name)
            .or_insert_with(|| [Traffic::Icmp].into());
    }
    [from, to].map(|peers| {
        let rules = peers.into_iter().map(|(peer, traffic)| Rule {
            peer: shortened(state, stack_of(&service.spec.labels), peer),
            ports: ports(&traffic),
        });
        match Vec::from_iter(rules.map(|rule| rule.to_string())) {
            rules if rules.is_empty() => "none".to_owned(),
            rules => rules.join(", "),
        }
    })
}

/// A service of the same stack gets the name that it has in the stack file.
fn shortened(state: &State, stack: Option<&str>, peer: &Peer) -> Peer {
    if let Peer::Service(name) = peer
        && let Some(short) = stack.and_then(|it| name.strip_prefix(it)?.strip_prefix('_'))
        && super::policy::resolve(state, stack, short) == *name
    {
        return Peer::Service(short.to_owned());
    }
    peer.clone()
}

fn ports(traffic: &BTreeSet<Traffic>) -> Vec<Ports> {
    let mut by_protocol = BTreeMap::<_, Vec<u16>>::new();
    for it in traffic {
        match *it {
            // A fragment whose first part came late has no port.
            Traffic::Port(_, 0) | Traffic::Icmp => {}
            Traffic::Port(protocol, port) => by_protocol.entry(protocol).or_default().push(port),
            Traffic::Other => return Vec::new(),
        }
    }
    let ranges = by_protocol
        .into_iter()
        .flat_map(|(protocol, ports)| match ports[..] {
            [first, .., last] if ports.len() > MAX_PORTS => {
                vec![Ports::Range(protocol, first, last)]
            }
            _ => Vec::from_iter(
                ports
                    .into_iter()
                    .map(|port| Ports::Range(protocol, port, port)),
            ),
        });
    ranges
        .chain(traffic.contains(&Traffic::Icmp).then_some(Ports::Icmp))
        .collect()
}
