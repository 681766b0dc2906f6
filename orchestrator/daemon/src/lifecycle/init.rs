//! `swarm init`: creates a new cluster.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::SystemTime;

use ipnet::IpNet;
use orch_core::base::ids::{ClusterId, NodeId};
use orch_core::control::{self, InitCluster};
use orch_core::objects::Cluster;
use orch_core::objects::node::Role;
use orch_core::objects::options::cluster::add_safe_defaults;
use orchd_cluster::raft::Raft;
use orchd_trust::pki::ca::{self, CertificateAuthority};
use orchd_trust::pki::credentials::{Credentials, NodeKey};
use orchd_trust::pki::{Identity, token};
use orchd_trust::seal::UnlockKey;
use tokio::sync::watch;

use super::super::address::{self, Interfaces};
use super::super::addresses::Addresses;
use super::super::managing::{self, Managing};
use super::super::state_dir::StoredMembership;
use super::super::{InitRequest, LifecycleError, Membership, preflight};
use super::{JOIN_PATIENCE, Owner, Running, failed};

/// Prefix length of the subnets from Docker's default pool.
const DEFAULT_SUBNET_SIZE: u8 = 24;

/// The plan for `swarm init` on this host.
pub(super) struct Founding {
    /// This host's addresses.
    pub addresses: Addresses,
    /// UDP port of tunnels.
    pub data_path_port: u16,
    /// Pools for the subnets of networks.
    pub pools: Vec<IpNet>,
    /// Prefix length of these subnets.
    pub subnet_size: u8,
}

impl Founding {
    /// Checks the request against this host.
    pub fn plan(request: &InitRequest, interfaces: &Interfaces) -> Result<Self, LifecycleError> {
        let pools = Cluster::pools_with_default(request.default_addr_pool.clone());
        let subnet_size = match request.subnet_size {
            0 => DEFAULT_SUBNET_SIZE,
            size => u8::try_from(size).map_err(|_| {
                LifecycleError::BadAddress(format!("invalid default subnet size {size}"))
            })?,
        };
        Ok(Self {
            addresses: request.addresses.find_unconfirmed(interfaces, None)?,
            data_path_port: address::data_path_port(request.data_path_port)?,
            pools,
            subnet_size,
        })
    }
}

impl Owner {
    /// Makes this host the first manager of a new cluster.
    pub(super) async fn init(
        &mut self,
        mut request: InitRequest,
    ) -> Result<NodeId, LifecycleError> {
        self.check_outside()?;
        let plan = Founding::plan(&request, &address::interfaces()?)?;
        let data_address = plan.addresses.data_address().advertised;
        add_safe_defaults(&mut request.spec.labels, data_address);
        let role = preflight::Role {
            data_path_port: plan.data_path_port,
            manager_port: Some(plan.addresses.listen.port()),
            ranges: plan.pools.clone(),
            clock: None,
        };
        self.context.host.check(role).await?;
        self.publish(Membership::Pending);
        let mut running = Running::new(self.context.clone());
        match self.found(&mut running, request, plan).await {
            Ok(stored) => {
                let node = stored.node_id.clone();
                if !running.joined(JOIN_PATIENCE).await {
                    tracing::warn!("this node is not ready yet");
                }
                self.runs(running, stored);
                Ok(node)
            }
            Err(error) => {
                running.stop().await;
                self.undo();
                Err(error)
            }
        }
    }

