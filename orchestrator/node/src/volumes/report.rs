//! Reports which volumes this host has, and the copies in them. Tasks find their data by that, and
//! a restored cluster corrects its records.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_core::base::ids::CopyId;
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::disk::{DiskCopy, DiskState, DiskVolume, StagingSource};
use orch_core::objects::options::files::FilesMode;
use orch_core::objects::{HostVolumes, Task};
use orchd_loops::round;
use tokio::time::{Instant, timeout};

use super::{Layout, Volumes, on_disk};
use crate::engine::{Engine, EngineError};

/// A new volume is reported within this time.
const PERIOD: Duration = Duration::from_secs(10);
/// Volumes whose copies are reported. Every manager stores those of every node.
const MAX_VOLUMES: usize = 1000;
/// Time for finding a copy's last write.
const SCAN_LIMIT: Duration = Duration::from_secs(2);
/// How long the result of such a scan is used.
const SCAN_LIFETIME: Duration = Duration::from_secs(600);
/// How long a user's removal of a volume waits for the report.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

type Layouts = BTreeMap<String, Layout>;
/// By volume and copy.
type LastWrites = BTreeMap<(String, CopyId), LastWrite>;

/// A copy's last write, and when that was looked for.
struct LastWrite {
    time: Option<Timestamp>,
    scanned_at: Instant,
}

/// The volumes of an engine, without the ages that only a scan can tell.
pub(crate) async fn describe(engine: &Engine) -> Result<HostVolumes, EngineError> {
    Ok(describe_with_layouts(engine).await?.0)
}

async fn describe_with_layouts(engine: &Engine) -> Result<(HostVolumes, Layouts), EngineError> {
    let (mut volumes, listed) = engine.local_volumes().await?;
    let layouts = listed.iter().filter(|volume| !volume.is_anonymous());
    let layouts = layouts.filter_map(|volume| Some((volume.name.clone(), Layout::of(volume)?)));
    let layouts = Layouts::from_iter(layouts);
    let reading = on_disk(move || {
        // The keeper logs why a directory cannot be read.
        let disks = layouts.iter().filter_map(|(name, layout)| {
            let disk = layout.inventory().ok()??;
            Some((name.clone(), without_captures(disk)))
        });
        Ok((disks.take(MAX_VOLUMES).collect(), layouts))
    });
    let (copies, layouts) = reading.await.unwrap_or_default();
    volumes.copies = copies;
    Ok((volumes, layouts))
}

/// Each backup makes a local copy, which is of no use to the managers.
fn without_captures(mut disk: DiskVolume) -> DiskVolume {
    let ids = Vec::from_iter(disk.copies.iter().map(|copy| copy.id.clone()));
    disk.copies.retain(|copy| {
        !matches!(&copy.state, DiskState::Staged { source: StagingSource::Copy { id, .. }, .. }
            if ids.contains(id))
    });
    disk
}

/// Whether a user may have to choose between this copy and others.
fn needs_age(assignment: &Assignment, name: &str, copy: &DiskCopy) -> bool {
    let is_in_service = assignment.volumes.get(name).is_some_and(|record| {
        let mut current = record.current.iter();
        let is_current = current.any(|current| current.id == copy.id && current.fault.is_none());
        (is_current && !record.is_unverified) || record.operation.as_ref() == Some(&copy.id)
    });
    copy.as_of.is_none() && !is_in_service
}

impl Volumes {
    /// Checks regularly, and reports changes. Never ends by itself.
    pub(super) async fn report_disks(&self) {
        let mut reported = self.client.reported();
        let mut last_writes = LastWrites::new();
        loop {
            let (assignment, began) = (self.assignment(), Instant::now());
            match round(describe_with_layouts(&self.engine)).await {
                Ok((mut volumes, layouts)) => {
                    last_writes.retain(|_, known| known.scanned_at.elapsed() < SCAN_LIFETIME);
                    add_ages(&mut volumes, &assignment, &layouts, &mut last_writes).await;
                    let sent = match reported.lacks(&volumes) {
                        true => self.client.report_volumes(&volumes).await,
                        false => Ok(()),
                    };
                    match sent {
                        Ok(()) => {
                            reported.note(volumes);
                            self.reported_at.send_replace(began);
                        }
                        Err(error) => tracing::debug!(%error, "the volumes are not reported yet"),
                    }
                }
                Err(error) => tracing::debug!(%error, "the engine's volumes are not known for now"),
            }
            tokio::select! {
                () = self.disk_changed.notified() => {}
                _ = self.next_change(&assignment, PERIOD) => {}
            }
        }
    }

