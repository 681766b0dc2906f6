//! Managers: how nodes enter and leave the raft group.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::{ControlError, node};
use crate::consensus::Group;
use crate::ids::{ClusterId, NodeId};
use crate::level::Level;
use crate::objects::node::{Availability, ManagerStatus, NodeDescription, NodeState, Role};
use crate::objects::writer::Fork;
use crate::objects::{Cluster, Node};
use crate::planted::{self, Fault};
use crate::store::{State, Tx};

/// Adds a manager with an empty log to the members that the raft group should have, with a new id
/// and this address. An earlier id of the node is never used again. `level` is that of its orchd.
pub fn enroll(
    tx: &mut Tx<'_>,
    id: &NodeId,
    (raft_id, address): (u64, SocketAddr),
    level: Level,
) -> Result<(), ControlError> {
    let mut node = node::get(tx, id)?;
    if node.spec.role != Role::Manager {
        return Err(ControlError::PermissionDenied(format!(
            "node {id} is not designated as a manager of this swarm"
        )));
    }
    check_level(tx, &node, level)?;
    node.manager = Some(ManagerStatus { raft_id, address });
    tx.put(node);
    Ok(())
}

/// Fails if the node's level is below the cluster's: a manager stores everything, so it must
/// understand everything.
pub(super) fn check_level(state: &State, node: &Node, level: Level) -> Result<(), ControlError> {
    if level >= state.level() {
        return Ok(());
    }
    Err(ControlError::FailedPrecondition(format!(
        "orchd on {} is too old for a manager of this swarm: upgrade it first",
        node.name()
    )))
}

/// Changes the address where a manager serves node-to-node calls. Does nothing for other nodes.
pub fn relocate(tx: &mut Tx<'_>, id: &NodeId, address: SocketAddr) -> Result<(), ControlError> {
    let mut node = node::get(tx, id)?;
    match &mut node.manager {
        Some(manager) if manager.address != address => {
            manager.address = address;
            tx.put(node);
        }
        Some(_) | None => {}
    }
    Ok(())
}

/// The raft ids of the members that the group should have.
pub fn wanted_members(state: &State) -> BTreeSet<u64> {
    let managers = state.nodes().filter(|node| node.spec.role == Role::Manager);
    managers
        .filter_map(|node| Some(node.manager.as_ref()?.raft_id))
        .collect()
}

/// Completes demotions: nodes that were managers and are no longer in the raft group become
/// workers.
pub fn dismiss(tx: &mut Tx<'_>, group: &Group) {
    let outside = |node: &Node| {
        node.manager.as_ref().is_some_and(|manager| {
            let id = manager.raft_id;
            !group.voters.contains(&id) && !group.learners.contains(&id)
        })
    };
    let leaving: Vec<Node> = tx
        .nodes()
        .filter(|node| node.spec.role == Role::Worker && outside(node))
        .map(|node| Node::clone(node))
        .collect();
    for mut node in leaving {
        node.manager = None;
        tx.put(node);
    }
}

/// Makes this node the only manager, with a new id in a new raft group. All other managers become
/// workers. Its state may lack the last decisions of the old group, which nodes have carried out.
pub fn force_new_cluster(
    tx: &mut Tx<'_>,
    id: &NodeId,
    raft_id: u64,
    address: SocketAddr,
) -> Result<(), ControlError> {
    begin_writer(tx);
    crate::volume_lifecycle::distrust_records(tx);
    super::stack::drop_plans(tx);
    let mut this = node::get(tx, id)?;
    let others: Vec<Node> = tx
        .nodes()
        .filter(|node| node.id != *id)
        .filter(|node| node.spec.role == Role::Manager || node.manager.is_some())
        .map(|node| Node::clone(node))
        .collect();
    for mut node in others {
        node.spec.role = Role::Worker;
        node.manager = None;
        tx.put(node);
    }
    this.spec.role = Role::Manager;
    this.manager = Some(ManagerStatus { raft_id, address });
    tx.put(this);
    crate::artifacts::doubt_copies(tx);
    crate::cluster_backup::begin_series(tx);
    Ok(())
}

/// The original cluster may still be running, and uses the same repositories.
fn begin_writer(tx: &mut Tx<'_>) {
    let Some(mut cluster) = tx.cluster().map(|cluster| Cluster::clone(cluster)) else {
        return;
    };
    if planted::is(Fault::KeepWriter) {
        return;
    }
    // The restore has already changed some objects, so their `updated_at` says nothing.
    let deployments = tx.services().map(|service| service.meta.created_at);
    let backups = tx
        .volumes()
        .filter_map(|volume| Some(volume.backups.last.as_ref()?.taken_at));
    let state_at = deployments.chain(backups).max().unwrap_or_default();
    cluster.forks.push(Fork {
        state_at,
        writer: ClusterId::from_random(tx.random()),
        at: tx.now(),
        version: tx.version(),
    });
    tx.put(cluster);
}

/// The host on which a cluster is restored from a backup.
#[derive(Debug, Clone)]
pub struct Successor {
    /// What the host reports of itself.
    pub description: NodeDescription,
    /// Its underlay address.
    pub address: IpAddr,
    /// Its id in the new raft group.
    pub raft_id: u64,
    /// Where it serves node-to-node calls.
    pub manager_address: SocketAddr,
}

/// Makes this host the only manager of a restored cluster. If a node had the same name and address,
/// the host is that node again, with its labels and tasks. Otherwise it is a new node. Returns the
/// node's id.
pub fn restore(tx: &mut Tx<'_>, host: Successor) -> Result<NodeId, ControlError> {
    let was_here = |node: &&std::sync::Arc<Node>| {
        let named = node.description.as_ref();
        named.is_some_and(|d| d.hostname == host.description.hostname)
            && node.status.address == Some(host.address)
    };
    let known = tx.nodes().find(was_here).map(|node| node.id.clone());
    let id = known.unwrap_or_else(|| NodeId::from_random(tx.random()));
    node::admit_node(tx, &id, Role::Manager, Availability::Active)?;
    node::open_session(tx, &id, host.description, host.address)?;
    force_new_cluster(tx, &id, host.raft_id, host.manager_address)?;
    Ok(id)
}

/// A node leaves the swarm. A manager is demoted; this fails if the others need its vote.
pub fn leave(tx: &mut Tx<'_>, id: &NodeId, managers: &Group) -> Result<(), ControlError> {
    let mut node = node::get(tx, id)?;
    if node.spec.role == Role::Manager {
        node::check_demotion(tx, &node, managers)?;
        node.spec.role = Role::Worker;
    }
    node.status.state = NodeState::Down;
    node.status.message = "the node left the swarm".to_owned();
    node.outage = None;
    node.encryption = None;
    tx.put(node);
    Ok(())
}
