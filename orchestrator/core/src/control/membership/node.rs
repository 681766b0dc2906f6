//! Nodes: admission, sessions, the user's settings, removal.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::upgrade;
use crate::base::ids::NodeId;
use crate::cluster::consensus::Group;
use crate::cluster::dispatch::Finding;
use crate::control::ControlError;
use crate::objects::node::{
    Availability, NodeDescription, NodeState, NodeStatus, Outage, Role, TakenPort, TlsInfo,
};
use crate::objects::task::TaskOwner;
use crate::objects::{
    Cluster, ClusterSpec, HostRanges, HostRules, HostVolumes, Meta, Node, NodeSpec, Task,
};
use crate::store::{ObjectKey, Tx};
use crate::tasks::task_state::{Actor, TaskState, may_move};
use crate::validate;
use crate::volumes::{volume_binding, volume_lifecycle};

/// The node with this id.
pub(crate) fn get(tx: &Tx<'_>, id: &NodeId) -> Result<Node, ControlError> {
    tx.node(id)
        .map(|n| Node::clone(n))
        .ok_or_else(|| ControlError::not_found("node", id))
}

/// Creates a node for a host that joins with a valid token. A repeated request changes nothing.
pub fn admit_node(
    tx: &mut Tx<'_>,
    id: &NodeId,
    role: Role,
    availability: Availability,
) -> Result<(), ControlError> {
    if tx.cluster().is_none() {
        return Err(ControlError::FailedPrecondition(
            "there is no cluster to join".to_owned(),
        ));
    }
    if tx.node(id).is_some() {
        return Ok(());
    }
    tx.put(Node {
        id: id.clone(),
        meta: Meta::default(),
        spec: NodeSpec {
            name: None,
            labels: Default::default(),
            role,
            availability,
        },
        description: None,
        status: NodeStatus {
            state: NodeState::Unknown,
            message: "Node has not reported yet".to_owned(),
            address: None,
        },
        manager: None,
        taken_ports: BTreeSet::new(),
        rules: Default::default(),
        floating: Default::default(),
        certificate_refusal: None,
        unfit: None,
        outage: None,
        isolated: false,
        encryption: None,
    });
    Ok(())
}

/// Records that a node opened a session: it is ready, at this underlay address.
pub fn open_session(
    tx: &mut Tx<'_>,
    id: &NodeId,
    description: NodeDescription,
    address: IpAddr,
) -> Result<(), ControlError> {
    let old = get(tx, id)?;
    upgrade::check_session(&description)?;
    let mut node = old.clone();
    node.description = Some(description);
    node.outage = None;
    node.status = NodeStatus {
        state: NodeState::Ready,
        message: String::new(),
        address: Some(address),
    };
    if node != old {
        tx.put(node);
    }
    Ok(())
}

/// Records what the dispatcher found out about a node. A removed node is ignored.
pub fn record_finding(tx: &mut Tx<'_>, id: &NodeId, finding: Finding) {
    let (state, message) = match finding {
        Finding::Unreachable => (NodeState::Unreachable, "host does not answer"),
        Finding::HostGone => (NodeState::Down, "host does not answer"),
        Finding::MissedBeats => (NodeState::Down, "heartbeat failure"),
        // Its daemon may open a session again later.
        Finding::Reachable => (NodeState::Ready, ""),
    };
    let Some(node) = tx.node(id) else { return };
    if node.status.state != state || node.status.message != message {
        let mut node = Node::clone(node);
        node.status.state = state;
        let mut outage = node.outage.unwrap_or_else(|| outage_of(tx, finding));
        // Heartbeats count only while the host answers.
        outage.host_answers = Some(finding == Finding::MissedBeats);
        node.outage = (!node.may_serve()).then_some(outage);
        message.clone_into(&mut node.status.message);
        tx.put(node);
    }
}

/// The outage that begins with a finding: now, or with the first of three missed heartbeats.
fn outage_of(tx: &Tx<'_>, finding: Finding) -> Outage {
    let cluster = tx.cluster().filter(|_| finding == Finding::MissedBeats);
    let age = cluster.map_or(Duration::ZERO, |of| {
        of.spec.heartbeat_period.saturating_mul(2)
    });
    let since = tx.now().before(age);
    Outage {
        since,
        is_long: false,
        host_answers: None,
    }
}