    /// Call this between a task's exit and the report of it. If the task has just turned shipped
    /// files into data, its successor must not start with the files on another node.
    pub(crate) async fn report_first_writes(&self, task: &Task) {
        let may_be_news = task.volume_mounts().any(|(name, mount)| {
            mount
                .files()
                .is_some_and(|files| files.mode == FilesMode::Auto)
                && !self.is_tracked(&name)
        });
        if may_be_news {
            self.flush_report().await;
        }
    }

    /// Returns when the managers know the disk as it is now, or after a few seconds. A service that
    /// is created right after a removal must not wait for the removed data.
    pub async fn flush_report(&self) {
        let (now, mut reported_at) = (Instant::now(), self.reported_at.subscribe());
        self.disk_changed.notify_one();
        let reported = reported_at.wait_for(|began| *began >= now);
        drop(timeout(FLUSH_TIMEOUT, reported).await);
    }
}

async fn add_ages(
    volumes: &mut HostVolumes,
    assignment: &Assignment,
    layouts: &Layouts,
    last_writes: &mut LastWrites,
) {
    let began = Instant::now();
    for (name, disk) in &mut volumes.copies {
        for copy in &mut disk.copies {
            let key = (name.clone(), copy.id.clone());
            if !needs_age(assignment, name, copy) {
                last_writes.remove(&key);
                continue;
            }
            // The other copies get their turn in the next round.
            let is_due = !last_writes.contains_key(&key) && began.elapsed() < SCAN_LIMIT;
            let layout = layouts.get(name).filter(|layout| !layout.has_options());
            if let Some(layout) = layout.filter(|_| is_due).cloned() {
                let id = copy.id.clone();
                let scanning = on_disk(move || Ok(layout.last_write(&id, SCAN_LIMIT)));
                let (time, scanned_at) = (scanning.await.unwrap_or_default(), Instant::now());
                last_writes.insert(key.clone(), LastWrite { time, scanned_at });
            }
            copy.as_of = last_writes.get(&key).and_then(|known| known.time);
        }
    }
}

#[cfg(test)]
mod tests {
    use orch_core::objects::Volume;

    use super::*;
    use crate::fixture::assigned_volume;

    fn copy(id: u128, state: DiskState) -> DiskCopy {
        DiskCopy {
            id: CopyId::from_random(id),
            is_in_place: state == DiskState::Active,
            state,
            is_empty: false,
            lineage: None,
            as_of: None,
        }
    }

    fn staged_from(source: u128) -> DiskState {
        let (id, timeline) = (CopyId::from_random(source), None);
        DiskState::Staged {
            source: StagingSource::Copy { id, timeline },
            is_complete: true,
        }
    }

    #[test]
    fn staged_copy_is_reported_unless_its_source_is_on_the_same_disk() {
        let reported = vec![copy(1, DiskState::Active), copy(2, staged_from(9))];
        let disk = DiskVolume {
            copies: [reported.clone(), vec![copy(3, staged_from(1))]].concat(),
            has_unmarked_data: false,
        };
        assert_eq!(without_captures(disk).copies, reported);
    }

    #[test]
    fn only_copies_that_a_user_may_have_to_choose_from_are_scanned() {
        let is_scanned = |id, edit: fn(&mut Volume)| {
            needs_age(&assigned_volume(edit), "data", &copy(id, DiskState::Active))
        };
        assert!(!is_scanned(1, |_| {}));
        assert!(is_scanned(1, |volume| volume.is_unverified = true));
        assert!(is_scanned(1, |volume| volume.current = None));
        assert!(is_scanned(2, |_| {}));
        assert!(!is_scanned(2, |volume| volume.operation = Some(CopyId::from_random(2))));
    }
}
