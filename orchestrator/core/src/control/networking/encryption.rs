//! Encrypted networks: the users' switch, the nodes' keys, and which hosts cannot take part.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{NetworkId, NodeId};
use crate::control::ControlError;
use crate::objects::encryption::{EncryptedOption, EncryptionReport, NodeEncryption, Stage};
use crate::objects::node::NodeState;
use crate::objects::{Network, Node};
use crate::store::{State, Tx};

/// Time for all hosts to set up and test their tunnels. They report a closed port after 6 s.
pub const TUNNEL_TEST_TIMEOUT: Duration = Duration::from_secs(12);

/// A step in switching the encryption of a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Switch {
    /// The hosts set up and test their tunnels.
    Prepare,
    /// The preparation ends. A network that was encrypted meanwhile stays so.
    Cancel,
    /// The network becomes encrypted.
    On,
    /// The network becomes plain.
    Off,
}

/// Takes a step in switching the encryption of a network.
///
/// A network in use becomes encrypted only while every host is ready and reaches all others in the
/// encrypted tunnel. Otherwise, its connections would hang, or a host would go on in plain text.
pub fn switch_encryption(
    tx: &mut Tx<'_>,
    id: &NetworkId,
    step: Switch,
) -> Result<(), ControlError> {
    let before = tx.network(id).cloned();
    let before = before.ok_or_else(|| ControlError::not_found("network", id))?;
    let mut network = Network::clone(&before);
    match (step, before.spec.is_encrypted()) {
        (Switch::On, false) => {
            let obstacles = [
                absent_hosts(tx),
                untested_hosts(tx),
                encryption_warnings(tx),
            ];
            let obstacles = obstacles.concat().join("; ");
            if !obstacles.is_empty() {
                let words = format!(
                    "network {} stays unencrypted: {obstacles}",
                    before.spec.name
                );
                return Err(ControlError::FailedPrecondition(words));
            }
            network.spec.encrypted = Some(EncryptedOption("true".to_owned()));
            crate::cluster::cluster_backup::save_soon(tx);
        }
        (Switch::Off, true) => network.spec.encrypted = None,
        (Switch::Prepare | Switch::Cancel, _) | (Switch::On, true) | (Switch::Off, false) => {}
    }
    network.is_prepared = step == Switch::Prepare && !network.spec.is_encrypted();
    if network != *before {
        tx.put(network);
    }
    Ok(())
}

/// Stores a node's report about its encrypted tunnel; `None` if it has none.
///
/// Only one node at a time changes its key, because the detours of two hosts cannot reach each
/// other. The detour of another node is not stored, and that node reports it again later.
pub fn report_encryption(
    tx: &mut Tx<'_>,
    id: &NodeId,
    report: Option<EncryptionReport>,
) -> Result<(), ControlError> {
    let mut node = crate::control::membership::node::get(tx, id)?;
    let known = node.encryption.take();
    if let Some(mut report) = report {
        let others = tx.nodes().filter(|other| other.id != *id);
        let others = others.filter_map(|other| Some((other, other.encryption.as_ref()?)));
        let mut numbers = BTreeSet::new();
        for (other, its) in others {
            // WireGuard would take the two hosts for one.
            let is_shared = |key| its.report.keys.all().any(|its| its == key);
            if report.keys.all().any(is_shared) {
                let words = format!("node {} has the same key already", other.name());
                return Err(ControlError::FailedPrecondition(words));
            }
            let can_finish = other.status.state != NodeState::Down && its.report.fault.is_none();
            if its.report.keys.detour.is_some() && can_finish {
                let detour = &mut report.keys.detour;
                detour.take_if(|detour| detour.stage == Stage::OfferingDetour);
            }
            numbers.insert(its.number);
        }
        let free = || (1..=u16::MAX).find(|number| !numbers.contains(number));
        let number = known.as_ref().map(|known| known.number).or_else(free);
        node.encryption = number.map(|number| NodeEncryption { number, report });
    }
    if node.encryption != known {
        tx.put(node);
    }
    Ok(())
}

fn ready(state: &State) -> impl Iterator<Item = &Node> {
    let nodes = state.nodes().map(AsRef::as_ref);
    nodes.filter(|node: &&Node| node.status.state == NodeState::Ready)
}

/// A sentence for each host that is not ready, and so does not follow a switch.
pub fn absent_hosts(state: &State) -> Vec<String> {
    let absent = state.nodes().filter(|n| n.status.state != NodeState::Ready);
    let words = absent.map(|node| {
        let name = node.name();
        format!("host {name} is not ready, so it cannot switch: bring it back or remove it")
    });
    words.collect()
}

/// A sentence for each ready host that has not tested its encrypted tunnel yet.
pub fn untested_hosts(state: &State) -> Vec<String> {
    let is_untested = |node: &&Node| {
        let report = node.encryption.as_ref().map(|known| &known.report);
        report.is_none_or(|report| report.fault.is_none() && report.unreached.is_none())
    };
    let untested = ready(state).filter(is_untested);
    let words = untested.map(|n| format!("host {} has not tested its encrypted tunnel", n.name()));
    words.collect()
}

/// A sentence for each of the [`encryption_faults`].
pub fn encryption_warnings(state: &State) -> Vec<String> {
    let faults = encryption_faults(state).into_iter();
    faults.map(|(_, sentence)| sentence).collect()
}

/// Each ready host that cannot encrypt, whose port is closed, or whose encrypted tunnel does not
/// reach another host; with a sentence about that.
pub fn encryption_faults(state: &State) -> Vec<(&Node, String)> {
    let mut faults = Vec::new();
    let mut working: BTreeMap<IpAddr, (&Node, &EncryptionReport)> = BTreeMap::new();
    for node in ready(state) {
        let (Some(address), Some(known)) = (node.underlay(), &node.encryption) else {
            continue;
        };
        let name = node.name();
        match &known.report.fault {
            Some(fault) => faults.push((node, format!("host {name} cannot encrypt: {fault}"))),
            None => drop(working.insert(address, (node, &known.report))),
        }
    }
    let closed = closed_ports(&working);
    for (node, report) in closed.iter().filter_map(|host| working.remove(host)) {
        let (name, port) = (node.name(), report.keys.port);
        let sentence = format!(
            "UDP port {port} of host {name} is closed, and encrypted networks need it: \"orchctl \
             doctor\" on another host shows the firewall rule"
        );
        faults.push((node, sentence));
    }
    for (node, report) in working.values() {
        let failed = report.unreached.iter().flatten().chain(&report.closed);
        let failed = failed.filter_map(|host| Some(working.get(host)?.0.name()));
        let names = Vec::from_iter(BTreeSet::from_iter(failed)).join(", ");
        if !names.is_empty() {
            let sentence = format!(
                "the encrypted tunnel of host {} does not reach {names}: run \"orchctl doctor\" \
                 there",
                node.name()
            );
            faults.push((*node, sentence));
        }
    }
    faults
}

/// The hosts whose port most of the other hosts have found closed. Reports of fewer hosts show a
/// fault of these hosts, or of the way from them.
fn closed_ports(hosts: &BTreeMap<IpAddr, (&Node, &EncryptionReport)>) -> BTreeSet<IpAddr> {
    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for closed in hosts.values().flat_map(|(_, report)| &report.closed) {
        *counts.entry(*closed).or_default() += 1;
    }
    let by_most = counts
        .into_iter()
        .filter(|(_, count)| 2 * count >= hosts.len());
    by_most.map(|(host, _)| host).collect()
}