/// Stores the issuer and the roots that a node reports. A node without a description reports them
/// with it later.
pub fn report_tls(tx: &mut Tx<'_>, id: &NodeId, tls: TlsInfo) -> Result<(), ControlError> {
    let mut node = get(tx, id)?;
    if let Some(description) = &mut node.description
        && description.tls.as_ref() != Some(&tls)
    {
        description.tls = Some(tls);
        tx.put(node);
    }
    Ok(())
}

/// Stores a node's report about its host during a session. Fields with a call of their own stay as
/// they are: they may be newer. A node without a description reports everything with its next
/// session.
pub fn report_host(
    tx: &mut Tx<'_>,
    id: &NodeId,
    reported: NodeDescription,
) -> Result<(), ControlError> {
    let mut node = get(tx, id)?;
    if let Some(known) = node.description.take() {
        let description = NodeDescription {
            data_path_address: known.data_path_address,
            tls: known.tls.clone(),
            ranges: known.ranges.clone(),
            volumes: known.volumes.clone(),
            more_volumes: known.more_volumes.clone(),
            shared_volumes: known.shared_volumes.clone(),
            unchanged_volumes: known.unchanged_volumes.clone(),
            volume_owners: known.volume_owners.clone(),
            copies: known.copies.clone(),
            has_stale_volumes: known.has_stale_volumes,
            has_unknown_copies: known.has_unknown_copies,
            ..reported
        };
        if description != known {
            node.description = Some(description);
            tx.put(node);
        }
    }
    Ok(())
}

/// Stores which addresses a node uses outside of the cluster. A node without a description reports
/// them with it later.
pub fn report_ranges(tx: &mut Tx<'_>, id: &NodeId, ranges: HostRanges) -> Result<(), ControlError> {
    let mut node = get(tx, id)?;
    if let Some(description) = &mut node.description
        && description.ranges != ranges
    {
        description.ranges = ranges;
        tx.put(node);
    }
    Ok(())
}

/// Stores which volumes a node has. A node without a description reports them with it later.
pub fn report_volumes(
    tx: &mut Tx<'_>,
    id: &NodeId,
    volumes: HostVolumes,
) -> Result<(), ControlError> {
    let before = get(tx, id)?;
    let mut node = before.clone();
    if let Some(description) = &mut node.description {
        description.volumes = volumes.names;
        description.more_volumes = volumes.marks;
        description.shared_volumes = volumes.shared;
        description.unchanged_volumes = volumes.unchanged;
        description.volume_owners = volumes.stacks;
        description.copies = volumes.copies;
        description.has_stale_volumes = false;
        description.has_unknown_copies = false;
    }
    if node != before {
        volume_binding::follow_report(tx, &before, &node);
        tx.put(node.clone());
        volume_lifecycle::track_first_writes(tx, &node);
    }
    Ok(())
}

/// Stores why a node did not get a certificate; `None` if it got one.
pub fn report_certificate(
    tx: &mut Tx<'_>,
    id: &NodeId,
    refusal: Option<String>,
) -> Result<(), ControlError> {
    let mut node = get(tx, id)?;
    if node.certificate_refusal != refusal {
        node.certificate_refusal = refusal;
        tx.put(node);
    }
    Ok(())
}

/// Stores on which published ports processes of the node's host listen.
pub fn report_ports(
    tx: &mut Tx<'_>,
    id: &NodeId,
    taken: BTreeSet<TakenPort>,
) -> Result<(), ControlError> {
    let mut node = get(tx, id)?;
    if node.taken_ports != taken {
        node.taken_ports = taken;
        tx.put(node);
    }
    Ok(())
}

/// Stores what new published ports must respect on the node's host.
pub fn report_rules(tx: &mut Tx<'_>, id: &NodeId, rules: HostRules) -> Result<(), ControlError> {
    let mut node = get(tx, id)?;
    if node.rules != rules {
        node.rules = rules;
        tx.put(node);
    }
    Ok(())
}

