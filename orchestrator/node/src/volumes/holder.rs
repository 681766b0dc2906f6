//! Keeps one idle container on the volumes that [`volumes_to_hold`] names.
//!
//! It is in the way of a removal only. Moves, restores and `adopt` rename a volume's directory,
//! which a bind mount does not prevent, so the volume stays protected during those.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use orch_core::tasks::agent::holder::volumes_to_hold;
use orchd_loops::{round, tick};
use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};
use tokio::time::{sleep, timeout};

use super::{Volumes, on_disk};
use crate::engine::Holder;

/// A holder that a user has stopped or removed returns within this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The pause between two rounds, so that the volumes of a deployment share a replacement.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a stopping task or an operation waits for the holder.
const HOLD_TIMEOUT: Duration = Duration::from_secs(30);

/// What this node knows about its holder.
pub(super) struct Holding {
    /// Has one permit. A holder that is created during a removal would create the volume again.
    changing: Semaphore,
    /// The volumes that were last seen to be held.
    held: watch::Sender<BTreeSet<String>>,
    /// Tells the loop that the engine may have a new volume.
    pub created: Notify,
}

impl Default for Holding {
    fn default() -> Self {
        Self {
            changing: Semaphore::new(1),
            held: watch::Sender::default(),
            created: Notify::new(),
        }
    }
}

impl Volumes {
    /// Never ends by itself.
    pub(super) async fn hold(&self) {
        // Without an assignment, the holder would look unneeded.
        self.until(|_| true).await;
        let (mut is_known, mut failures) = (false, 0_u32);
        loop {
            let held = self.holding.held.borrow().clone();
            let wanted = volumes_to_hold(&self.assignment());
            if !is_known || !wanted.is_empty() || !held.is_empty() {
                let error = round(self.update_holder()).await.err();
                is_known = error.is_none();
                failures = if is_known {
                    0
                } else {
                    failures.saturating_add(1)
                };
                if let Some(error) = error
                    && !wanted.is_empty()
                    && failures.is_power_of_two()
                {
                    tracing::warn!(%error, "cannot protect volumes from a prune");
                }
            }
            sleep(PAUSE).await;
            tokio::select! {
                () = self.holding.created.notified() => {}
                () = self.until(|next| volumes_to_hold(next) != wanted) => {}
                () = tick::wait(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Holds those of these volumes that need it, without waiting for the loop's next round.
    ///
    /// Call this before a task stops, and before a new copy is complete. A task can stop
    /// right after its deployment, and a small volume moves in less than a [`PAUSE`].
    pub(crate) async fn hold_now(&self, volumes: &BTreeSet<String>) {
        let held = self.holding.held.borrow().clone();
        let unheld = volumes - &held;
        if unheld.is_empty() || unheld.is_disjoint(&volumes_to_hold(&self.assignment())) {
            return;
        }
        let updated = timeout(HOLD_TIMEOUT, self.update_holder()).await;
        if let Err(error) = updated.map_err(anyhow::Error::from).flatten() {
            tracing::warn!(volumes = ?unheld, %error, "cannot protect volumes from a prune");
        }
    }

    /// Lets go of these volumes until the result is dropped.
    pub(super) async fn let_go(&self, names: &BTreeSet<String>) -> Result<SemaphorePermit<'_>> {
        let permit = self.holding.changing.acquire().await?;
        let holders = self.engine.holders().await?;
        if holders
            .iter()
            .any(|holder| !holder.volumes.is_disjoint(names))
        {
            self.replace_holders(holders, names).await?;
        }
        Ok(permit)
    }

    async fn update_holder(&self) -> Result<()> {
        let _permit = self.holding.changing.acquire().await?;
        self.replace_holders(self.engine.holders().await?, &BTreeSet::new())
            .await
    }

    /// Leaves one holder with the right volumes, or none. The others go only once that one runs.
    async fn replace_holders(&self, mut old: Vec<Holder>, except: &BTreeSet<String>) -> Result<()> {
        let wanted = match self.assigned.borrow().as_deref() {
            Some(assignment) => volumes_to_hold(assignment),
            None => BTreeSet::from_iter(old.iter().flat_map(|holder| holder.volumes.clone())),
        };
        let wanted = self.mountable(&wanted - except).await?;
        let is_right = |holder: &Holder| holder.is_running && holder.volumes == wanted;
        if let Some(index) = old.iter().position(is_right) {
            old.swap_remove(index);
        } else if !wanted.is_empty() {
            self.engine.start_holder(&wanted).await?;
        }
        for holder in old {
            self.engine.remove_container(&holder.id).await?;
        }
        self.holding.held.send_replace(wanted);
        Ok(())
    }

    /// One volume that cannot be mounted would keep the holder of all others from starting. With
    /// driver options, that depends on a device or a server, whose data no prune deletes.
    async fn mountable(&self, names: BTreeSet<String>) -> Result<BTreeSet<String>> {
        if names.is_empty() {
            return Ok(names);
        }
        let mut listed = self.engine.volumes().await?;
        listed.retain(|found| names.contains(&found.name) && found.is_local && !found.has_options);
        let locks = self.locks.clone();
        let checking = on_disk(move || {
            // The directory is missing for a moment while another copy is put in its place.
            listed.retain(|found| {
                found.directory.0.is_dir()
                    || locks.try_acquire(found.name.clone()).is_none()
                    || found.directory.0.is_dir()
            });
            Ok(listed.into_iter().map(|found| found.name).collect())
        });
        Ok(checking.await?)
    }
}
