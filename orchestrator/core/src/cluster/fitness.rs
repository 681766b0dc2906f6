//! Decides from a node's own checks whether it is unfit to run tasks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::NodeId;
use crate::base::refusal::ControlError;
use crate::cluster::outage::GRACE_PERIOD;
use crate::objects::Node;
use crate::objects::node::{NodeDescription, NodeState, StorageFault, Unfit};
use crate::store::Tx;

/// Time after which an isolated node is unfit. If the fault is the whole cluster's, the other nodes
/// have reported it too by then.
const ISOLATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The results of a node's checks. It has durations only, because clocks differ.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FitnessReport {
    /// A fault of the host itself.
    pub fault: Option<HostFault>,
    /// For how long no other node has answered through the tunnel.
    pub isolated_for: Option<Duration>,
    /// Set if `fault` is one of the engine or of a disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageFault>,
}

/// A fault of a node's engine, disk or address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostFault {
    /// See [`Unfit::cause`].
    pub cause: String,
    /// For how long it has lasted.
    pub age: Duration,
}

/// Sets or clears [`Node::unfit`]. Nodes repeat their report while it names a fault.
pub fn report_fitness(
    tx: &mut Tx<'_>,
    id: &NodeId,
    report: FitnessReport,
) -> Result<(), ControlError> {
    let node = tx.node(id).map(|node| Node::clone(node));
    let node = node.ok_or_else(|| ControlError::not_found("node", id))?;
    let isolated = report.isolated_for.is_some();
    let fault = report
        .fault
        .or_else(|| isolation(tx, &node, report.isolated_for?));
    // A restarted orchd counts from zero again.
    let had_lasted = node.unfit.iter().any(|known| known.storage.is_some());
    let unfit = fault.map(|HostFault { cause, age }| Unfit {
        storage: match had_lasted || age >= GRACE_PERIOD {
            true => report.storage,
            false => None,
        },
        cause,
        since: node
            .unfit
            .as_ref()
            .map_or(tx.now().before(age), |known| known.since),
    });
    if node.unfit != unfit || node.isolated != isolated {
        tx.put(Node {
            unfit,
            isolated,
            ..node
        });
    }
    Ok(())
}

/// A broken tunnel has two ends. This node is to blame only if two others have working tunnels.
fn isolation(tx: &Tx<'_>, node: &Node, age: Duration) -> Option<HostFault> {
    let mut connected = tx.nodes().filter(|other| {
        let is_ready = other.status.state == NodeState::Ready;
        other.id != node.id && is_ready && !other.isolated
    });
    // A restarted orchd counts from zero again.
    let has_lasted = age >= ISOLATION_TIMEOUT || (node.isolated && node.unfit.is_some());
    let address = node.underlay()?;
    (has_lasted && connected.nth(1).is_some()).then(|| HostFault {
        cause: format!("data address unreachable: no tunnel to {address} carries packets"),
        // Until now, the other nodes may have been no better.
        age: ISOLATION_TIMEOUT,
    })
}

/// The description for a session that a node opens while its engine does not answer: what orchd
/// knows by itself is from `partial`, and the rest stays as it is `known`.
pub fn complete_description(partial: NodeDescription, known: &NodeDescription) -> NodeDescription {
    let mut host = partial.host;
    host.engine.clone_from(&known.host.engine);
    NodeDescription {
        host,
        data_path_address: partial.data_path_address,
        private_address: partial.private_address,
        allows_privileges: partial.allows_privileges,
        tls: partial.tls,
        orchd: partial.orchd,
        level: partial.level,
        ..known.clone()
    }
}

#[cfg(test)]
mod tests;