/// Changes the settings of a node. The role may change later: a manager stays one until the raft
/// group, `managers`, continues without it.
pub fn update_node(
    tx: &mut Tx<'_>,
    id: &NodeId,
    version: u64,
    spec: NodeSpec,
    managers: &Group,
) -> Result<(), ControlError> {
    let mut node = get(tx, id)?;
    if !node.meta.is_current(version) {
        return Err(ControlError::OutOfSequence);
    }
    validate::node_spec(&spec)?;
    if spec.role == Role::Worker && node.spec.role == Role::Manager {
        check_demotion(tx, &node, managers)?;
    }
    if spec.role == Role::Manager
        && node.spec.role == Role::Worker
        && let Some(description) = &node.description
    {
        upgrade::check_manager(&node, description.level)?;
    }
    node.spec = spec;
    tx.put(node);
    Ok(())
}

/// Removes a node. Its tasks are orphaned at once.
pub fn remove_node(tx: &mut Tx<'_>, id: &NodeId, force: bool) -> Result<(), ControlError> {
    let node = get(tx, id)?;
    if node.serves_as() == Role::Manager {
        return Err(ControlError::FailedPrecondition(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. \
             It must be demoted to worker before removal"
        )));
    }
    if node.shown_state() == NodeState::Ready && !force {
        return Err(ControlError::FailedPrecondition(format!(
            "node {id} is not down and can't be removed"
        )));
    }
    if !force {
        crate::control::volumes::volume_lifecycle::check_removal(tx, &node)?;
    }
    let lost: Vec<_> = tx.tasks_on(id).map(|t| Task::clone(t)).collect();
    for task in lost {
        write_off(tx, task);
    }
    tx.remove(ObjectKey::Node(id.clone()));
    remember_removed(tx, id);
    crate::cluster::cluster_backup::save_soon(tx);
    volume_binding::follow_removal(tx, &node);
    Ok(())
}

/// Certificates of external authorities may last longer by this: `BACKDATE` in the crate `trust`.
const EXTERNAL_CERT_MARGIN: Duration = Duration::from_secs(3600);

/// Stores the removed node until its certificate has expired. Managers cannot refuse all nodes that
/// they do not know, because their own state may be old.
fn remember_removed(tx: &mut Tx<'_>, id: &NodeId) {
    let Some(cluster) = tx.cluster() else { return };
    let mut cluster = Cluster::clone(cluster);
    let now = tx.now();
    cluster.removed_nodes.retain(|_, until| *until > now);
    // The certificate may be from before the user shortened the lifetime to less than the usual
    // one. Certificates with a longer lifetime than both are not covered.
    let usual = ClusterSpec::default().node_cert_expiry;
    let until = now + cluster.spec.node_cert_expiry.max(usual) + EXTERNAL_CERT_MARGIN;
    cluster.removed_nodes.insert(id.clone(), until);
    tx.put(cluster);
}

/// Ends a task of a removed node: an attachment is removed, any other task is orphaned.
fn write_off(tx: &mut Tx<'_>, mut task: Task) {
    if matches!(task.owner, TaskOwner::Attachment { .. }) {
        tx.remove(ObjectKey::Task(task.id));
    } else if may_move(Actor::Manager, task.status.state, TaskState::Orphaned) {
        task.status.state = TaskState::Orphaned;
        task.status.since = tx.now();
        task.status.message = "node removed".to_owned();
        tx.put(task);
    }
}

/// Fails unless the other managers can commit without this node's vote.
pub(crate) fn check_demotion(
    tx: &Tx<'_>,
    node: &Node,
    managers: &Group,
) -> Result<(), ControlError> {
    let refused = |why: &str| Err(ControlError::FailedPrecondition(why.to_owned()));
    let others = tx
        .nodes()
        .filter(|n| n.spec.role == Role::Manager && n.id != node.id);
    if others.count() == 0 {
        return refused("attempting to demote the last manager of the swarm");
    }
    match &node.manager {
        Some(manager) if !managers.can_spare(manager.raft_id) => {
            let reason = "can't remove member from the raft: this would result in a loss of quorum";
            let flapping = tx.nodes().find(|other| {
                let member = other.manager.as_ref().map(|manager| manager.raft_id);
                other.id != node.id && member.is_some_and(|id| managers.flapping.contains(&id))
            });
            match flapping.map(|other| other.name()) {
                Some(name) => refused(&format!(
                    "{reason}. Manager {name} keeps failing: demote it first, or try again when it \
                     has run for a minute"
                )),
                None => refused(reason),
            }
        }
        Some(_) | None => Ok(()),
    }
}
