//! Compiles policies, identities and bans to entries of the maps. Pure.

use std::time::Duration;

use ipnet::IpNet;
use orch_core::networking::network::policy::{
    self as core, Owner, Peer, Policy, Ports, Rule, Traffic,
};
use orch_core::networking::network::{DesiredNetwork, Protocol, Until};
use orch_ebpf_common::headers::{self, SCTP, TCP, UDP};
use orch_ebpf_common::policy::{AUDIT, Ban, FROM, Id, Identity, OutsideKey, Range, RuleKey, TO};
use orch_ebpf_common::{Address, Be16, EndpointKey};
use sha2::{Digest as _, Sha256};

use crate::maps::keys::{common_vni, protocol_number};
use crate::maps::tables::Tables;

const ICMP: [u8; 2] = [headers::icmp(true), headers::icmp(false)];

/// The id of a peer. The hash is cryptographic, because deployers choose names.
pub(crate) fn id_of(peer: &Peer) -> Id {
    match peer {
        Peer::Any => Id::ANY,
        Peer::Containers => Id::CONTAINERS,
        Peer::Service(_) | Peer::Stack(_) | Peer::Range(_) | Peer::Domain(_) => {
            let hash: [u8; 32] = Sha256::digest(peer.to_string()).into();
            // The top bit sets it apart from the constants and from networks.
            Id::new(u64::from_le_bytes(std::array::from_fn(|at| hash[at])) | 1 << 63)
        }
    }
}

/// What the packets with this IP protocol and destination port carry.
pub(crate) fn traffic(protocol: u8, port: u16) -> Traffic {
    match protocol {
        TCP => Traffic::Port(Protocol::Tcp, port),
        UDP => Traffic::Port(Protocol::Udp, port),
        SCTP => Traffic::Port(Protocol::Sctp, port),
        _ if ICMP.contains(&protocol) => Traffic::Icmp,
        _ => Traffic::Other,
    }
}

/// Adds the entries for the policies, identities and bans of `desired`. Each entry follows from one
/// of them alone.
pub(crate) fn add_entries(tables: &mut Tables, desired: &DesiredNetwork) {
    for ((vni, address), identity) in &desired.identities {
        let (vni, address) = (common_vni(*vni), (*address).into());
        let key = EndpointKey { vni, address };
        tables.identities.insert(key, common_identity(identity));
    }
    for (owner, policy) in &desired.policies {
        let owner = match owner {
            Owner::Service(name) => id_of(&Peer::Service(name.clone())),
            Owner::Network(vni) => Id::of_network(common_vni(*vni)),
        };
        add_policy(tables, owner, policy);
    }
    for address in desired.node_addresses.keys() {
        tables.node_addresses.insert((*address).into(), 1);
    }
    for (range, until) in &desired.bans {
        let until = match until {
            Until::Time(end) => Duration::from_nanos(end.as_nanos()).as_secs(),
            Until::Removed => u64::MAX,
        };
        let (bits, address) = prefix(*range);
        let reserved = 0;
        tables.bans.insert(
            (bits, address),
            Ban {
                until,
                bits,
                reserved,
            },
        );
    }
}

fn common_identity(identity: &core::Identity) -> Identity {
    let stack = identity.stack().map(str::to_owned);
    Identity {
        service: id_of(&identity.peer()),
        stack: stack.map_or(Id::NONE, |name| id_of(&Peer::Stack(name))),
    }
}

fn prefix(range: IpNet) -> (u32, Address) {
    let bits = Address::prefix_len(range.addr().is_ipv4(), range.prefix_len());
    (bits, range.network().into())
}

fn add_policy(tables: &mut Tables, owner: Id, policy: &Policy) {
    let mut flags = if policy.is_audit { AUDIT } else { 0 };
    for (direction, rules) in [(FROM, &policy.from), (TO, &policy.to)] {
        let Some(rules) = rules else { continue };
        flags |= direction;
        for rule in rules {
            add_rule(tables, owner, direction, rule);
        }
    }
    tables.policies.insert(owner, flags.into());
}

fn add_rule(tables: &mut Tables, owner: Id, direction: u8, rule: &Rule) {
    let peer = id_of(&rule.peer);
    if let Peer::Range(range) = rule.peer {
        let (bits, address) = prefix(range);
        let (bits, is_v4) = (OutsideKey::HEAD + bits, range.addr().is_ipv4().into());
        let key = OutsideKey {
            owner,
            is_v4,
            address,
        };
        tables.ranges.insert((bits, key), Range { id: peer, bits });
    }
    let mut allow = |bits, protocol, port| {
        let port = Be16::new(port);
        let key = RuleKey {
            owner,
            peer,
            direction,
            protocol,
            port,
        };
        tables.rules.insert((bits, key), 1);
    };
    if rule.ports.is_empty() {
        allow(RuleKey::ANY_PROTOCOL, 0, 0);
    }
    for ports in &rule.ports {
        match *ports {
            Ports::Icmp => ICMP
                .into_iter()
                .for_each(|it| allow(RuleKey::ANY_PORT, it, 0)),
            Ports::Range(protocol, first, last) => {
                for (port, free_bits) in blocks(first, last) {
                    allow(RuleKey::FULL - free_bits, protocol_number(protocol), port);
                }
            }
        }
    }
}

/// Splits a port range into prefixes: the first port of each, and the number of bits that vary.
fn blocks(first: u16, last: u16) -> impl Iterator<Item = (u16, u32)> {
    let mut next = Some(first);
    std::iter::from_fn(move || {
        let port = next.filter(|port| *port <= last)?;
        let free_bits = port
            .trailing_zeros()
            .min((u32::from(last - port) + 1).ilog2());
        next = u16::try_from(u32::from(port) + (1 << free_bits)).ok();
        Some((port, free_bits))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn prefixes_cover_exactly_their_port_range(a in 1..=u16::MAX, b in 1..=u16::MAX) {
            for (first, last) in [(a.min(b), a.max(b)), (a, a), (a, u16::MAX)] {
                let mut next = u32::from(first);
                for (port, free_bits) in blocks(first, last) {
                    assert_eq!((u32::from(port), next % (1 << free_bits)), (next, 0));
                    next += 1 << free_bits;
                }
                assert_eq!(next, u32::from(last) + 1);
            }
        }
    }
}
