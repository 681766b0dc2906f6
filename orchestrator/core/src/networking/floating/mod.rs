//! Chooses the holders of floating IPs, and says why one has none.
//!
//! There are no leases and no preemption. A holder keeps its address until it is no longer
//! eligible and another node is, so a lost quorum takes nothing down.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::base::ids::NodeId;
use crate::base::planted::{self, Fault};
use crate::objects::floating::{AddressReport, Announce, Claim, Obstacle};
use crate::objects::node::{Availability, NodeState, Role};
use crate::objects::{FloatingIp, Node};
use crate::store::{State, Tx};

/// Maximum of nodes that a message names for one reason.
const NAMED: usize = 3;

/// Gives every floating IP its holders.
pub(crate) fn run(tx: &mut Tx<'_>) {
    for old in Vec::from_iter(tx.floating_ips().cloned()) {
        let mut ip = FloatingIp::clone(&old);
        if claims(tx, &ip).any(|(_, claim)| *claim == Claim::Held) {
            (ip.is_announced, ip.is_verified, ip.previous) = (true, true, None);
        }
        let holders = choose(tx, &ip);
        if holders != ip.holders || claims(tx, &ip).any(|(_, claim)| *claim == Claim::Superseded) {
            hand_over(tx, &mut ip, holders);
        }
        ip.previous = ip.previous.filter(|id| is_alive(tx, id));
        if ip != *old {
            tx.put(ip);
        }
    }
}

fn is_alive(state: &State, id: &NodeId) -> bool {
    state.node(id).is_some_and(|node| node.may_serve())
}

/// Begins the next epoch, with these holders.
pub(crate) fn hand_over(tx: &Tx<'_>, ip: &mut FloatingIp, holders: BTreeSet<NodeId>) {
    let last = ip.holders.first().filter(|_| ip.is_announced);
    let previous = last.or(ip.previous.as_ref()).cloned();
    ip.previous = previous.filter(|id| ip.announce != Announce::Route && !holders.contains(id));
    // The time keeps epochs growing across a restore, and when a number goes to another address.
    let seconds = u32::try_from(tx.now().as_nanos() / 1_000_000_000).unwrap_or_default();
    let reported = tx.nodes().filter_map(|node| node.floating.get(&ip.address));
    let epochs = reported.filter_map(|report| Some(report.claim.as_ref()?.0));
    ip.epoch = seconds.max(epochs.fold(ip.epoch, u32::max).saturating_add(1));
    (ip.holders, ip.is_announced) = (holders, false);
}

fn choose(state: &State, ip: &FloatingIp) -> BTreeSet<NodeId> {
    let stays = |id: &NodeId| match state.node(id) {
        Some(node) if planted::is(Fault::KeepLostHolder) && !node.may_serve() => true,
        node => node.is_some_and(|node| hindrance(node, ip).is_none()),
    };
    let chosen: BTreeSet<NodeId> = match ip.announce {
        Announce::Route => candidates(state, ip).map(|node| node.id.clone()).collect(),
        Announce::Arp | Announce::Hook => match ip.holders.first().filter(|id| stays(id)) {
            Some(holder) => BTreeSet::from([holder.clone()]),
            // The first holder is the best node, not the fastest.
            None if ip.holders.is_empty() && !is_known_everywhere(state, ip) => BTreeSet::new(),
            None => successor(state, ip).into_iter().collect(),
        },
    };
    if !chosen.is_empty() {
        return chosen;
    }
    // An ineligible holder serves more clients than none.
    let known = ip.holders.iter().filter(|id| state.node(id).is_some());
    known.cloned().collect()
}

fn candidates<'a>(state: &'a State, ip: &'a FloatingIp) -> impl Iterator<Item = &'a Node> {
    let nodes = state.nodes().map(AsRef::as_ref);
    nodes.filter(|node| hindrance(node, ip).is_none())
}

/// The best node that is no holder yet. Workers come first, because the loss of a manager may need
/// an election before the address can move.
pub(crate) fn successor(state: &State, ip: &FloatingIp) -> Option<NodeId> {
    let held = |node: &Node| {
        let all = state.floating_ips();
        all.filter(|other| other.holders.contains(&node.id)).count()
    };
    let others = candidates(state, ip).filter(|node| !ip.holders.contains(&node.id));
    let best = others.min_by_key(|node| {
        let is_previous = ip.previous.as_ref() == Some(&node.id);
        (!is_previous, node.serves_as() == Role::Manager, held(node))
    });
    best.map(|node| node.id.clone())
}

