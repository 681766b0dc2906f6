//! The cluster object: `swarm init` and `swarm update`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::base::ids::{ClusterId, NodeId};
use crate::control::ControlError;
use crate::objects::cluster::{JoinTokens, RootCa, Rotation};
use crate::objects::network::INGRESS;
use crate::objects::node::{
    Availability, ManagerStatus, NodeDescription, NodeState, NodeStatus, Role,
};
use crate::objects::options::cluster::CRON_ZONE;
use crate::objects::{Cluster, ClusterSpec, Labels, Meta, NetworkSpec, Node, NodeSpec};
use crate::store::Tx;
use crate::tasks::orchestrate::cron;
use crate::validate;

/// The options of `swarm init`, and what the shell created for the new cluster.
#[derive(Debug, Clone)]
pub struct InitCluster {
    /// The new cluster's id.
    pub id: ClusterId,
    /// Its settings.
    pub spec: ClusterSpec,
    /// The pools that the user has named, for networks without a subnet of their own.
    pub address_pools: Vec<IpNet>,
    /// Prefix length of a network cut from a pool.
    pub subnet_size: u8,
    /// UDP port of the overlay's tunnels.
    pub data_path_port: u16,
    /// The certificate authority.
    pub root_ca: RootCa,
    /// The first join tokens.
    pub join_tokens: JoinTokens,
    /// The unlock key, if managers are to be locked.
    pub unlock_key: Option<String>,
    /// This host: the first node.
    pub node: NodeId,
    /// Whether it takes tasks.
    pub availability: Availability,
    /// Its raft member id.
    pub raft_id: u64,
    /// Where it serves node-to-node calls.
    pub manager_address: SocketAddr,
    /// Its underlay address.
    pub address: IpAddr,
    /// What the host reports of itself.
    pub description: NodeDescription,
}

/// Changes the pools from which new networks get their ranges, and the size of those ranges. Keeps
/// the pools of a family that gets no new ones, and the size if `subnet_size` is `None`.
pub fn set_address_pools(
    tx: &mut Tx<'_>,
    mut pools: Vec<IpNet>,
    subnet_size: Option<u8>,
) -> Result<(), ControlError> {
    let Some(mut cluster) = tx.cluster().map(|cluster| Cluster::clone(cluster)) else {
        return Ok(());
    };
    let families = pools.iter().map(|pool| pool.addr().is_ipv4());
    let families: BTreeSet<bool> = families.collect();
    let known = cluster.address_pools.iter().copied();
    pools.extend(known.filter(|pool| !families.contains(&pool.addr().is_ipv4())));
    let subnet_size = subnet_size.unwrap_or(cluster.subnet_size);
    if (&pools, subnet_size) == (&cluster.address_pools, cluster.subnet_size) {
        return Ok(());
    }
    validate::address_pools(&pools, subnet_size)?;
    cluster.has_named_pool |= families.contains(&true);
    cluster.address_pools = pools;
    cluster.subnet_size = subnet_size;
    tx.put(cluster);
    Ok(())
}

