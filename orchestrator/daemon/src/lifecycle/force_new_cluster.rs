//! `swarm init --force-new-cluster`: one manager continues alone.

use std::path::PathBuf;

use orch_core::base::ids::NodeId;
use orch_core::control;
use orch_core::store::{Entropy, Tx};
use orchd_cluster::{manager, raft};
use orchd_trust::seal::Seal;

use super::super::state_dir::StoredMembership;
use super::super::{ForceNewClusterRequest, LifecycleError, Membership};
use super::{JOIN_PATIENCE, Owner, failed};

impl Owner {
    /// Makes a raft group of this manager alone. Its node stops meanwhile; containers and the data
    /// plane stay as they are.
    pub(super) async fn force_new_cluster(
        &mut self,
        request: ForceNewClusterRequest,
    ) -> Result<NodeId, LifecycleError> {
        let stored = self.dir.membership().map_err(failed)?;
        let stored = stored.ok_or(LifecycleError::NotManager)?;
        if !stored.manager {
            return Err(LifecycleError::NotManager);
        }
        let known = [
            stored.addresses.advertise.to_string(),
            stored.addresses.advertise.ip().to_string(),
        ];
        let advertise = &request.advertise;
        if !advertise.is_empty() && !known.contains(advertise) {
            return Err(LifecycleError::BadAddress(format!(
                "this manager's address is {} and cannot be changed with --force-new-cluster; use \
                 \"orchctl swarm set-address\" first",
                stored.addresses.advertise
            )));
        }
        // This fails for a locked manager, which then stays as it is.
        self.dir.read_seal(None)?;
        self.publish(Membership::Pending);
        if let Some((running, _)) = self.running.take() {
            running.stop().await;
        }
        let node = stored.node_id.clone();
        let outcome = self.go_on_alone(stored, request).await;
        // With the new log, or with the old one if that could not be rewritten.
        self.resume().await;
        outcome?;
        if let Some((running, _)) = &self.running
            && !running.joined(JOIN_PATIENCE).await
        {
            tracing::warn!("this node is not ready yet");
        }
        Ok(node)
    }

    async fn go_on_alone(
        &self,
        mut stored: StoredMembership,
        request: ForceNewClusterRequest,
    ) -> Result<(), LifecycleError> {
        let (log, seal, of) = (self.dir.raft(), self.dir.seal()?.clone(), stored.clone());
        let rewriting = tokio::task::spawn_blocking(move || rewrite(log, &seal, &of, request));
        rewriting
            .await
            .map_err(|e| LifecycleError::Failed(e.to_string()))?
            .map_err(|e| {
                LifecycleError::Failed(format!("cannot make the manager the only one: {e}"))
            })?;
        stored.managers = vec![(stored.node_id.clone(), stored.addresses.advertise)];
        stored.joined_at = None;
        self.dir.save(&stored).map_err(failed)?;
        tracing::warn!(node = %stored.node_id, "this node is now the only manager of its swarm");
        Ok(())
    }
}

fn rewrite(
    log: PathBuf,
    seal: &Seal,
    stored: &StoredMembership,
    request: ForceNewClusterRequest,
) -> Result<(), raft::RaftError> {
    let member = rand::random_range(1..=u64::MAX);
    raft::force_new_cluster(&log, seal, member, |state| {
        let mut entropy = Entropy::from_seed(rand::random());
        let mut tx = Tx::new(state, manager::now(), &mut entropy);
        control::force_new_cluster(&mut tx, &stored.node_id, member, stored.addresses.advertise)?;
        control::set_address_pools(&mut tx, request.address_pools, request.subnet_size)?;
        Ok(tx.into_changes())
    })
}
