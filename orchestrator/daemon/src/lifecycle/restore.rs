//! `swarm restore`: continues a cluster from a backup.

use std::net::SocketAddr;
use std::time::SystemTime;

use orch_core::base::ids::NodeId;
use orch_core::control::{self, Successor};
use orch_core::objects::Cluster;
use orch_core::objects::node::Role;
use orch_core::store::{Entropy, State, Tx};
use orchd_cluster::{manager, raft};
use orchd_link::client;
use orchd_trust::pki::ca::{self, CertificateAuthority};
use orchd_trust::pki::credentials::{Credentials, NodeKey};
use orchd_trust::pki::{Identity, signing, token};
use orchd_trust::seal::UnlockKey;

use super::super::addresses::Addresses;
use super::super::state_dir::StoredMembership;
use super::super::{LifecycleError, Membership, RestoreRequest, address, preflight};
use super::init::own_address;
use super::{JOIN_PATIENCE, Owner, Running, failed};

impl Owner {
    /// Makes this host the only manager of the cluster in a backup.
    pub(super) async fn restore(
        &mut self,
        request: RestoreRequest,
    ) -> Result<NodeId, LifecycleError> {
        self.check_outside()?;
        let addresses = request
            .addresses
            .find_unconfirmed(&address::interfaces()?, None)?;
        let state = &request.backup.state;
        let cluster = state.cluster().ok_or_else(|| {
            LifecycleError::Failed("this backup holds no swarm: use another one".to_owned())
        })?;
        let role = preflight::Role {
            data_path_port: cluster.data_path_port,
            manager_port: Some(addresses.listen.port()),
            ranges: cluster.address_pools.clone(),
            clock: None,
        };
        self.context.host.check(role).await?;
        self.publish(Membership::Pending);
        let began = match self.begin_again(&request, cluster, addresses).await {
            Ok(stored) => {
                let running = Running::resume(self.context.clone(), &self.dir, &stored).await;
                alone(running).await.map(|running| (running, stored))
            }
            Err(error) => Err(error),
        };
        let (running, stored) = began.inspect_err(|_| self.undo())?;
        if !running.joined(JOIN_PATIENCE).await {
            tracing::warn!("this node is not ready yet");
        }
        let node = stored.node_id.clone();
        tracing::warn!(%node, cluster = %stored.cluster_id, "restored a swarm on this node");
        self.runs(running, stored);
        Ok(node)
    }

    /// Writes all files of a manager of this cluster.
    async fn begin_again(
        &mut self,
        request: &RestoreRequest,
        cluster: &Cluster,
        addresses: Addresses,
    ) -> Result<StoredMembership, LifecycleError> {
        let state = &request.backup.state;
        let description = self.describe_host(addresses.data_address()).await?;
        let raft_id = rand::random_range(1..=u64::MAX);
        let host = Successor {
            description,
            address: addresses.advertise.ip(),
            raft_id,
            manager_address: addresses.advertise,
        };
        let mut entropy = Entropy::from_seed(rand::random());
        let mut tx = Tx::new(state, manager::now(), &mut entropy);
        if let Some(egress) = request.rehearsal {
            let root_ca = ca::new_root(SystemTime::now())?;
            let tokens = token::new_tokens(CertificateAuthority::open(&root_ca)?.root().digest());
            control::begin_rehearsal(&mut tx, root_ca, tokens, egress)?;
        }
        let node = match &request.origin {
            Some(origin) => control::restore_snapshot(&mut tx, host, origin)?,
            None => control::restore(&mut tx, host)?,
        };
        let restored = tx.cluster().cloned();
        let changes = tx.into_changes();
        let credentials = certify(restored.as_deref().unwrap_or(cluster), &node).await?;
        if request.rehearsal.is_none()
            && let Some(alive) = client::one_alive(&credentials, &managers(state)).await?
        {
            return Err(LifecycleError::StillAlive(alive));
        }
        let unlock_key = cluster.unlock_key.as_deref().map(str::parse::<UnlockKey>);
        let unlock_key = unlock_key.transpose().map_err(|e| failed(e.into()))?;
        self.dir.begin_seal(unlock_key)?;
        let seal = self.dir.seal()?;
        credentials.save(&self.dir.certs(), seal)?;
        raft::restore(&self.dir.raft(), seal, raft_id, state.clone(), changes)
            .map_err(|e| LifecycleError::Failed(e.to_string()))?;
        let stored = StoredMembership {
            managers: vec![(node.clone(), addresses.advertise)],
            node_id: node,
            cluster_id: cluster.id.clone(),
            manager: true,
            addresses,
            wanted_addresses: request.addresses.clone(),
            data_path_port: cluster.data_path_port,
            joined_at: Some(own_address(addresses.listen)),
            named_managers: Vec::new(),
        };
        self.dir.save(&stored).map_err(failed)?;
        Ok(stored)
    }
}

/// Fails if the manager's part does not run: there is no other manager.
async fn alone(running: Result<Running, LifecycleError>) -> Result<Running, LifecycleError> {
    let running = running?;
    if let Err(error) = running.managed() {
        running.stop().await;
        return Err(error);
    }
    Ok(running)
}

/// Gets a manager's certificate from the authority of the cluster in the backup.
async fn certify(cluster: &Cluster, node: &NodeId) -> Result<Credentials, LifecycleError> {
    let identity = Identity {
        node: node.clone(),
        role: Role::Manager,
        cluster: cluster.id.clone(),
    };
    let key = NodeKey::generate()?;
    // An external authority must accept this request from a host without a certificate.
    let issued = signing::sign(cluster, &key.request()?, &identity, None).await?;
    Ok(Credentials::new(&key, issued)?)
}

/// Addresses of the managers in the backup.
fn managers(state: &State) -> Vec<SocketAddr> {
    let managers = state.nodes().filter_map(|node| node.manager.as_ref());
    managers.map(|manager| manager.address).collect()
}