/// Creates the cluster: its object, the first manager and the ingress network.
pub fn init_cluster(tx: &mut Tx<'_>, init: InitCluster) -> Result<(), ControlError> {
    if tx.cluster().is_some() {
        let refusal = "the cluster is already initialized".to_owned();
        return Err(ControlError::FailedPrecondition(refusal));
    }
    validate::cluster_spec(&init.spec)?;
    let has_named_pool = init.address_pools.iter().any(|pool| pool.addr().is_ipv4());
    let address_pools = Cluster::pools_with_default(init.address_pools);
    validate::address_pools(&address_pools, init.subnet_size)?;
    validate::data_path_port(init.data_path_port)?;
    let unlock_key = unlock_key(&init.spec, None, init.unlock_key)?;
    tx.put(Cluster {
        id: init.id,
        meta: Meta::default(),
        spec: init.spec,
        address_pools,
        has_named_pool,
        subnet_size: init.subnet_size,
        data_path_port: init.data_path_port,
        root_ca: init.root_ca,
        rotation: None,
        join_tokens: init.join_tokens,
        unlock_key,
        removed_nodes: BTreeMap::new(),
        remote_api: None,
        forks: Vec::new(),
        removed_volumes: Vec::new(),
        is_rehearsal: false,
        is_confined: false,
        stopped_services: BTreeSet::new(),
        level: init.description.level,
    });
    tx.put(Node {
        id: init.node,
        meta: Meta::default(),
        spec: NodeSpec {
            name: None,
            labels: Default::default(),
            role: Role::Manager,
            availability: init.availability,
        },
        description: Some(init.description),
        status: NodeStatus {
            state: NodeState::Unknown,
            message: String::new(),
            address: Some(init.address),
        },
        manager: Some(ManagerStatus {
            raft_id: init.raft_id,
            address: init.manager_address,
        }),
        taken_ports: BTreeSet::new(),
        rules: Default::default(),
        floating: Default::default(),
        certificate_refusal: None,
        unfit: None,
        outage: None,
        isolated: false,
        encryption: None,
    });
    crate::control::create_network(tx, ingress_spec()).map(|_| ())
}

fn ingress_spec() -> NetworkSpec {
    NetworkSpec {
        name: INGRESS.to_owned(),
        labels: Labels::new(),
        attachable: false,
        internal: false,
        ingress: true,
        ipv6: false,
        ipam: Vec::new(),
        mtu: None,
        encrypted: None,
        declared: None,
    }
}

/// The unlock key of a cluster with these settings.
fn unlock_key(
    spec: &ClusterSpec,
    current: Option<String>,
    new: Option<String>,
) -> Result<Option<String>, ControlError> {
    let failed = |why: &str| Err(ControlError::FailedPrecondition(why.to_owned()));
    match (spec.autolock, new.is_some()) {
        (true, _) => match new.or(current) {
            None => failed("managers cannot be locked without an unlock key"),
            key => Ok(key),
        },
        (false, true) => failed("cannot rotate because autolock is not turned on"),
        (false, false) => Ok(None),
    }
}

/// New secrets of the cluster; `None` keeps the current one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NewSecrets {
    /// The join tokens.
    pub tokens: Option<JoinTokens>,
    /// The unlock key. Managers that are to be locked from now on need one.
    pub unlock_key: Option<String>,
    /// The rotation to a new authority; replaces one that is not complete.
    pub rotation: Option<Rotation>,
}

/// Changes the cluster's settings, and its secrets if there are new ones.
pub fn update_cluster(
    tx: &mut Tx<'_>,
    version: u64,
    spec: ClusterSpec,
    secrets: NewSecrets,
) -> Result<(), ControlError> {
    let current = tx
        .cluster()
        .ok_or_else(|| ControlError::not_found("cluster", "default"))?;
    if !current.meta.is_current(version) {
        return Err(ControlError::OutOfSequence);
    }
    validate::cluster_spec(&spec)?;
    let mut cluster = Cluster::clone(current);
    let encrypts = spec.options().encrypt_networks && !cluster.spec.options().encrypt_networks;
    if encrypts || secrets != NewSecrets::default() {
        crate::cluster::cluster_backup::save_soon(tx);
    }
    cluster.unlock_key = unlock_key(&spec, cluster.unlock_key, secrets.unlock_key)?;
    if cluster.spec.labels.get(CRON_ZONE) != spec.labels.get(CRON_ZONE) {
        cron::change_zone(tx);
    }
    cluster.spec = spec;
    if let Some(tokens) = secrets.tokens {
        cluster.join_tokens = tokens;
    }
    if secrets.rotation.is_some() {
        cluster.rotation = secrets.rotation;
    }
    tx.put(cluster);
    Ok(())
}
