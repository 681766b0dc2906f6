//! Reads a repository for the leader: looks for earlier backups, or verifies a snapshot.

use anyhow::{Context as _, Result, bail};
use orch_core::objects::Repository;
use orch_core::objects::operation::{Check, Expectation, Goal, OperationEvent, SnapshotChoice};
use orch_core::volumes::snapshots::{Catalog, Viewpoint};
use orch_units::decimal_size;

use super::restic::{Failure, IfMissing, Restic};
use crate::volumes::worker::Worker;

/// All snapshots of a repository that can be read.
pub(crate) async fn catalog(restic: &Restic) -> Result<Catalog> {
    let listing = restic.readable_snapshots(&[]).await?;
    Ok(Catalog::new(&listing.snapshots, listing.unreadable))
}

impl Worker {
    pub(crate) async fn check(&self, check: &Check) -> Result<()> {
        let repository = self.repository(&check.subject.secret)?;
        let event = match check.goal {
            Goal::Survey(expected) => self.survey(&check.subject, repository, expected).await?,
            Goal::Verify => self.verify(&check.subject, repository).await?,
        };
        self.report(self.phase(), event).await;
        Ok(())
    }

    async fn survey(
        &self,
        subject: &SnapshotChoice,
        repository: Repository,
        expected: Expectation,
    ) -> Result<OperationEvent> {
        let _job = self.volumes.jobs.surveys.acquire().await?;
        let options = &self.volumes.options;
        let restic = match expected {
            Expectation::Create => Restic::open(options, repository, IfMissing::Create).await?,
            Expectation::Exists | Expectation::Optional => Restic::new(options, repository).await?,
        };
        let catalog = match catalog(&restic).await {
            Err(error)
                if expected == Expectation::Optional
                    && matches!(error.downcast_ref(), Some(Failure::NoRepository(_))) =>
            {
                Catalog::default()
            }
            read => read?,
        };
        if let Some(gap) = catalog.gap() {
            bail!(gap);
        }
        let earlier = Viewpoint::from(subject).earlier(&catalog);
        Ok(OperationEvent::Surveyed(
            earlier.map(|snapshot| snapshot.summary()),
        ))
    }

    async fn verify(
        &self,
        subject: &SnapshotChoice,
        repository: Repository,
    ) -> Result<OperationEvent> {
        let waiting = || "waiting for other verifications".to_owned();
        let _job = self
            .with_progress(waiting, self.volumes.jobs.verifications.acquire())
            .await?;
        // The node that restores the volume after a loss has no cache either.
        let restic = Restic::new(&self.volumes.options, repository)
            .await?
            .without_cache();
        let listing = || "listing the snapshots".to_owned();
        let catalog = self.with_progress(listing, catalog(&restic)).await?;
        let snapshot = Viewpoint::from(subject).choose_for_verification(&catalog)?;
        let progress = || {
            let read = decimal_size(restic.bytes_done());
            restic.with_last_error(format!("reading snapshot {:.8}: {read}", snapshot.id))
        };
        let reading = restic.read_back(&snapshot.id);
        let read = self.with_progress(progress, reading).await;
        Ok(OperationEvent::Verified {
            bytes: read.with_context(|| snapshot.describe())?,
            snapshot: snapshot.summary(),
        })
    }
}
