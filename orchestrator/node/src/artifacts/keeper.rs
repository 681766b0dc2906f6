//! Keeps the copies that the leader assigns to this node, reports them, and frees space.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, SystemTime};

use orch_content::{Blob, Digest, disk_space};
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::artifact::{AssignedArtifact, CopyState, Inventory, Redundancy, Standing};
use orch_core::tasks::agent::holdings::{Evidence, Holdings};
use orchd_loops::long_round;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Artifacts;
use super::image::digest_in;
use crate::engine::EngineError;

/// Interval of the checks that no event triggers: pruned images, lost blobs and free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval of reports without a change. They let the leader remove unused artifacts.
const REPORT_INTERVAL: Duration = Duration::from_secs(600);
/// A disk is low on space below this percentage.
const LOW_SPACE_PERCENT: u64 = 10;

type Assigned = BTreeMap<Digest, AssignedArtifact>;
/// Why copies could not be stored.
type Failures = BTreeMap<Digest, String>;

impl Artifacts {
    /// Never ends by itself.
    pub(crate) async fn keep(self) {
        let (failures, failed) = watch::channel(Failures::new());
        tokio::join!(
            self.fetch_copies(failures),
            self.report_and_sweep(failed),
            self.follow_versions()
        );
    }

    /// Waits until this node has other artifacts than `known`, or for the next check.
    async fn next_change(&self, known: &Assigned) {
        let mut assigned = self.assigned.clone();
        let changed =
            assigned.wait_for(|next| next.as_ref().is_some_and(|next| next.artifacts != *known));
        let changed = async {
            if changed.await.is_err() {
                std::future::pending().await
            }
        };
        drop(tokio::time::timeout(CHECK_INTERVAL, changed).await);
    }

    /// One at a time, so that spare copies leave bandwidth to tasks.
    async fn fetch_copies(&self, failures: watch::Sender<Failures>) {
        loop {
            let assignment = self.assignment();
            let mut failed = Failures::new();
            for (id, artifact) in assignment
                .artifacts
                .iter()
                .filter(|(_, artifact)| artifact.is_held)
            {
                match long_round(self.fetch_copy(id, &artifact.blobs)).await {
                    Ok(true) => self.changed.notify_one(),
                    Ok(false) => {}
                    Err(error)
                        if error.raw_os_error().is_some()
                            || error.kind() == io::ErrorKind::StorageFull =>
                    {
                        failed.insert(*id, error.to_string());
                    }
                    Err(error) => tracing::debug!(%id, %error, "cannot fetch a spare copy yet"),
                }
            }
            if failures.send_replace(failed.clone()) != failed {
                self.changed.notify_one();
            }
            self.next_change(&assignment.artifacts).await;
        }
    }

    /// Returns whether anything was missing.
    async fn fetch_copy(&self, id: &Digest, blobs: &[Blob]) -> io::Result<bool> {
        let error = match self.download("a spare copy", blobs, &|_| {}).await {
            Ok(downloaded) => return Ok(!downloaded.is_empty()),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(error),
            Err(error) => error,
        };
        let loaded = self.loaded_images().await.unwrap_or_default();
        let (_, name) = loaded
            .iter()
            .find(|(digest, _)| digest == id)
            .ok_or(error)?;
        self.engine
            .export_image(name, None, &self.store)
            .await
            .map(|_| true)
    }

