//! Locks this manager's keys with the swarm's unlock key, or unlocks them, as the swarm's settings
//! say.

use std::time::Duration;

use orch_core::store::State;
use orchd_cluster::manager::ManagerHandle;
use orchd_trust::seal::{Seal, UnlockKey};

/// Pause before another attempt.
const RETRY: Duration = Duration::from_secs(1);

/// Follows the swarm for as long as the manager runs.
pub(super) async fn follow(manager: ManagerHandle, seal: Seal) {
    // The state that a manager has at its start may be old. Its unlock key may have been replaced
    // since, so that no user has it any more.
    while manager.current().await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
    let mut states = manager.watch();
    loop {
        let state = states.borrow_and_update().clone();
        if let Err(error) = handle(&state, &seal) {
            let error = format!("{error:#}");
            tracing::error!(
                error,
                "cannot apply the swarm's autolock setting to the keys"
            );
            tokio::time::sleep(RETRY).await;
        } else if states.changed().await.is_err() {
            return;
        }
    }
}

fn handle(state: &State, seal: &Seal) -> anyhow::Result<()> {
    // A new manager does not have the swarm's settings yet.
    let Some(cluster) = state.cluster() else {
        return Ok(());
    };
    let key = cluster.unlock_key.as_deref();
    let key = key.map(str::parse::<UnlockKey>).transpose()?;
    if seal.lock(key.as_ref())? {
        tracing::info!(locked = key.is_some(), "re-encrypted the keys");
    }
    Ok(())
}
