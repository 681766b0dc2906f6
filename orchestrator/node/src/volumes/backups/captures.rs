//! Keeps the local copy of a successful backup, so that the next one copies only what has changed.
//!
//! On the disk, a kept capture is trash that the sweep spares. Only this process knows what is in
//! it, so after a crash or a restart it is deleted and never trusted. A backup takes
//! it out of the list before it writes to it, and one that fails does not put it back.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, io};

use anyhow::Result;
use orch_core::base::ids::CopyId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::tasks::agent::capture::{Provenance, has_room};
use orchd_loops::tick;
use orchd_trust::durable;

use crate::volumes::scan::Baseline;
use crate::volumes::{Layout, Volumes, on_disk};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Inodes may store whole seconds, so restic could miss a second change within this time.
const CLOCK_MARGIN: Duration = Duration::from_secs(2);

/// A capture between two backups.
pub(crate) struct Capture {
    pub layout: Layout,
    /// The backup that has left it.
    pub operation: CopyId,
    pub provenance: Provenance,
    /// A file of the volume that still matches this has the same content in the capture.
    pub baseline: Baseline,
    /// The snapshot that restic has made of it.
    pub snapshot: String,
    pub written_at: Instant,
}

/// What a backup knows about the capture that it has taken over.
pub(crate) struct Inherited {
    pub provenance: Provenance,
    /// The token of its baseline.
    pub since: u64,
    /// See [`super::restic::NewSnapshot::parent`].
    pub parent: Option<String>,
}

impl Capture {
    fn path(&self) -> PathBuf {
        self.layout.discarded(&self.operation)
    }

    fn is_useful(&self, name: &str, assignment: &Assignment) -> bool {
        let record = assignment.volumes.get(name);
        record.is_some_and(|record| self.provenance.is_useful(record, SystemTime::now().into()))
    }

    fn has_room(&self) -> bool {
        let space = orch_content::disk_space(self.layout.root());
        space.is_some_and(|(free, total)| has_room(free, total))
    }
}

/// By volume. The lock is held during disk operations, so all methods block.
#[derive(Default)]
pub(crate) struct Captures(Mutex<BTreeMap<String, Capture>>);

impl Captures {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Capture>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the sweep must spare this trash.
    pub(crate) fn contains(&self, path: &Path) -> bool {
        self.lock().values().any(|capture| capture.path() == path)
    }

    /// Moves a capture to the empty directory `target`. The caller holds the volume's lock.
    fn take(&self, name: &str, assignment: &Assignment, target: &Path) -> Option<Capture> {
        let mut all = self.lock();
        let capture = all.remove(name)?;
        if !capture.is_useful(name, assignment) {
            return None;
        }
        // The sweep may not have come by since the last backup.
        if capture.layout.partial(&capture.operation).exists() {
            capture.layout.delete(&capture.operation).ok()?;
        }
        fs::rename(capture.path(), target).ok().map(|()| capture)
    }

    /// Deletes one at a time, because that may make enough room for the others.
    fn release(&self, must_go: impl Fn(&str, &Capture) -> bool) -> io::Result<()> {
        loop {
            let next = (self.lock())
                .extract_if(.., |name, capture| must_go(name, capture))
                .next();
            match next {
                Some((_, capture)) => durable::remove(&capture.path())?,
                None => return Ok(()),
            }
        }
    }
}

impl Drop for Captures {
    /// A node that has left its cluster does not sweep any more.
    fn drop(&mut self) {
        for path in self.lock().values().map(Capture::path) {
            drop(std::thread::Builder::new().spawn(move || durable::remove(&path)));
        }
    }
}

impl Volumes {
    pub(crate) async fn keep_capture(&self, name: String, capture: Capture) -> io::Result<()> {
        let (captures, assignment) = (Arc::clone(&self.captures), self.assignment());
        let keeping = on_disk(move || {
            if capture.is_useful(&name, &assignment) && capture.has_room() {
                captures.lock().insert(name, capture);
            }
            Ok(())
        });
        keeping.await
    }

    /// Makes a volume's kept capture, if it has one, the partial copy of a backup.
    pub(crate) async fn inherit_capture(
        &self,
        operation: &CopyId,
        name: &str,
    ) -> Result<Option<Inherited>> {
        let labels = self.readable(name).await?.found.labels;
        let (captures, assignment) = (Arc::clone(&self.captures), self.assignment());
        let source = (assignment.volumes.get(name)).map(|record| record.staging_source());
        let making = self.make_room(name, &labels, operation, source.unwrap_or_default());
        let (target, volume) = (making.await?.partial(operation), name.to_owned());
        let permit = self.locks.acquire(volume.clone()).await?;
        let taking = on_disk(move || {
            let _permit = permit;
            Ok(captures.take(&volume, &assignment, &target))
        });
        Ok(taking.await?.map(|capture| Inherited {
            provenance: capture.provenance,
            since: self.put_baseline((operation.clone(), name.to_owned()), capture.baseline),
            parent: (capture.written_at.elapsed() > CLOCK_MARGIN).then_some(capture.snapshot),
        }))
    }

    pub(crate) async fn release_captures(
        &self,
        must_go: impl Fn(&str, &Capture) -> bool + Send + 'static,
    ) {
        let captures = Arc::clone(&self.captures);
        if let Err(error) = on_disk(move || captures.release(must_go)).await {
            tracing::debug!(%error, "a capture is left to the sweep");
        }
    }

    /// Deletes the captures that have lost their purpose or their room. Never ends.
    pub(crate) async fn watch_captures(&self) {
        let has_schedule = |assignment: &Assignment| {
            (assignment.volumes.values()).any(|volume| volume.backups.plan.is_some())
        };
        loop {
            tick::wait(CHECK_INTERVAL).await;
            let assignment = self.assignment();
            let is_idle = !has_schedule(&assignment);
            self.release_captures(move |name, capture| {
                !capture.is_useful(name, &assignment) || !capture.has_room()
            })
            .await;
            if is_idle {
                self.until(has_schedule).await;
            }
        }
    }
}