    /// Makes keys, log and cluster, and starts the first manager.
    async fn found(
        &mut self,
        running: &mut Running,
        request: InitRequest,
        plan: Founding,
    ) -> Result<StoredMembership, LifecycleError> {
        let listener = managing::bind(plan.addresses.listen).await?;
        let description = self.describe_host(plan.addresses.data_address()).await?;
        let now = SystemTime::now();
        let root_ca = request.root_ca.map_or_else(|| ca::new_root(now), Ok)?;
        let authority = CertificateAuthority::open(&root_ca)?;
        let identity = Identity {
            node: NodeId::from_random(rand::random()),
            role: Role::Manager,
            cluster: ClusterId::from_random(rand::random()),
        };
        let key = NodeKey::generate()?;
        let expiry = request.spec.node_cert_expiry;
        let issued = authority.issue(&key.request()?, &identity, expiry, now)?;
        let credentials = Credentials::new(&key, issued)?;
        let raft_id = rand::random_range(1..=u64::MAX);
        let unlock_key = request.spec.autolock.then(UnlockKey::random);
        self.dir.begin_seal(unlock_key.clone())?;
        credentials.save(&self.dir.certs(), self.dir.seal()?)?;
        Raft::found(&self.dir.raft(), self.dir.seal()?, raft_id)
            .map_err(|e| LifecycleError::Failed(e.to_string()))?;
        let credentials = watch::Sender::new(Arc::new(credentials));
        let shown = credentials.subscribe();
        let (managing, inbox) =
            Managing::start(&self.context, &self.dir, plan.addresses.advertise, shown)?;
        let manager = managing.control.manager().clone();
        let managing = running.start_managing(managing);
        manager.led().await;
        let cluster = InitCluster {
            id: identity.cluster.clone(),
            spec: request.spec,
            address_pools: request.default_addr_pool,
            subnet_size: plan.subnet_size,
            data_path_port: plan.data_path_port,
            join_tokens: token::new_tokens(authority.root().digest()),
            unlock_key: unlock_key.map(|key| key.to_string()),
            root_ca,
            node: identity.node.clone(),
            availability: request.availability,
            raft_id,
            manager_address: plan.addresses.advertise,
            address: plan.addresses.advertise.ip(),
            description,
        };
        manager
            .write(move |tx| control::init_cluster(tx, cluster))
            .await?;
        let stored = StoredMembership {
            managers: vec![(identity.node.clone(), plan.addresses.advertise)],
            node_id: identity.node,
            cluster_id: identity.cluster,
            manager: true,
            addresses: plan.addresses,
            wanted_addresses: request.addresses,
            data_path_port: plan.data_path_port,
            joined_at: Some(own_address(plan.addresses.listen)),
            named_managers: Vec::new(),
        };
        self.dir.save(&stored).map_err(failed)?;
        managing.serve(listener, plan.addresses, credentials.subscribe(), inbox);
        running.start_node(&self.dir, &stored, credentials)?;
        Ok(stored)
    }
}

/// The address by which a manager's own node reaches it within the host.
pub(super) fn own_address(listen: SocketAddr) -> SocketAddr {
    let mut address = listen;
    if listen.ip().is_unspecified() {
        address.set_ip(match listen {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

#[cfg(test)]
mod tests {
    use orch_core::objects::ClusterSpec;
    use orch_core::objects::node::Availability;

    use super::super::super::WantedAddresses;
    use super::*;

    /// The plan for a request of the docker CLI, on a host with an address of each family.
    fn plan(advertise: &str, pools: &[&str]) -> Founding {
        let request = InitRequest {
            addresses: WantedAddresses {
                listen: "0.0.0.0:2377".to_owned(),
                advertise: advertise.to_owned(),
                data_path: String::new(),
            },
            data_path_port: 0,
            default_addr_pool: pools.iter().map(|pool| pool.parse().unwrap()).collect(),
            subnet_size: 0,
            availability: Availability::Active,
            spec: ClusterSpec::default(),
            root_ca: None,
        };
        let addresses = ["192.0.2.5", "2001:db8::5"].map(|address| address.parse().unwrap());
        let interfaces = Interfaces::from([("eth0".to_owned(), addresses.to_vec())]);
        Founding::plan(&request, &interfaces).unwrap()
    }

    #[test]
    fn manager_listens_on_the_ip_family_that_it_advertises() {
        for (advertise, listen) in [("192.0.2.5", "0.0.0.0:2377"), ("2001:db8::5", "[::]:2377")] {
            let addresses = plan(advertise, &[]).addresses;
            assert_eq!(addresses.listen.to_string(), listen);
            assert_eq!(addresses.data_path.to_string(), advertise);
        }
    }

    #[test]
    fn ipv6_address_pool_is_added_to_the_default_ipv4_pool() {
        let pools = plan("192.0.2.5", &["fd12::/48"]).pools;
        let pools: Vec<_> = pools.iter().map(ToString::to_string).collect();
        assert_eq!(pools, ["fd12::/48", "10.0.0.0/8"]);
    }
}
