//! Decides which files a writable directory's volume has while several versions run on it.
//!
//! It has the version of the task that has started last. When the last task of that version has
//! ended, as a one-off or a failed job does, it returns to one that still runs.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use orch_content::Digest;
use orch_content::manifest::Manifest;
use orch_content::unpack::{Directory, Wanted};
use orch_core::networking::network::policy::ONE_OFF;
use orch_core::objects::Task;
use orch_core::objects::task::TaskOwner;
use orchd_loops::long_round;

use super::files::{volumes, wanted};
use super::{Artifacts, pins};
use crate::engine::LiveMount;

/// How often the tasks of a volume with several versions are listed.
const INTERVAL: Duration = Duration::from_secs(1);

/// The volumes that may have the files of several versions, with the archives of those.
#[derive(Debug, Clone, Default)]
pub(super) struct Mixed(Arc<Mutex<BTreeMap<String, BTreeSet<Digest>>>>);

impl Mixed {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, BTreeSet<Digest>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What happens to the files that a version lacks, and that a running task's version has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dropped {
    /// A deployed task must not run a migration, or import a module, that its commit has deleted.
    Deleted,
    /// A one-off, or a task that starts again in its container, takes nothing from the others.
    Spared,
}

impl Dropped {
    pub(super) fn at_start_of(task: &Task) -> Self {
        let is_one_off = match &task.owner {
            TaskOwner::Service { labels, .. } => labels.contains_key(ONE_OFF),
            TaskOwner::Attachment { .. } => false,
        };
        if is_one_off || task.container_origin.is_some() {
            Self::Spared
        } else {
            Self::Deleted
        }
    }
}

fn archives(mounts: &[LiveMount]) -> BTreeSet<Digest> {
    mounts.iter().map(|mount| mount.files.archive).collect()
}

impl Artifacts {
    /// Gives a volume the `version`, and leaves its running tasks their own. `permit` is the
    /// volume's lock, which must outlast the work on the disk.
    pub(super) async fn install<P: Send + 'static>(
        &self,
        name: &str,
        directory: &Directory,
        version: Wanted,
        dropped: Dropped,
        permit: P,
    ) -> io::Result<P> {
        let (directory, asked) = (directory.clone(), directory.clone());
        let mut others = Vec::new();
        if self.on_disk(move |_| asked.is_outdated(&version)).await? {
            others = self.live_mounts(name).await?;
            others.retain(|mount| mount.files.archive != version.archive);
        }
        let (mut manifests, mut spared) = (Vec::new(), BTreeMap::new());
        if dropped == Dropped::Spared {
            spared.extend(
                others
                    .iter()
                    .map(|mount| (mount.files.archive, mount.files)),
            );
        }
        for other in spared.into_values() {
            // A version whose archive is lost must not keep its successor from starting.
            match self.manifest(wanted(other)).await {
                Ok(manifest) => manifests.push(manifest),
                Err(error) => tracing::warn!(%error, name, "cannot spare a running task's files"),
            }
        }
        if !others.is_empty() {
            let all = &archives(&others) | &BTreeSet::from([version.archive]);
            self.mixed.lock().insert(name.to_owned(), all);
        }
        self.on_disk(move |store| {
            let archive = || store.open(&version.archive);
            directory.update_beside(&version, archive, &manifests, |replaced, install| {
                pins::keep_files(&directory.0, &others, replaced, install)
            })?;
            Ok(permit)
        })
        .await
    }

    async fn live_mounts(&self, name: &str) -> io::Result<Vec<LiveMount>> {
        self.engine
            .live_mounts(name)
            .await
            .map_err(io::Error::other)
    }

    async fn manifest(&self, version: Wanted) -> io::Result<Manifest> {
        let read = || {
            self.on_disk(move |store| Manifest::read(BufReader::new(store.open(&version.archive)?)))
        };
        match read().await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.fetch_archive(&version, &|_| {}).await?;
                read().await
            }
            read => read,
        }
    }

    /// Never ends by itself.
    pub(super) async fn follow_versions(&self) {
        let mut assigned = self.assigned.clone();
        if assigned.wait_for(Option::is_some).await.is_err() {
            return;
        }
        // An earlier daemon may have mixed any of these.
        for task in &self.assignment().tasks {
            for (mount, name, _) in volumes(&task.spec.container) {
                if !mount.read_only {
                    self.mixed.lock().entry(name.clone()).or_default();
                }
            }
        }
        loop {
            let names = Vec::from_iter(self.mixed.lock().keys().cloned());
            for name in names {
                if let Err(error) = long_round(self.drop_ended_versions(&name)).await {
                    tracing::debug!(%error, name, "cannot remove an ended version's files yet");
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn drop_ended_versions(&self, name: &str) -> io::Result<()> {
        let known = self.mixed.lock().get(name).cloned().unwrap_or_default();
        if known.len() > 1 && archives(&self.live_mounts(name).await?) == known {
            return Ok(());
        }
        // The engine does not list a container yet that has its files and is about to start.
        let Ok(_no_starts) = self.starts.try_write() else {
            return Ok(());
        };
        let permit = self.volumes.acquire(name.to_owned()).await?;
        let live = self.live_mounts(name).await?;
        let volume = self.engine.volume(name).await.map_err(io::Error::other)?;
        if let (Some(volume), Some(newest)) = (volume, live.first()) {
            let directory = volume.directory.clone();
            let present = self.on_disk(move |_| directory.archive()).await?;
            let kept = live.iter().find(|mount| mount.files.archive == present);
            let version = wanted(kept.unwrap_or(newest).files);
            let directory = volume.directory.clone();
            if self
                .on_disk(move |_| directory.is_outdated(&version))
                .await?
            {
                self.fetch_archive(&version, &|_| {}).await?;
                let _permit = self
                    .install(name, &volume.directory, version, Dropped::Spared, permit)
                    .await?;
            }
        }
        let running = archives(&live);
        if running.len() > 1 {
            self.mixed.lock().insert(name.to_owned(), running);
        } else {
            self.mixed.lock().remove(name);
        }
        Ok(())
    }
}
