//! Compares the files that later passes have written with the source's, and sends those that differ
//! again. A file that is at rest is compared while the tasks run, so that it adds no downtime.

use anyhow::{Context as _, anyhow};
use orch_core::objects::Content;

use super::{Copier, Fault};
use crate::volumes::on_disk;
use crate::volumes::transfer::digest::{self, Digest};
use crate::volumes::transfer::protocol::{Action, Mode};
use crate::volumes::transfer::suspects;
use crate::volumes::transfer::unverified::Comparison;

/// Paths in one request, which must stay below the limit of a message.
const BATCH: usize = 20_000;

impl Copier {
    /// Returns a file that differs even after it was sent whole. While tasks run, `since` names the
    /// scan before this pass.
    pub(super) async fn verify(&mut self, since: Option<u64>) -> Result<Option<Content>, Fault> {
        let damaged = self.find_damaged(&self.unverified.paths(), since).await?;
        let Some(first) = damaged.first() else {
            return Ok(None);
        };
        tracing::warn!(
            volume = self.name,
            files = damaged.len(),
            first = digest::shown(first),
            "copied files differ from the source, and are sent again"
        );
        let (copy, paths) = (self.layout.partial(&self.operation), damaged.clone());
        on_disk(move || suspects::delete(&copy, &paths)).await?;
        self.receive(Mode::Tree, Vec::new(), since.is_none())
            .await?;
        Ok(self.find_damaged(&damaged, since).await?.into_iter().next())
    }

    async fn find_damaged(
        &mut self,
        paths: &[Content],
        since: Option<u64>,
    ) -> Result<Vec<Content>, Fault> {
        let mut damaged = Vec::new();
        for batch in paths.chunks(BATCH) {
            let comparisons = match since {
                Some(_) => self.compare_resting(batch, since).await?,
                None => self.compare_all(batch).await?,
            };
            damaged.extend(self.unverified.settle(comparisons, since.is_none()));
        }
        Ok(damaged)
    }

    /// Both ends read at the same time.
    async fn compare_all(&self, paths: &[Content]) -> Result<Vec<Comparison>, Fault> {
        let (source, copy) =
            tokio::try_join!(self.source_digests(paths, None), self.copy_digests(paths))?;
        Ok(comparisons(paths.to_vec(), source, copy))
    }

    /// The source goes first, so that neither end reads a large file that keeps changing.
    async fn compare_resting(
        &self,
        paths: &[Content],
        since: Option<u64>,
    ) -> Result<Vec<Comparison>, Fault> {
        let source = self.source_digests(paths, since).await?;
        let found = paths.iter().cloned().zip(source);
        let resting = found.filter(|(_, digest)| *digest != Digest::Changed);
        let (paths, source): (Vec<Content>, Vec<Digest>) = resting.unzip();
        let copy = self.copy_digests(&paths).await?;
        Ok(comparisons(paths, source, copy))
    }

    async fn source_digests(
        &self,
        paths: &[Content],
        since: Option<u64>,
    ) -> Result<Vec<Digest>, Fault> {
        let action = Action::Digest {
            paths: paths.to_vec(),
            since,
        };
        let (digests, _) = self.request::<Vec<Digest>>(action).await?;
        if digests.len() != paths.len() {
            let (sent, asked) = (digests.len(), paths.len());
            return Err(anyhow!("the source has sent {sent} digests for {asked} files").into());
        }
        Ok(digests)
    }

    async fn copy_digests(&self, paths: &[Content]) -> Result<Vec<Digest>, Fault> {
        let copy = self.layout.partial(&self.operation);
        let reading = digest::read(&self.volumes.options, copy, paths.to_vec(), |_, _| true);
        Ok(reading.await.context("cannot read the copy")?)
    }
}

fn comparisons(paths: Vec<Content>, source: Vec<Digest>, copy: Vec<Digest>) -> Vec<Comparison> {
    let rows = paths.into_iter().zip(source).zip(copy);
    rows.map(|((path, source), copy)| Comparison { path, source, copy })
        .collect()
}
