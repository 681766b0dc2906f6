//! The entries of all data planes that follow from the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use crate::cluster::outage::is_short;
use crate::networking::network::{DesiredNetwork, EncryptingHost, Floating};
use crate::objects::Node;
use crate::objects::node::NodeState;
use crate::store::State;

/// Replaces everything in `out` that is about hosts.
pub(super) fn set(out: &mut DesiredNetwork, state: &State) {
    let (down, others): (Vec<_>, Vec<_>) = state.nodes().partition(|n| is_down(n));
    // A host that joined again is two nodes with one address. The newer one counts, so it comes
    // last.
    let mut keys: Vec<_> = state.nodes().filter(|n| n.encryption.is_some()).collect();
    keys.sort_by_key(|node| node.meta.created_at);
    let keys = keys
        .into_iter()
        .filter_map(|node| Some((node.underlay()?, encrypting(node)?)));
    out.encrypting = keys.collect();
    let addresses = |nodes: Vec<&Arc<Node>>| -> BTreeSet<IpAddr> {
        nodes.into_iter().filter_map(|n| n.underlay()).collect()
    };
    out.awaited_hosts = addresses(down.iter().copied().filter(|node| is_short(node)).collect());
    let (down, others) = (addresses(down), addresses(others));
    out.peers = &down | &others;
    // The address of such a host is down only if both nodes are.
    out.down = &down - &others;
    out.packet_bytes = state.nodes().filter_map(|node| node.packet_bytes()).min();
    out.floating = floating(state, &out.peers);
    // A lease or a keepalived address of a node that is down may have passed to any other host.
    let live = state.nodes().filter(|node| !is_down(node));
    out.node_addresses = live.flat_map(|node| other_addresses(node)).collect();
}

/// Pairs each further address of a node with its underlay address.
fn other_addresses(node: &Node) -> impl Iterator<Item = (IpAddr, IpAddr)> {
    let reported = node.description.iter().flat_map(|host| &host.addresses);
    reported
        .take(Node::MAX_ADDRESSES)
        .filter_map(|address| Some((*address, node.underlay()?)))
        .filter(|(address, underlay)| address != underlay)
}

/// Whether two states of a node have the same further addresses.
pub(super) fn has_same_addresses(a: &Node, b: &Node) -> bool {
    other_addresses(a).eq(other_addresses(b))
}

/// Leaves out an address that a node has got since, because the others could not reach that node.
fn floating(state: &State, peers: &BTreeSet<IpAddr>) -> BTreeMap<IpAddr, Floating> {
    let underlay = |id| state.node(id)?.underlay();
    let ips = state
        .floating_ips()
        .filter(|ip| !peers.contains(&ip.address));
    let entries = ips.map(|ip| {
        let floating = Floating {
            number: ip.number,
            announce: ip.announce,
            holders: ip.holders.iter().filter_map(underlay).collect(),
            previous: ip.previous.as_ref().and_then(underlay),
            epoch: ip.epoch,
            is_announced: ip.is_announced,
            is_verified: ip.is_verified,
        };
        (ip.address, floating)
    });
    entries.collect()
}

/// Replaces the zones in `out`. Workers learn only the labels that a service names.
pub(super) fn set_zones(out: &mut DesiredNetwork, state: &State) {
    let zones = state.locality_labels().map(|label| {
        // Of two nodes with one address, the newer one counts.
        let mut nodes: Vec<_> = state.nodes().collect();
        nodes.sort_by_key(|node| node.meta.created_at);
        let mut values = BTreeMap::new();
        for (address, node) in nodes
            .iter()
            .filter_map(|node| Some((node.underlay()?, node)))
        {
            match node.spec.labels.get(label) {
                Some(value) => values.insert(address, value.clone()),
                None => values.remove(&address),
            };
        }
        (label.clone(), values)
    });
    out.zones = zones.collect();
}

/// Whether the zones may differ between two states.
pub(super) fn has_other_zones(before: &State, state: &State) -> bool {
    let is_alike = |a: &Node, b: &Node| {
        let is_same = |label| a.spec.labels.get(label) == b.spec.labels.get(label);
        a.underlay() == b.underlay() && state.locality_labels().all(is_same)
    };
    !before.locality_labels().eq(state.locality_labels())
        || state
            .changed_nodes(before)
            .any(|change| !change.is_alike(is_alike))
}

pub(super) fn is_down(node: &Node) -> bool {
    node.status.state == NodeState::Down
}

fn encrypting(node: &Node) -> Option<EncryptingHost> {
    node.encryption.as_ref().map(|known| EncryptingHost {
        number: known.number,
        keys: known.report.keys,
        has_fault: known.report.fault.is_some(),
    })
}

/// Whether the common part is the same with either of two states of a node, apart from its keys.
pub(super) fn is_alike_for_tasks(a: &Node, b: &Node) -> bool {
    a.underlay() == b.underlay()
        && a.may_serve() == b.may_serve()
        && is_down(a) == is_down(b)
        && is_short(a) == is_short(b)
        && a.packet_bytes() == b.packet_bytes()
}

/// Whether two states of a node have the same keys.
pub(super) fn has_same_keys(a: &Node, b: &Node) -> bool {
    encrypting(a) == encrypting(b)
}
