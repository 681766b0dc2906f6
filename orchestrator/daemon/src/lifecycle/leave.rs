//! `swarm leave`: ends this host's membership.

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::managing::Managing;
use super::super::member::Running;
use super::super::state_dir::StoredMembership;
use super::super::{LifecycleError, Membership};
use super::{Owner, failed};

/// Time that a leaving manager gives the others to remove it from the raft group.
const DISMISSAL_PATIENCE: Duration = Duration::from_secs(10);
const RESTORE: &str = "The only way to restore a swarm that has lost consensus is to reinitialize \
                       it with `--force-new-cluster`. Use `--force` to suppress this message.";

impl Owner {
    /// Leaves the cluster and removes everything of it from this host.
    pub(super) async fn leave(&mut self, force: bool) -> Result<(), LifecycleError> {
        let stored = self.dir.membership();
        let running = self.running.as_ref();
        let demoted = running.is_some_and(|(running, _)| running.is_demoted());
        match &stored {
            Ok(None) => return Err(LifecycleError::NotMember),
            Ok(Some(_)) if self.is_locked() && !force => return Err(LifecycleError::LeavesLocked),
            Ok(Some(stored)) if stored.manager && !force && !demoted => {
                let running = self.running.as_ref().map(|(running, _)| running);
                return Err(LifecycleError::IsManager(consequence(running)));
            }
            // A damaged file does not show the role: only force may remove it.
            Err(error) if !force => return Err(LifecycleError::Failed(format!("{error:#}"))),
            Ok(Some(_)) | Err(_) => {}
        }
        self.publish(Membership::Pending);
        self.retry_at = None;
        if let Some((running, stored)) = self.running.take() {
            say_goodbye(&running, &stored).await;
            running.stop().await;
        }
        // From now on the engine can detach containers without an agent.
        self.context.driver.dismiss();
        let node = stored.as_ref().ok().and_then(Option::as_ref);
        let node = node.map(|membership| &membership.node_id);
        if let Err(error) = self.context.host.clean_up(node).await {
            let reason = format!("cannot remove the swarm's resources from this host: {error:#}");
            if !force {
                self.resume().await;
                return Err(LifecycleError::Failed(format!(
                    "{reason}. Try again, or use --force"
                )));
            }
            tracing::warn!(reason, "leaving anyway");
        }
        if let Err(error) = self.dir.clear() {
            // If the membership is still on the disk, this host has not left.
            self.resume().await;
            return Err(failed(error));
        }
        self.publish(Membership::Inactive);
        tracing::info!("left the swarm");
        Ok(())
    }
}

/// What may happen to the swarm when this manager leaves, in Docker's words.
fn consequence(running: Option<&Running>) -> String {
    match running.and_then(|running| running.managing.as_ref()) {
        None => format!("Doing so may lose the consensus of your cluster. {RESTORE}"),
        Some(managing) if is_last(managing) => {
            "Removing the last manager erases all current state of the swarm. Use `--force` to \
             ignore this message."
                .to_owned()
        }
        Some(_) => RESTORE.to_owned(),
    }
}

/// Whether it votes alone. One that has just joined does not vote yet.
fn is_last(managing: &Managing) -> bool {
    let group = managing.control.manager().group();
    group.voters == BTreeSet::from([managing.member])
}

/// Notifies the managers that this node leaves. A manager waits until the others have removed it
/// from the raft group. The last manager has no other one to notify.
async fn say_goodbye(running: &Running, stored: &StoredMembership) {
    let last = !running.is_demoted() && running.managing.as_ref().is_some_and(is_last);
    let Some(client) = running.client().filter(|_| !last) else {
        return;
    };
    let mut said = client.leave().await;
    if stored.manager && said.is_ok() {
        if !running.dismissed(DISMISSAL_PATIENCE).await {
            tracing::warn!("this manager is still in the raft group");
        }
        // Meanwhile this node had a session as a worker, so it has to report its leaving again.
        said = client.leave().await;
    }
    if let Err(error) = said {
        tracing::warn!(%error, "cannot tell a manager that this node leaves");
    }
}
