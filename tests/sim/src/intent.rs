//! Writes that users, nodes and the simulated world ask the leader for.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use orch_core::base::ids::{ClusterId, NodeId};
use orch_core::cluster::consensus::Group;
use orch_core::cluster::dispatch::TaskReport;
use orch_core::cluster::fitness::{FitnessReport, HostFault, report_fitness};
use orch_core::cluster::level::Level;
use orch_core::control::{
    self, AttachRequest, ControlError, Enrollment, EnrollmentOutcome, InitCluster,
};
use orch_core::objects::cluster::{JoinTokens, RootCa};
use orch_core::objects::disk::DiskVolumes;
use orch_core::objects::floating::AddressReports;
use orch_core::objects::node::{Availability, NodeDescription, Role};
use orch_core::objects::operation::VolumeReport;
use orch_core::objects::{ClusterSpec, GenericResource, GenericResources, HostVolumes};
use orch_core::store::Tx;

use super::dice::Dice;
use super::{Check, Violation, ensure, shop, user};

/// A write: a change of the cluster's state that the simulation asks the leader for.
#[derive(Debug, Clone)]
pub(super) enum Intent {
    /// Found the cluster.
    Found(Box<InitCluster>),
    /// A random request of a user.
    User,
    /// A random request about the services of [`shop`].
    Shop,
    /// Create the first services of a cluster under memory pressure.
    DeployMovable,
    /// Admit a host that has a join token.
    Admit(NodeId),
    /// Open a node's session. This also removes the node's attachments that are not among
    /// `endpoints`, the endpoints that its engine still has.
    Open {
        node: NodeId,
        host: usize,
        session: u64,
        address: IpAddr,
        level: Level,
        endpoints: BTreeSet<String>,
    },
    Report(NodeId, Vec<TaskReport>),
    /// A node reports on its volumes.
    Storage(NodeId, Vec<VolumeReport>),
    /// A node reports the copies on its disk.
    Copies(NodeId, DiskVolumes),
    /// A node reports on the floating IPs.
    Addresses(NodeId, AddressReports),
    /// A node reports whether its engine is broken.
    Fitness(NodeId, bool),
    Attach {
        node: NodeId,
        host: usize,
        request: AttachRequest,
    },
    Detach(NodeId, String),
    /// Add a new manager, whose log is empty, to the raft group.
    Enroll {
        node: NodeId,
        host: usize,
        request: Enrollment,
    },
    /// Promote a node to a manager.
    Promote(NodeId),
    /// Demote a node to a worker.
    Demote(NodeId),
    /// Remove a node by force. After that, its host never runs again.
    RemoveNode {
        node: NodeId,
        host: usize,
    },
    /// Make all nodes active, so that they take tasks. In some clusters, also rebalance all
    /// services.
    ActivateAll,
    /// Remove all services, and all attachments of containers.
    RemoveEverything,
}

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed,
    /// The request is invalid; nothing changed.
    Refused,
    /// No leader accepted the request; nothing changed.
    NotLeader,
    /// The request may be committed already, or may still be committed later.
    Unknown,
}

impl Intent {
    /// Whether the simulation repeats the write after this outcome. It repeats only the writes that
    /// a run depends on, such as founding and admitting, and only if no leader accepted the write
    /// or its outcome is unknown.
    pub(super) fn is_tried_again(&self, outcome: Outcome) -> bool {
        let lasting = matches!(
            self,
            Self::Found(_)
                | Self::Admit(_)
                | Self::Promote(_)
                | Self::RemoveNode { .. }
                | Self::ActivateAll
                | Self::RemoveEverything
        );
        lasting && matches!(outcome, Outcome::NotLeader | Outcome::Unknown)
    }

    /// Makes the changes of this write in `tx`, without committing them. Returns
    /// [`Outcome::Committed`] if the caller is to commit `tx`, and otherwise [`Outcome::Refused`].
    pub(super) fn decide(
        &self,
        tx: &mut Tx<'_>,
        group: &Group,
        dice: &mut Dice,
    ) -> Result<Outcome, Violation> {
        let decided = match self {
            Self::Found(init) => control::init_cluster(tx, InitCluster::clone(init)),
            Self::User => user::act(tx, group, dice),
            Self::DeployMovable => user::options::deploy_movable(tx),
            Self::Shop => shop::act(tx, group, dice),
            Self::Admit(node) => control::admit_node(tx, node, Role::Worker, Availability::Active),
            Self::Open {
                node,
                address,
                level,
                endpoints,
                ..
            } => {
                control::open_session(tx, node, description(*address, *level), *address).map(|()| {
                    control::sync_attachments(tx, node, endpoints);
                })
            }
            Self::Report(node, reports) => {
                control::report_tasks(tx, node, reports);
                Ok(())
            }
            Self::Storage(node, reports) => {
                orch_core::volumes::volume_lifecycle::report(tx, node, reports.clone());
                Ok(())
            }
            Self::Copies(node, copies) => report_copies(tx, node, copies),
            Self::Addresses(node, reports) => control::report_addresses(tx, node, reports.clone()),
            Self::Fitness(node, is_broken) => report_fitness(tx, node, fitness(*is_broken)),
            Self::Attach { node, request, .. } => return attach(tx, node, request),
            Self::Detach(node, endpoint) => {
                control::detach(tx, node, endpoint);
                Ok(())
            }
            Self::Enroll { node, request, .. } => enroll(tx, node, *request),
            Self::Promote(node) => set_role(tx, node, Role::Manager, group),
            Self::Demote(node) => set_role(tx, node, Role::Worker, group),
            Self::RemoveNode { node, .. } => control::remove_node(tx, node, true),
            Self::ActivateAll => activate_all(tx, group),
            Self::RemoveEverything => remove_everything(tx),
        };
        Ok(match decided {
            Ok(()) => Outcome::Committed,
            Err(_) => Outcome::Refused,
        })
    }
}

