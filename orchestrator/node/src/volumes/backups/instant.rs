//! Completes the local copy of a backup or a clone at one instant, while no task writes.

use std::time::Duration;

use anyhow::{Result, anyhow};
use orch_core::objects::freeze::Freeze;
use orch_core::objects::operation::{OperationEvent, Phase};
use tokio::time::{Instant, timeout};

use super::freeze::Pause;
use crate::volumes::layout::sync_file_system;
use crate::volumes::on_disk;
use crate::volumes::transfer::copier::Copier;
use crate::volumes::worker::Worker;

/// How long frozen tasks wait for the other nodes of their checkpoint. That outlasts an election.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);
const APART: &str = "not at the instant of the project's other volumes, because a task or a node \
                     has failed or started meanwhile";

fn too_long(limit: Duration) -> anyhow::Error {
    anyhow!(
        "the tasks have resumed, because the copy was not complete within {limit:?}: raise \
         orch.volumes.backup.max-pause, or use orch.volumes.consistency=hook"
    )
}

/// The local copies of a backup. It has none if restic reads the live files.
#[derive(Default)]
pub(crate) struct Captured {
    /// Also empty after a restart of orchd.
    pub copiers: Vec<Copier>,
    /// How long the containers were frozen.
    pub pause: Option<Duration>,
    /// What the copies lack, although they have all files.
    pub flaw: Option<String>,
}

impl Worker {
    /// Completes a local copy while every container with one of the volumes is frozen.
    pub(crate) async fn copy_paused(&self, limit: Duration) -> Result<Captured> {
        let (mut copiers, ..) = self.pre_copy(true).await?;
        let flaw = self.save_memory().await;
        if self.freeze().is_some() {
            let ready = OperationEvent::Reached(Freeze::Ready);
            self.report(Phase::Preparing, ready).await;
            let waiting = || "waiting for the project's other volumes".to_owned();
            // A pass during this wait would keep the others' tasks frozen until it has ended.
            self.with_progress(waiting, self.reach_freeze(Freeze::Due))
                .await;
        }
        let (names, mut permits) = (&self.operation.copied_volumes(), Vec::new());
        for name in names {
            permits.push(self.volumes.locks.acquire(name.clone()).await?);
        }
        let (began, mut is_shared) = (Instant::now(), false);
        loop {
            let left = limit.saturating_sub(began.elapsed());
            let finishing = async {
                let sharing = timeout(RELEASE_TIMEOUT.min(left / 2), self.share_freeze());
                let (shared, passed) =
                    tokio::join!(sharing, self.pass(&mut copiers, "final pass", true));
                is_shared = shared == Ok(true);
                passed
            };
            match self.volumes.while_frozen(names, left, finishing).await? {
                Pause::Held => break,
                Pause::Disturbed => {
                    tracing::info!(?names, "a pause was disturbed, and is repeated")
                }
                Pause::Expired => return Err(too_long(limit)),
            }
        }
        Ok(Captured {
            copiers,
            pause: Some(began.elapsed()),
            flaw: flaw.or((!is_shared).then(|| APART.to_owned())),
        })
    }

    /// Call this while the tasks are frozen. Returns when all others of the checkpoint are too, or
    /// `false` if those may have resumed before.
    async fn share_freeze(&self) -> bool {
        let Some(step) = self.freeze() else {
            return true;
        };
        if step != Freeze::Due {
            return false;
        }
        let frozen = OperationEvent::Reached(Freeze::Frozen);
        self.report(Phase::Preparing, frozen).await;
        self.reach_freeze(Freeze::Released).await;
        true
    }

    fn freeze(&self) -> Option<Freeze> {
        let assignment = self.volumes.assignment();
        assignment.operations.get(&self.operation.id)?.freeze()
    }

    async fn reach_freeze(&self, step: Freeze) {
        let id = &self.operation.id;
        let reached = self.volumes.until(|next| {
            let operation = next.operations.get(id);
            operation.is_some_and(|it| it.freeze() >= Some(step))
        });
        reached.await;
    }

    pub(super) async fn copy_stopped(&self, limit: Duration) -> Result<Captured> {
        let mut captured = Captured::default();
        if self.phase() < Phase::Uploading {
            let (mut copiers, _) = self.copy_until_stopped(true).await?;
            let finished = timeout(limit, self.pass(&mut copiers, "final pass", true)).await;
            finished.map_err(|_| too_long(limit))??;
            for copier in &copiers {
                // The upload continues from this copy even after a power loss.
                let root = copier.layout().root().to_owned();
                on_disk(move || sync_file_system(&root)).await?;
            }
            self.done(Phase::Finishing, String::new(), None).await?;
            self.reach(Phase::Uploading).await;
            captured.copiers = copiers;
        }
        Ok(captured)
    }
}
