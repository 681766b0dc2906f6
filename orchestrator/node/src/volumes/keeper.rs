//! Compares this node's copies with their records, reports what differs, and deletes on order.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use orch_core::agent::volume::Marker;
use orch_core::dispatch::Assignment;
use orch_core::ids::CopyId;
use orch_core::objects::Volume;
use orch_core::objects::operation::{CopyEvent, VolumeReport};
use orch_core::objects::volume::Fate;
use orchd_trust::durable;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::admit::Readiness;
use super::{Layout, Volumes, disk_usage, on_disk};
use crate::engine::EngineVolume;

/// Interval of the checks that no event triggers, such as for a volume that a user has removed.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The same after a volume was skipped, because a task or an operation was using it.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const MEASURE_INTERVAL: Duration = Duration::from_secs(300);
/// Measuring takes at most one part in this many of the time.
const MEASURE_DUTY: u32 = 100;
/// A size is reported when it has changed by this fraction, and by a mebibyte.
const SIZE_TOLERANCE: u64 = 10;

type Events = Vec<(CopyId, CopyEvent)>;

impl Volumes {
    pub(super) async fn keep(&self) {
        loop {
            let assignment = self.assignment();
            let interval = self.check_all(&assignment).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "volumes are not checked or reported yet");
                RETRY_INTERVAL
            });
            tokio::select! {
                () = self.changed.notified() => {}
                () = self.next_change(&assignment, interval) => {}
            }
        }
    }

    async fn next_change(&self, known: &Assignment, limit: Duration) {
        let changed = self.until(|next| next.volumes != known.volumes);
        drop(tokio::time::timeout(limit, changed).await);
    }

    /// Returns the time until the next check.
    async fn check_all(&self, assignment: &Assignment) -> Result<Duration> {
        let mut interval = CHECK_INTERVAL;
        if assignment.volumes.is_empty() {
            return Ok(interval);
        }
        let listed = self.engine.volumes().await?.into_iter();
        let listed: BTreeMap<String, EngineVolume> = listed.map(|v| (v.name.clone(), v)).collect();
        let mut reports = Vec::new();
        for name in assignment.volumes.keys() {
            let permit = self.locks.try_acquire(name.clone());
            let latest = self.assignment().volumes.get(name).cloned();
            let Some((permit, volume)) = permit.zip(latest) else {
                interval = BUSY_INTERVAL;
                continue;
            };
            let found = match listed.get(name) {
                Some(found) => Some(found.clone()),
                None => self.engine.volume(name).await?,
            };
            match self.check_volume(&volume, found.as_ref(), permit).await {
                Ok(events) => reports.extend(events.into_iter().map(|(id, event)| {
                    let name = name.clone();
                    VolumeReport::Copy { name, id, event }
                })),
                Err(error) => tracing::warn!(volume = name, %error, "cannot check a volume"),
            }
        }
        if !reports.is_empty() {
            self.client.report_storage(&reports).await?;
        }
        Ok(interval)
    }

    async fn check_volume(
        &self,
        volume: &Volume,
        found: Option<&EngineVolume>,
        mut permit: OwnedSemaphorePermit,
    ) -> Result<Events> {
        let mut events = Events::new();
        if let Some(current) = volume.current.iter().find(|of| of.place.node == self.node) {
            let readiness;
            (readiness, permit) = self.provide(volume, found, permit).await?;
            // The source of a move has released its copy.
            let is_final = self.assignment().operations.values().any(|operation| {
                operation.excludes_tasks() && operation.volumes.contains(&volume.name)
            });
            let own = match readiness {
                Readiness::Ready => (!volume.is_present()).then_some(CopyEvent::Usable),
                Readiness::Refused(why) if !is_final && current.fault.as_ref() != Some(&why) => {
                    Some(CopyEvent::Faulty(why))
                }
                Readiness::Refused(_) | Readiness::NotCreated => None,
            };
            events.extend(own.map(|own| (current.id.clone(), own)));
        }
        match self.check_old_copies(volume, found).await {
            Ok(more) => events.extend(more),
            Err(error) => tracing::warn!(volume = volume.name, %error, "cannot check old copies"),
        }
        drop(permit);
        Ok(events)
    }

    async fn check_old_copies(
        &self,
        volume: &Volume,
        found: Option<&EngineVolume>,
    ) -> Result<Events> {
        let old = volume.old_copies.iter();
        let old: Vec<_> = old.filter(|copy| copy.place.node == self.node).collect();
        let doomed = old.iter().filter(|copy| copy.fate == Fate::Deleted);
        let doomed: Vec<CopyId> = doomed.map(|copy| copy.id.clone()).collect();
        let deleted = doomed.iter().map(|id| (id.clone(), CopyEvent::Deleted));
        let mut events: Events = deleted.collect();
        let Some(layout) = found.and_then(Layout::of) else {
            return Ok(events);
        };
        let read = layout.clone();
        let (marker, beside) = on_disk(move || Ok((read.marker()?, read.copies()))).await?;
        let in_place = marker.as_ref().and_then(Marker::copy).cloned();
        let is_old = |id: &CopyId| old.iter().any(|copy| copy.id == *id);
        let is_known = |id: &CopyId| {
            is_old(id)
                || volume.operation.as_ref() == Some(id)
                || volume.current.iter().any(|copy| copy.id == *id)
        };
        let unknown = beside
            .into_iter()
            .chain(in_place.clone())
            .filter(|id| !is_known(id));
        events.extend(unknown.map(|id| (id, CopyEvent::Found)));
        if in_place.as_ref().is_some_and(|id| doomed.contains(id))
            && let Some(reason) = self.obstacle_to_swap(found).await?
        {
            bail!("an old copy cannot be deleted: {reason}");
        }
        let superseded = in_place.filter(is_old).map(Marker::Superseded);
        let superseded = superseded.filter(|next| marker.as_ref() != Some(next));
        let changing = on_disk(move || {
            superseded.map_or(Ok(()), |marker| layout.mark(marker))?;
            doomed.iter().try_for_each(|id| layout.discard(id))
        });
        changing.await?;
        Ok(events)
    }

    /// Frees the space of deleted and abandoned copies. That may take minutes, so it holds no lock.
    pub(super) async fn sweep(&self) {
        // Without an assignment, every partial copy would look abandoned.
        self.until(|_| true).await;
        let mut has_work = true;
        loop {
            let assignment = self.assignment();
            if has_work || !assignment.volumes.is_empty() {
                has_work = self.sweep_once().await.unwrap_or(true);
            }
            has_work |= !assignment.volumes.is_empty();
            self.next_change(&assignment, SWEEP_INTERVAL).await;
        }
    }

    /// Returns whether something is left for later.
    async fn sweep_once(&self) -> Result<bool> {
        let mut is_left = false;
        for volume in self.engine.volumes().await? {
            let Some(layout) = Layout::of(&volume) else {
                continue;
            };
            let this = self.clone();
            let sweeping = on_disk(move || {
                let is_active = |id: &CopyId| this.assignment().operations.contains_key(id);
                let removed = layout
                    .garbage(is_active)
                    .into_iter()
                    .try_for_each(|of| durable::remove(&of));
                Ok((removed.is_ok(), layout.is_vacant()))
            });
            let (is_clean, is_vacant) = sweeping.await?;
            is_left |= !is_clean;
            if is_vacant
                && let Some(_permit) = self.locks.try_acquire(volume.name.clone())
                && !self.is_tracked(&volume.name)
            {
                // The engine refuses while a container of the task history has the volume.
                is_left |= self.engine.remove_volume(&volume.name).await.is_err();
            }
        }
        Ok(is_left)
    }

    /// Reports the sizes of the volumes that this node owns.
    pub(super) async fn measure(&self) {
        let mut due = Instant::now();
        loop {
            let (assignment, began) = (self.assignment(), Instant::now());
            let owned = assignment.volumes.values();
            let owned = owned.filter(|of| of.is_present() && of.owner() == Some(&self.node));
            for volume in Vec::from_iter(owned.filter(|of| began >= due || of.size.is_none())) {
                if let Err(error) = self.report_size(volume).await {
                    tracing::debug!(volume = volume.name, %error, "its size is not reported yet");
                }
            }
            if began >= due {
                due = began + MEASURE_INTERVAL.max(began.elapsed() * MEASURE_DUTY);
            }
            self.next_change(&assignment, MEASURE_INTERVAL).await;
        }
    }

    async fn report_size(&self, volume: &Volume) -> Result<()> {
        let found = self.engine.volume(&volume.name).await?;
        let Some((found, current)) = found
            .filter(|of| !of.has_options)
            .zip(volume.current.as_ref())
        else {
            return Ok(());
        };
        let Some(bytes) = on_disk(move || Ok(disk_usage(&found.directory.0, None))).await? else {
            return Ok(());
        };
        let tolerance = (bytes / SIZE_TOLERANCE).max(1 << 20);
        if volume
            .size
            .is_none_or(|known| known.abs_diff(bytes) > tolerance)
        {
            let (name, id, event) = (
                volume.name.clone(),
                current.id.clone(),
                CopyEvent::Size(bytes),
            );
            self.client
                .report_storage(&[VolumeReport::Copy { name, id, event }])
                .await?;
        }
        Ok(())
    }
}
