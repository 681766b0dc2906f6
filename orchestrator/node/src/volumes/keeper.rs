//! Compares this node's copies with their records, and reports what differs.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use orch_core::base::ids::CopyId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Volume;
use orch_core::objects::disk::DiskVolume;
use orch_core::objects::operation::{CopyEvent, VolumeReport};
use orch_core::tasks::agent::volume::{Marker, differences, is_superseded};
use orchd_loops::{long_round, tick};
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
const MEASURE_INTERVAL: Duration = Duration::from_secs(300);
/// Measuring takes at most one part in this many of the time.
const MEASURE_DUTY: u32 = 100;
/// A size is reported when it has changed by this fraction, and by a mebibyte.
const SIZE_TOLERANCE: u64 = 10;

type Records = BTreeMap<String, Arc<Volume>>;
type Events = Vec<(CopyId, CopyEvent)>;

impl Volumes {
    pub(super) async fn keep(&self) {
        let mut checked = Records::new();
        loop {
            let assignment = self.assignment();
            let interval = long_round(self.check_all(&assignment, &mut checked))
                .await
                .unwrap_or_else(|error| {
                    tracing::debug!(%error, "volumes are not checked or reported yet");
                    RETRY_INTERVAL
                });
            tokio::select! {
                () = self.changed.notified() => {}
                _ = self.next_change(&assignment, interval) => {}
            }
        }
    }

    /// Returns whether a record has changed within `limit`.
    pub(super) async fn next_change(&self, known: &Assignment, limit: Duration) -> bool {
        let changed = self.until(|next| next.volumes != known.volumes);
        tokio::time::timeout_at(tick::next(limit), changed)
            .await
            .is_ok()
    }

    /// Returns the time until the next check.
    async fn check_all(&self, assignment: &Assignment, checked: &mut Records) -> Result<Duration> {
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
        // The disk may have changed for the records that woke this check.
        if std::mem::replace(checked, assignment.volumes.clone()) != assignment.volumes {
            self.disk_changed.notify_one();
        }
        Ok(interval)
    }

    async fn check_volume(
        &self,
        volume: &Arc<Volume>,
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
                Readiness::Refused(_)
                | Readiness::NotCreated
                | Readiness::Unverified
                | Readiness::Draining => None,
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
        volume: &Arc<Volume>,
        found: Option<&EngineVolume>,
    ) -> Result<Events> {
        let disk = match found.and_then(Layout::of) {
            Some(layout) => Self::retire_superseded(&layout, Some(Arc::clone(volume))).await?,
            None => DiskVolume::default(),
        };
        Ok(differences(volume, &self.node, &disk))
    }

    /// Marks the copy in the engine's volume as superseded if the record proves that, and returns
    /// the copies. The caller holds the volume's lock.
    pub(super) async fn retire_superseded(
        layout: &Layout,
        record: Option<Arc<Volume>>,
    ) -> io::Result<DiskVolume> {
        let layout = layout.clone();
        let retiring = on_disk(move || {
            let disk = layout.inventory()?.unwrap_or_default();
            match disk.in_place().zip(record) {
                Some((copy, record)) if is_superseded(&record, copy) => {
                    layout.mark(Marker::Superseded(copy.id.clone()))?;
                    Ok(layout.inventory()?.unwrap_or_default())
                }
                Some(_) | None => Ok(disk),
            }
        });
        retiring.await
    }

    /// Reports the sizes of the volumes that this node owns.
    pub(super) async fn measure(&self) {
        let mut due = Instant::now();
        loop {
            let (assignment, began) = (self.assignment(), Instant::now());
            let owned = assignment.volumes.values();
            let owned = owned.filter(|of| of.is_present() && of.owner() == Some(&self.node));
            for volume in Vec::from_iter(owned.filter(|of| began >= due || of.size.is_none())) {
                if let Err(error) = long_round(self.report_size(volume)).await {
                    tracing::debug!(volume = volume.name, %error, "its size is not reported yet");
                }
            }
            if began >= due {
                due = tick::next(MEASURE_INTERVAL).max(began + began.elapsed() * MEASURE_DUTY);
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
