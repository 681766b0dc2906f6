//! Keeps the copies that the leader assigns to this node, reports them, and frees space.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use orch_content::{Blob, Digest, disk_space};
use orch_core::objects::artifact::{AssignedArtifact, CopyState, Inventory};
use orch_core::objects::options::files::{FilesMode, VolumeFiles};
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
            self.report(failed),
            self.free_space()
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
                match self.fetch_copy(id, &artifact.blobs).await {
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
            .export_image(name, &self.store)
            .await
            .map(|_| true)
    }

    async fn report(&self, failed: watch::Receiver<Failures>) {
        let mut reported = self.client.reported();
        let mut due = Instant::now() + REPORT_INTERVAL;
        let mut loaded = Vec::new();
        let mut has_reported = false;
        loop {
            let assignment = self.assignment();
            loaded = self.loaded_images().await.unwrap_or(loaded);
            let failures = failed.borrow().clone();
            let inventory = Inventory {
                copies: self.copies(&assignment.artifacts, &failures).await,
                loaded: loaded.iter().map(|(digest, _)| *digest).collect(),
                is_low_on_space: !loaded.is_empty() && self.is_low_on_space().await,
            };
            // Most nodes never have anything, and an older leader does not know the call.
            has_reported |= inventory != Inventory::default();
            if has_reported
                && (reported.lacks(&inventory)
                    || inventory.is_low_on_space
                    || Instant::now() >= due)
            {
                match self.client.report_artifacts(&inventory).await {
                    Ok(removable) => {
                        reported.note(inventory);
                        due = Instant::now() + REPORT_INTERVAL;
                        self.remove_images(&loaded, &removable).await;
                    }
                    Err(error) => tracing::debug!(%error, "artifacts are not reported yet"),
                }
            }
            tokio::select! {
                () = self.changed.notified() => {}
                () = self.next_change(&assignment.artifacts) => {}
            }
        }
    }

    async fn copies(
        &self,
        assigned: &Assigned,
        failures: &Failures,
    ) -> BTreeMap<Digest, CopyState> {
        let mut copies = BTreeMap::new();
        for (id, artifact) in assigned.iter().filter(|(_, artifact)| artifact.is_held) {
            let is_stored = self
                .missing(&artifact.blobs)
                .await
                .is_ok_and(|blobs| blobs.is_empty());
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

    async fn remove_images(&self, loaded: &[(Digest, String)], removable: &BTreeSet<Digest>) {
        for (_, name) in loaded
            .iter()
            .filter(|(digest, _)| removable.contains(digest))
        {
            // The engine refuses while a container of the task history has the image.
            if self.engine.remove_image(name).await.is_ok() {
                tracing::info!(
                    image = name,
                    "removed an unused image, because the disk is low on space"
                );
            }
        }
    }

    /// Removes the blobs and read-only volumes that nothing here needs.
    async fn free_space(&self) {
        // Without an assignment, everything would look unused.
        drop(
            self.assigned
                .clone()
                .wait_for(Option::is_some)
                .await
                .map(drop),
        );
        let mut previous = Assigned::new();
        loop {
            let assignment = self.assignment();
            let digests = |artifact: &AssignedArtifact| {
                Vec::from_iter(artifact.blobs.iter().map(|blob| blob.digest))
            };
            let in_use: BTreeSet<Digest> =
                assignment.artifacts.values().flat_map(digests).collect();
            let dropped = previous
                .iter()
                .filter(|(id, old)| old.is_held && !assignment.artifacts.contains_key(id));
            let dropped: Vec<Digest> = dropped.flat_map(|(_, old)| digests(old)).collect();
            let sweeping = self.on_disk(move |store| {
                dropped.iter().for_each(|digest| store.release(digest));
                store.sweep(&in_use)
            });
            if let Err(error) = sweeping.await {
                tracing::warn!(%error, "cannot remove unused blobs");
            }
            self.remove_unused_volumes().await;
            previous.clone_from(&assignment.artifacts);
            self.next_change(&previous).await;
        }
    }

    async fn remove_unused_volumes(&self) {
        for volume in self.engine.volumes().await.unwrap_or_default() {
            let is_used = |archive| {
                let tasks = &self.assignment().tasks;
                tasks
                    .iter()
                    .any(|task| task.spec.container.archives().any(|id| id == archive))
            };
            let files = VolumeFiles::from_labels(&volume.labels).ok().flatten();
            if files
                .is_some_and(|files| files.mode == FilesMode::ReadOnly && !is_used(files.archive))
            {
                // If a container still has it, the next check removes it.
                drop(self.engine.remove_volume(&volume.name).await);
            }
        }
    }
}
