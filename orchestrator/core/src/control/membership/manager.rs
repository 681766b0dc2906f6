//! Managers: how nodes enter and leave the raft group.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::{node, upgrade};
use crate::base::ids::{ClusterId, NodeId};
use crate::base::planted::{self, Fault};
use crate::cluster::consensus::Group;
use crate::cluster::level::{self, Level};
use crate::control::ControlError;
use crate::objects::node::{Availability, ManagerStatus, NodeDescription, NodeState, Role};
use crate::objects::writer::Fork;
use crate::objects::{Cluster, Node};
use crate::store::{State, Tx};

/// The request of a manager with an empty log to join the raft group.
#[derive(Debug, Clone, Copy)]
pub struct Enrollment {
    /// Its new id in the group. An earlier id of the node is never used again.
    pub raft_id: u64,
    /// Where it serves node-to-node calls.
    pub address: SocketAddr,
    /// The level of its orchd.
    pub level: Level,
    /// The node's id that it gives up, from an earlier [`EnrollmentOutcome::Conflict`].
    pub replaces: Option<u64>,
}

/// What has become of an [`Enrollment`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EnrollmentOutcome {
    /// The node has the new id.
    Enrolled,
    /// The node keeps this id, which the request does not give up.
    Conflict(u64),
}

/// Adds a manager to the members that the raft group should have.
///
/// A request can arrive after its own retry, whose id may have a vote by then. So it replaces only
/// the id that it names, and a sender that still waits asks again after a conflict.
pub fn enroll(
    tx: &mut Tx<'_>,
    id: &NodeId,
    request: Enrollment,
) -> Result<EnrollmentOutcome, ControlError> {
    let mut node = node::get(tx, id)?;
    if node.spec.role != Role::Manager {
        return Err(ControlError::PermissionDenied(format!(
            "node {id} is not designated as a manager of this swarm"
        )));
    }
    upgrade::check_manager(&node, request.level)?;
    if let Some(known) = &node.manager
        && request.replaces != Some(known.raft_id)
    {
        return Ok(EnrollmentOutcome::Conflict(known.raft_id));
    }
    node.manager = Some(ManagerStatus {
        raft_id: request.raft_id,
        address: request.address,
    });
    tx.put(node);
    Ok(EnrollmentOutcome::Enrolled)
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
    crate::volumes::volume_lifecycle::distrust_records(tx);
    crate::control::stack::drop_plans(tx);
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
    crate::tasks::artifacts::doubt_copies(tx);
    crate::cluster::cluster_backup::begin_series(tx);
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
    // The other nodes are probably lost, and must not hold up the recovery until that shows.
    level::end_upgrade(tx);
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