/// Why a node is not eligible, as a phrase that follows its name; `None` if it is.
pub(crate) fn hindrance(node: &Node, ip: &FloatingIp) -> Option<String> {
    if let Some(constraint) = ip.constraints.unmet_by(node).next() {
        return Some(format!("does not meet {constraint}"));
    }
    let fixed = match node.spec.availability {
        _ if node.shown_state() != NodeState::Ready => "is down",
        _ if node.isolated => "reaches no other node",
        Availability::Drain => "is drained",
        Availability::Pause if !ip.holders.contains(&node.id) => "is paused",
        Availability::Active | Availability::Pause => match report(node, ip) {
            Some(report) => return report.obstacle.as_ref().map(Obstacle::to_string),
            None => "has not reported yet",
        },
    };
    Some(fixed.to_owned())
}

fn report<'a>(node: &'a Node, ip: &FloatingIp) -> Option<&'a AddressReport> {
    let report = node.floating.get(&ip.address);
    report.filter(|report| report.announce == ip.announce)
}

/// What the holders report for the current epoch.
fn claims<'a>(state: &'a State, ip: &'a FloatingIp) -> impl Iterator<Item = (&'a Node, &'a Claim)> {
    ip.holders.iter().filter_map(|id| {
        let node = state.node(id)?;
        let (epoch, claim) = report(node, ip)?.claim.as_ref()?;
        (*epoch == ip.epoch).then_some((node.as_ref(), claim))
    })
}

/// Whether clients reach the address, as far as the managers know.
pub fn is_available(state: &State, ip: &FloatingIp) -> bool {
    claims(state, ip).any(|(node, claim)| {
        node.may_serve()
            && match claim {
                Claim::Held => true,
                // The cloud keeps the address where the last successful call has put it.
                Claim::Failed(_) => ip.is_announced,
                Claim::InUse(_) | Claim::Superseded => false,
            }
    })
}

/// What is wrong with the address, for users. `None` also while a holder is taking it over.
pub fn problem(state: &State, ip: &FloatingIp) -> Option<String> {
    if candidates(state, ip).next().is_none() {
        return Some(format!("no eligible node: {}", hindrances(state, ip)));
    }
    claims(state, ip).find_map(|(node, claim)| match claim {
        Claim::InUse(owner) => Some(format!("{} finds it in use by {owner}", node.name())),
        Claim::Failed(error) => Some(format!("the hook on {} failed: {error}", node.name())),
        Claim::Held | Claim::Superseded => None,
    })
}

/// The reasons of all nodes, each with the nodes that have it.
fn hindrances(state: &State, ip: &FloatingIp) -> String {
    let mut reasons = BTreeMap::<String, BTreeSet<&str>>::new();
    for node in state.nodes() {
        let reason = hindrance(node, ip).unwrap_or_default();
        reasons.entry(reason).or_default().insert(node.name());
    }
    let phrases = reasons.iter().map(|(reason, nodes)| {
        let named = Vec::from_iter(nodes.iter().copied().take(NAMED)).join(", ");
        match nodes.len() {
            1 => format!("{named} {reason}"),
            2..=NAMED => format!("each of {named} {reason}"),
            count => format!("each of {named} and {} more {reason}", count - NAMED),
        }
    });
    Vec::from_iter(phrases).join("; ")
}

/// Why a new address with ARP cannot work, once the nodes have found that out.
pub fn refusal(state: &State, ip: &FloatingIp) -> Option<String> {
    if ip.is_verified {
        return None;
    }
    let address = ip.address;
    let lacks_subnet = |node: &Node| {
        report(node, ip).is_some_and(|report| report.obstacle == Some(Obstacle::NoSubnet))
    };
    let mut ready = state
        .nodes()
        .filter(|node| node.status.state == NodeState::Ready);
    if ready.all(|node| lacks_subnet(node)) {
        return Some(format!(
            "address {address} is in no node's subnet, so ARP cannot announce it: choose an \
             address of the nodes' network, or use --announce hook or route"
        ));
    }
    claims(state, ip).find_map(|(node, claim)| match claim {
        Claim::InUse(owner) => Some(format!(
            "address {address} is in use by {owner}, as seen from {}: choose another one, or stop \
             the program that has it",
            node.name()
        )),
        Claim::Held | Claim::Failed(_) | Claim::Superseded => None,
    })
}

/// Whether every node that is ready has reported on the address.
pub fn is_known_everywhere(state: &State, ip: &FloatingIp) -> bool {
    let mut ready = state
        .nodes()
        .filter(|node| node.status.state == NodeState::Ready);
    ready.all(|node| report(node, ip).is_some())
}

/// A warning if the loss of one manager would stop failover.
pub fn quorum_warning(state: &State) -> Option<String> {
    let managers = state.nodes().filter(|node| node.manager.is_some()).count();
    (managers < 3).then(|| {
        format!(
            "failover of a floating IP needs a quorum of managers, and the cluster has only \
             {managers}: if a manager holds the address and fails, it does not move"
        )
    })
}
