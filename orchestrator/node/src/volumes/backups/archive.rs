//! Uploads a copy that a restore has replaced, reads it back, and remembers that as the proof that
//! its deletion needs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use orch_core::base::ids::CopyId;
use orch_core::objects::disk::{DiskCopy, DiskState};
use orch_core::objects::operation::OperationEvent;
use orch_core::objects::replaced::Archive;
use orch_core::volumes::snapshots::{self, Upload};

use super::restic::{Deletions, IfMissing, NewSnapshot, Restic, Tree};
use crate::volumes::worker::Worker;
use crate::volumes::{Layout, Volumes, on_disk};

/// Inodes may store whole seconds, so a second write within this time may leave no trace.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// Says that a snapshot has what a copy had in some state.
#[derive(Clone)]
pub(crate) struct Proof {
    restic: Arc<Restic>,
    snapshot: String,
    content: Content,
}

/// Tells the states of one copy apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Content {
    generation: u64,
    fingerprint: u64,
}

/// By copy and volume. After a restart of orchd, a copy is uploaded again before it expires.
pub(crate) type Proofs = Arc<Mutex<BTreeMap<(CopyId, String), Proof>>>;

impl Volumes {
    pub(crate) fn proofs(&self) -> MutexGuard<'_, BTreeMap<(CopyId, String), Proof>> {
        self.proofs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Content {
    async fn of(layout: &Layout, copy: &DiskCopy) -> Result<Self> {
        let (layout, id) = (layout.clone(), copy.id.clone());
        Ok(Self {
            generation: copy.generation(),
            fingerprint: on_disk(move || Ok(layout.fingerprint(&id))).await?,
        })
    }
}

impl Proof {
    /// Whether the copy is unchanged, and the repository still lists the snapshot.
    pub(crate) async fn holds(&self, layout: &Layout, copy: &DiskCopy) -> Result<bool> {
        Ok(Content::of(layout, copy).await? == self.content
            && self.restic.has_snapshot(&self.snapshot).await?)
    }
}

impl Worker {
    pub(crate) async fn archive(&self, archive: &Archive) -> Result<()> {
        // No backup or restore waits for it.
        let _job = self.volumes.jobs.verifications.acquire().await?;
        let (name, repository) = (&archive.volume, self.repository(&archive.secret)?);
        let (layout, copy) = self.replaced_copy(archive).await?;
        let content = Content::of(&layout, &copy).await?;
        let opening = Restic::open(&self.volumes.options, repository, IfMissing::Fail);
        let restic = tokio::join!(opening, tokio::time::sleep(CLOCK_MARGIN)).0?;
        if let Some(flaw) = restic.flaw_in(&layout.directory_of(&copy.id)).await? {
            bail!(flaw);
        }

        let upload = Upload {
            id: CopyId::from_random(rand::random()),
            stamp: Some(archive.stamp.clone()),
        };
        let host = snapshots::host(archive.stamp.writer.id());
        let snapshot = NewSnapshot {
            tree: Tree::Volume(layout.directory_of(&copy.id)),
            host: host.clone(),
            tags: upload.tags_of_replaced(archive, copy.lineage.as_ref().map(|it| &it.timeline)),
            time: archive.time,
            deletions: Deletions::Fail,
            parent: None,
        };
        let snapshot = restic.back_up(snapshot).await?;
        let bytes = restic
            .read_back(&snapshot)
            .await
            .context("cannot read it back")?;

        // An undo may have given the copy to tasks meanwhile, or a move its directory to another.
        let (_, now) = self.replaced_copy(archive).await?;
        ensure!(
            now.is_in_place == copy.is_in_place && Content::of(&layout, &now).await? == content,
            "it has changed during the upload"
        );
        let tags = upload.receipt_tags(&BTreeMap::from([(name.clone(), bytes)]));
        let receipt = self.receipt(host, tags, archive.time).await?;
        restic
            .back_up(receipt)
            .await
            .context("cannot mark it as complete")?;

        let proof = Proof {
            restic: Arc::new(restic),
            snapshot: snapshot.clone(),
            content,
        };
        self.volumes.proofs().insert((copy.id, name.clone()), proof);
        let event = OperationEvent::Saved {
            snapshots: BTreeMap::from([(name.clone(), snapshot)]),
            message: String::new(),
            pause: None,
            flaw: None,
        };
        self.report(self.phase(), event).await;
        Ok(())
    }

    /// The copy as it is on the disk, with the description that a restore needs beside it.
    async fn replaced_copy(&self, archive: &Archive) -> Result<(Layout, DiskCopy)> {
        let permit = self.volumes.locks.acquire(archive.volume.clone()).await?;
        let found = self.volumes.engine.volume(&archive.volume).await?;
        let layout = found
            .as_ref()
            .and_then(Layout::of)
            .context("the volume is gone")?;
        let (read, id) = (layout.clone(), archive.copy.clone());
        let reading = on_disk(move || {
            let _permit = permit;
            let disk = read.inventory()?.unwrap_or_default();
            // Without a lineage, a description would make the copy count as staged.
            let is_usable = |it: &&DiskCopy| it.state == DiskState::Retired && it.lineage.is_some();
            let copy = disk.copy(&id).filter(is_usable).cloned();
            if copy.as_ref().is_some_and(|it| !it.is_in_place) {
                read.describe_copy(&id)?;
            }
            Ok(copy)
        });
        let copy = reading
            .await?
            .context("the disk does not have it as a replaced copy")?;
        Ok((layout, copy))
    }
}
