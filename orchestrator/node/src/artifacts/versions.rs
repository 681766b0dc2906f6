//! Decides which files a writable directory's volume has while several versions run on it.
//!
//! It has the version of the task that has started last. When the last task of that version has
//! ended, as a one-off or a failed job does, it returns to one that still runs.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use orch_content::Digest;
use orch_content::manifest::Manifest;
use orch_content::unpack::{Company, Directory, Newcomer, Wanted};
use orchd_loops::long_round;
use tokio::sync::OwnedSemaphorePermit;

use super::files::{volumes, wanted};
use super::{Artifacts, pins};
use crate::engine::LiveMount;
use crate::locks::Locks;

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

/// Lets one version at a time start its containers on a volume. The engine does not list a
/// container that has its files and is about to start, so it would get no pins.
#[derive(Debug, Clone, Default)]
pub(super) struct Turns {
    locks: Locks<String>,
    held: Arc<Mutex<Held>>,
}

/// By volume and archive.
type Held = BTreeMap<(String, Digest), Weak<OwnedSemaphorePermit>>;

/// The containers of one version share it.
pub(crate) type Turn = Arc<OwnedSemaphorePermit>;

impl Turns {
    pub(super) async fn take(&self, volume: &str, archive: Digest) -> io::Result<Turn> {
        let key = (volume.to_owned(), archive);
        let held = || self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = held().get(&key).and_then(Weak::upgrade);
        if let Some(turn) = shared {
            return Ok(turn);
        }
        let turn = Arc::new(self.locks.acquire(volume.to_owned()).await?);
        let mut held = held();
        held.retain(|_, turn| turn.strong_count() > 0);
        held.insert(key, Arc::downgrade(&turn));
        Ok(turn)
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
        newcomer: Newcomer,
        permit: P,
    ) -> io::Result<P> {
        let (directory, asked) = (directory.clone(), directory.clone());
        let is_outdated = self.on_disk(move |_| asked.is_outdated(&version)).await?;
        let (mut current, mut old) = (Vec::new(), Vec::new());
        if is_outdated {
            let live = self.live_mounts(name).await?.into_iter();
            (current, old) = live.partition(|mount| mount.files.archive == version.archive);
        }
        if !old.is_empty() {
            let all = &archives(&old) | &BTreeSet::from([version.archive]);
            self.mixed.lock().insert(name.to_owned(), all);
        }
        let company = Company {
            old_roots: old.iter().map(|mount| mount.subpath.clone()).collect(),
            old_versions: self.manifests(name, &old).await,
            newcomer,
        };
        self.on_disk(move |store| {
            let archive = || store.open(&version.archive);
            directory.update_beside(&version, archive, &company, |changes, install| {
                pins::keep_files(&directory.0, &old, changes, install)
            })?;
            if is_outdated {
                pins::release(&directory.0, &current, &old)?;
            }
            Ok(permit)
        })
        .await
    }

    /// The versions of these `mounts`.
    async fn manifests(&self, name: &str, mounts: &[LiveMount]) -> Vec<Manifest> {
        let versions = mounts.iter().map(|it| (it.files.archive, wanted(it.files)));
        let mut manifests = Vec::new();
        for version in BTreeMap::from_iter(versions).into_values() {
            // A version whose archive is lost must not keep its successor from starting.
            match self.manifest(version).await {
                Ok(manifest) => manifests.push(manifest),
                Err(error) => tracing::warn!(%error, name, "cannot spare a running task's files"),
            }
        }
        manifests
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

    async fn live_mounts(&self, name: &str) -> io::Result<Vec<LiveMount>> {
        self.engine
            .live_mounts(name)
            .await
            .map_err(io::Error::other)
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
        let mut failing = BTreeSet::new();
        loop {
            let names = Vec::from_iter(self.mixed.lock().keys().cloned());
            failing.retain(|name| names.contains(name));
            for name in names {
                match long_round(self.drop_ended_versions(&name)).await {
                    Ok(()) => drop(failing.remove(&name)),
                    Err(error) if failing.insert(name.clone()) => {
                        tracing::warn!(%error, name, "cannot remove an ended version's files; will retry");
                    }
                    Err(_) => {}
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
        let Some(turn) = self.turns.locks.try_acquire(name.to_owned()) else {
            return Ok(());
        };
        let permit = (turn, self.volumes.acquire(name.to_owned()).await?);
        let live = self.live_mounts(name).await?;
        let running = archives(&live);
        let volume = self.engine.volume(name).await.map_err(io::Error::other)?;
        let _permit = match volume {
            Some(volume) => self.restore(name, volume.directory, live, permit).await?,
            None => permit,
        };
        if running.len() > 1 {
            self.mixed.lock().insert(name.to_owned(), running);
        } else {
            self.mixed.lock().remove(name);
        }
        Ok(())
    }

    /// Gives a volume a version that one of its `live` mounts has, and removes needless pins.
    async fn restore<P: Send + 'static>(
        &self,
        name: &str,
        directory: Directory,
        live: Vec<LiveMount>,
        permit: P,
    ) -> io::Result<P> {
        let asked = directory.clone();
        let present = self.on_disk(move |_| asked.archive()).await?;
        let kept = live.iter().find(|mount| mount.files.archive == present);
        // Another update would take a running one-off's files for deployed ones.
        let is_settled = kept.is_some() && archives(&live).len() > 1;
        let next = kept.or(live.first()).filter(|_| !is_settled);
        if let Some(version) = next.map(|mount| wanted(mount.files)) {
            let asked = directory.clone();
            if self.on_disk(move |_| asked.is_outdated(&version)).await? {
                self.fetch_archive(&version, &|_| {}).await?;
                let installing =
                    self.install(name, &directory, version, Newcomer::Restarted, permit);
                return installing.await;
            }
        }
        let (current, old): (Vec<_>, Vec<_>) =
            live.into_iter().partition(|it| it.files.archive == present);
        self.on_disk(move |_| pins::release(&directory.0, &current, &old).map(|()| permit))
            .await
    }
}