fn fitness(is_broken: bool) -> FitnessReport {
    let fault = is_broken.then(|| HostFault {
        cause: "engine down".to_owned(),
        age: Duration::ZERO,
    });
    FitnessReport {
        fault,
        ..FitnessReport::default()
    }
}

/// Makes the same request twice: to attach an endpoint to a network. This must create only one
/// task.
fn attach(tx: &mut Tx<'_>, node: &NodeId, request: &AttachRequest) -> Result<Outcome, Violation> {
    let Ok(first) = control::attach(tx, node, request.clone()) else {
        return Ok(Outcome::Refused);
    };
    let second = control::attach(tx, node, request.clone());
    ensure!(
        Check::AttachIsIdempotent,
        second.is_ok_and(|task| task.id == first.id),
        "attaching twice gives two tasks"
    );
    Ok(Outcome::Committed)
}

/// Hosts have no model of untracked volumes. No user deletes one, so a host has each one that a
/// task has used on it.
fn report_copies(tx: &mut Tx<'_>, node: &NodeId, copies: &DiskVolumes) -> Result<(), ControlError> {
    let used = tx
        .claims()
        .filter(|claim| claim.current.node == *node || claim.has_left(node));
    let names = used.map(|claim| claim.key.volume.clone());
    let untracked = names.filter(|name| !user::volumes::is_tracked(name));
    let volumes = HostVolumes {
        copies: copies.clone(),
        ..HostVolumes::of(untracked.collect())
    };
    control::report_volumes(tx, node, volumes)
}

/// A conflict counts as a refusal, after which the host asks again.
fn enroll(tx: &mut Tx<'_>, node: &NodeId, request: Enrollment) -> Result<(), ControlError> {
    match control::enroll(tx, node, request)? {
        EnrollmentOutcome::Enrolled => Ok(()),
        EnrollmentOutcome::Conflict(_) => Err(ControlError::OutOfSequence),
    }
}

fn set_role(tx: &mut Tx<'_>, id: &NodeId, role: Role, group: &Group) -> Result<(), ControlError> {
    let Some(node) = tx.node(id) else {
        return Ok(());
    };
    let (version, mut spec) = (node.meta.version, node.spec.clone());
    spec.role = role;
    control::update_node(tx, id, version, spec, group)
}

fn activate_all(tx: &mut Tx<'_>, group: &Group) -> Result<(), ControlError> {
    let nodes: Vec<_> = tx
        .nodes()
        .map(|node| (node.id.clone(), node.meta.version, node.spec.clone()))
        .collect();
    for (id, version, mut spec) in nodes {
        spec.availability = Availability::Active;
        control::update_node(tx, &id, version, spec, group)?;
    }
    // Asks for a rebalancing of all services, because faults may have crowded their tasks on few
    // nodes. The faults are over now, so this tests a rebalancing that runs to its end.
    if user::options::are_used(tx) {
        control::rebalance(tx, &[])?;
    }
    Ok(())
}

fn remove_everything(tx: &mut Tx<'_>) -> Result<(), ControlError> {
    let services: Vec<_> = tx.services().map(|s| s.id.clone()).collect();
    for id in services {
        control::remove_service(tx, &id)?;
    }
    let nodes: Vec<_> = tx.nodes().map(|n| n.id.clone()).collect();
    for id in nodes {
        control::sync_attachments(tx, &id, &BTreeSet::new());
    }
    Ok(())
}

/// Builds the request that founds a cluster on its first host.
pub(super) fn founding(
    cluster: u128,
    spec: ClusterSpec,
    node: NodeId,
    raft_id: u64,
    (address, level): (IpAddr, Level),
) -> InitCluster {
    let pool = Ipv4Addr::new(10, 0, 0, 0);
    InitCluster {
        id: ClusterId::from_random(cluster),
        spec,
        address_pools: vec![ipnet::IpNet::new_assert(pool.into(), 8)],
        subnet_size: 24,
        data_path_port: 4789,
        root_ca: RootCa {
            certificate_pem: String::new(),
            key_pem: None,
        },
        join_tokens: JoinTokens {
            worker: String::new(),
            manager: String::new(),
        },
        unlock_key: None,
        node,
        availability: Availability::Active,
        raft_id,
        manager_address: SocketAddr::new(address, 2377),
        address,
        description: description(address, level),
    }
}

/// Generic resources of a host: two GPUs with names, and three SSDs that are only counted.
fn generic() -> GenericResources {
    let names = ["a", "b"].map(str::to_owned);
    GenericResources(BTreeMap::from([
        ("GPU".to_owned(), GenericResource::Named(names.into())),
        ("SSD".to_owned(), GenericResource::Counted(3)),
    ]))
}

/// The description that a host reports about itself.
pub(super) fn description(address: IpAddr, level: Level) -> NodeDescription {
    NodeDescription {
        hostname: format!("host-{address}"),
        architecture: "x86_64".to_owned(),
        os: "linux".to_owned(),
        nano_cpus: 4_000_000_000,
        memory_bytes: super::memory::TOTAL,
        generic: generic(),
        level,
        ..NodeDescription::default()
    }
}