    async fn report_and_sweep(&self, failed: watch::Receiver<Failures>) {
        // Without an assignment, everything would look unused.
        let mut assigned = self.assigned.clone();
        if assigned.wait_for(Option::is_some).await.is_err() {
            return;
        }
        let mut reported = self.client.reported();
        let mut due = Instant::now() + REPORT_INTERVAL;
        let mut loaded = Vec::new();
        let mut has_reported = false;
        let mut saved = self.load_holdings().await;
        let mut holdings = saved.clone();
        loop {
            let assignment = self.assignment();
            holdings.follow(&assignment, SystemTime::now().into());
            self.save_holdings(&holdings, &mut saved).await;
            loaded = self.loaded_images().await.unwrap_or(loaded);
            let failures = failed.borrow().clone();
            let inventory = self
                .inventory(&assignment, &holdings, &failures, &loaded)
                .await;
            let mut unused_images = BTreeSet::new();
            // Most nodes never have anything.
            has_reported |= inventory != Inventory::default();
            let is_due = inventory.is_low_on_space || Instant::now() >= due;
            if has_reported && (reported.lacks(&inventory) || is_due) {
                match self.client.report_artifacts(&inventory).await {
                    Ok(verdict) => {
                        let (standing, now) = (verdict.standing, SystemTime::now().into());
                        self.release(holdings.settle(&inventory, &standing, now))
                            .await;
                        due = Instant::now() + report_interval(&inventory, &standing);
                        unused_images = verdict.unused_images;
                        reported.note(inventory);
                    }
                    Err(error) => tracing::debug!(%error, "artifacts are not reported yet"),
                }
            }
            self.save_holdings(&holdings, &mut saved).await;
            let evidence = Evidence::new(&self.assignment(), &holdings, unused_images);
            long_round(self.sweep(evidence, &loaded)).await;
            tokio::select! {
                () = self.changed.notified() => {}
                () = self.next_change(&assignment.artifacts) => {}
            }
        }
    }

    async fn inventory(
        &self,
        assignment: &Assignment,
        holdings: &Holdings,
        failures: &Failures,
        loaded: &[(Digest, String)],
    ) -> Inventory {
        let mut inventory = Inventory {
            copies: self.copies(&assignment.artifacts, failures).await,
            loaded: loaded.iter().map(|(digest, _)| *digest).collect(),
            is_low_on_space: !loaded.is_empty() && self.is_low_on_space().await,
            ..Inventory::default()
        };
        for (id, blobs) in Vec::from_iter(holdings.former(assignment)) {
            inventory.former.insert(*id);
            if !blobs.is_empty() && self.has_all(blobs).await {
                inventory.offered.insert(*id);
            }
        }
        inventory
    }

    async fn has_all(&self, blobs: &[Blob]) -> bool {
        let missing = self.missing(blobs).await;
        missing.is_ok_and(|missing| missing.is_empty())
    }

    async fn copies(
        &self,
        assigned: &Assigned,
        failures: &Failures,
    ) -> BTreeMap<Digest, CopyState> {
        let mut copies = BTreeMap::new();
        for (id, artifact) in assigned.iter().filter(|(_, artifact)| artifact.is_held) {
            let is_stored = self.has_all(&artifact.blobs).await;
            let state = match failures.get(id) {
                _ if is_stored => CopyState::Stored,
                Some(reason) => CopyState::Failed(reason.clone()),
                None => CopyState::Pending,
            };
            copies.insert(*id, state);
        }
        copies
    }

    /// The images that orchd has loaded, with their names.
    async fn loaded_images(&self) -> Result<Vec<(Digest, String)>, EngineError> {
        let names = self
            .engine
            .image_tags()
            .await?
            .into_iter()
            .flat_map(|(_, tags)| tags);
        Ok(names
            .filter_map(|name| Some((digest_in(&name)?, name)))
            .collect())
    }

    async fn is_low_on_space(&self) -> bool {
        let described = self.engine.describe_with_folders().await;
        let directories = described
            .map(|(_, directories)| directories)
            .unwrap_or_default();
        let measuring = self.on_disk(move |_| {
            let mut disks = directories
                .iter()
                .filter_map(|directory| disk_space(directory));
            Ok(disks.any(|(free, total)| free < total / 100 * LOW_SPACE_PERCENT))
        });
        measuring.await.unwrap_or(false)
    }
}

/// A copy that the cluster may still need is offered again soon.
fn report_interval(inventory: &Inventory, standing: &Standing) -> Duration {
    let is_needed = |id| standing.known.get(id) == Some(&Redundancy::TooFew);
    match inventory.offered.iter().any(is_needed) {
        true => CHECK_INTERVAL,
        false => REPORT_INTERVAL,
    }
}
