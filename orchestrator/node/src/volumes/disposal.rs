//! Deletes copies. It gathers the facts, and [`orch_core::tasks::agent::deletion`] decides.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use axum::body::{Body, to_bytes};
use http::Request;
use orch_core::base::ids::CopyId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Volume;
use orch_core::objects::disk::{DiskCopy, DiskState, StagingSource};
use orch_core::objects::operation::{CopyEvent, VolumeReport};
use orch_core::tasks::agent::deletion::{Case, Evidence, Verdict, decide};
use orchd_loops::{Backoff, long_round};
use orchd_trust::durable;
use tokio::time::timeout;

use super::backups::restic::Restic;
use super::worker::check_space;
use super::{Layout, Volumes, on_disk};
use crate::bulk;
use crate::engine::EngineVolume;

/// `GET PATH/NAME` on a bulk connection: the [`Evidence`] about a volume.
pub const EVIDENCE_PATH: &str = "/orch/volume-evidence";
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an order that the leader has stored may take to arrive.
const ORDER_TIMEOUT: Duration = Duration::from_secs(5);
/// The first interval while a verdict is pending. It doubles up to [`SWEEP_INTERVAL`].
const FIRST_RETRY: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The repositories that this node's restores have staged copies from, by operation and volume.
/// After a restart of orchd, such a copy is kept, because nothing shows that its snapshot exists.
pub(super) type RestoreSources = Arc<Mutex<BTreeMap<(CopyId, String), Arc<Restic>>>>;

/// Whether an operation needs more space than the disk has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Space {
    Enough,
    Short,
}

/// What is known about a copy beyond its directory. Finding it out may take long.
struct Findings {
    is_written_since_move: bool,
    has_snapshot: bool,
    evidence: Option<Evidence>,
}

impl Volumes {
    /// Never ends by itself.
    pub(super) async fn sweep(&self) {
        // Without an assignment, every partial copy would look abandoned.
        self.until(|_| true).await;
        let (mut has_work, mut retry) = (true, Backoff::new(FIRST_RETRY, SWEEP_INTERVAL));
        loop {
            let assignment = self.assignment();
            let has_volumes = !assignment.volumes.is_empty();
            let is_pending = (has_work || has_volumes)
                && long_round(self.sweep_once(Space::Enough))
                    .await
                    .unwrap_or(true);
            has_work = is_pending || has_volumes;
            let interval = match is_pending {
                true => retry.pause(),
                false => SWEEP_INTERVAL,
            };
            match self.next_change(&assignment, interval).await || !is_pending {
                true => retry.reset(),
                false => retry.grow(),
            }
        }
    }

    /// Deletes what may go, and frees its space. Returns whether something is left for later.
    async fn sweep_once(&self, space: Space) -> Result<bool> {
        // An operation that is short of space must not continue while the trash is being emptied.
        let _sweeping = self.sweeping.acquire().await?;
        let mut is_pending = false;
        // Read before the list, which lacks the volume of a restore that begins meanwhile.
        let restored = Vec::from_iter(self.restore_sources().keys().cloned());
        let volumes = self.engine.volumes().await?;
        for key @ (_, name) in &restored {
            if !volumes.iter().any(|volume| volume.name == *name) {
                self.restore_sources().remove(key);
            }
        }
        let assignment = self.assignment();
        self.proofs().retain(|(id, name), _| {
            let mut old_copies = assignment
                .volumes
                .get(name)
                .into_iter()
                .flat_map(|it| &it.old_copies);
            old_copies.any(|old| old.id == *id)
        });
        for volume in volumes {
            let Some(layout) = Layout::of(&volume) else {
                continue;
            };
            is_pending |= match self.sweep_volume(&volume, layout, space).await {
                Ok(is_pending) => is_pending,
                Err(error) => {
                    tracing::warn!(volume = volume.name, %error, "cannot delete its old copies");
                    true
                }
            };
        }
        Ok(is_pending)
    }

    async fn sweep_volume(
        &self,
        found: &EngineVolume,
        layout: Layout,
        space: Space,
    ) -> Result<bool> {
        let read = layout.clone();
        let Some(disk) = on_disk(move || read.inventory()).await? else {
            return Ok(false);
        };
        let mut is_pending = false;
        for copy in &disk.copies {
            let record = self.assignment().volumes.get(&found.name).cloned();
            if self.case(copy, record.as_deref(), space).is_candidate() {
                let findings = self.investigate(found, &layout, copy, &disk.copies).await?;
                let verdict = self
                    .settle(found, &layout, &copy.id, &findings, space)
                    .await?;
                is_pending |= verdict != Verdict::Delete;
            } else if !copy.is_staged() {
                (self.restore_sources()).remove(&(copy.id.clone(), found.name.clone()));
            }
        }
        let captures = Arc::clone(&self.captures);
        // That may take minutes, so it holds no lock of the volume.
        let emptying = on_disk(move || {
            layout
                .trash()
                .iter()
                .filter(|path| !captures.contains(path))
                .try_for_each(|path| durable::remove(path))?;
            Ok(layout.is_vacant().then_some(layout))
        });
        if let Some(layout) = emptying.await? {
            is_pending |= !self.remove_vacant(&found.name, layout).await?;
        }
        Ok(is_pending)
    }

    /// Removes an engine's volume that only held copies. Returns false if that must be repeated.
    async fn remove_vacant(&self, name: &str, layout: Layout) -> Result<bool> {
        let Some(_permit) = self.locks.try_acquire(name.to_owned()) else {
            return Ok(false);
        };
        if self.is_tracked(name) || !on_disk(move || Ok(layout.is_vacant())).await? {
            return Ok(true);
        }
        let _released = self.let_go(&[name.to_owned()].into()).await?;
        // The engine refuses while a container of the task history has the volume.
        Ok(self.engine.remove_volume(name).await.is_ok())
    }

    fn case<'a>(&self, copy: &'a DiskCopy, record: Option<&'a Volume>, space: Space) -> Case<'a> {
        Case {
            is_disk_short: space == Space::Short,
            ..Case::of(copy, record, &self.node)
        }
    }

    pub(super) fn restore_sources(
        &self,
    ) -> MutexGuard<'_, BTreeMap<(CopyId, String), Arc<Restic>>> {
        (self.restore_sources.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    async fn investigate(
        &self,
        found: &EngineVolume,
        layout: &Layout,
        copy: &DiskCopy,
        local: &[DiskCopy],
    ) -> Result<Findings> {
        let (read, scanned) = (layout.clone(), copy.clone());
        let scanning = move || Ok(!scanned.is_staged() && read.is_written_since_move(&scanned)?);
        let is_written_since_move = on_disk(scanning).await?;
        let key = (copy.id.clone(), found.name.clone());
        let restic = self.restore_sources().get(&key).cloned();
        let source = match &copy.state {
            DiskState::Staged { source, .. } => Some(source),
            DiskState::Active | DiskState::Released { .. } | DiskState::Retired => None,
        };
        let proof = self.proofs().get(&key).cloned();
        let has_snapshot = match (source, restic, proof) {
            (None, _, Some(proof)) => matches!(proof.holds(layout, copy).await, Ok(true)),
            (Some(StagingSource::Snapshot(id)), Some(restic), _) => {
                let listed = timeout(EVIDENCE_TIMEOUT, restic.has_snapshot(id)).await;
                matches!(listed, Ok(Ok(true)))
            }
            (_, _, _) => false,
        };
        // A backup's capture needs no manager, because its source is on this disk.
        let is_capture = matches!(source, Some(StagingSource::Copy { id, .. })
            if local.iter().any(|own| own.id == *id));
        let evidence = match is_capture {
            true => Some(Evidence {
                copies: local.to_vec(),
                has_owner_responded: false,
            }),
            false => self.ask_for_evidence(&found.name).await,
        };
        Ok(Findings {
            is_written_since_move,
            has_snapshot,
            evidence,
        })
    }

    async fn ask_for_evidence(&self, name: &str) -> Option<Evidence> {
        for manager in bulk::managers(&self.assignment()) {
            let asking = async {
                let request = Request::get(format!("{EVIDENCE_PATH}/{name}"));
                let response = bulk::send(&self.client, manager, request).await?;
                let body = to_bytes(Body::new(response.into_body()), bulk::MAX_JSON_BYTES).await;
                io::Result::Ok(serde_json::from_slice(&body.map_err(io::Error::other)?)?)
            };
            match timeout(EVIDENCE_TIMEOUT, asking)
                .await
                .map_err(io::Error::from)
                .flatten()
            {
                Ok(evidence) => return Some(evidence),
                Err(error) => tracing::debug!(%manager, %error, "cannot ask for a volume's copies"),
            }
        }
        None
    }

    /// Decides by the disk and the record as they are under the volume's lock, and acts.
    async fn settle(
        &self,
        found: &EngineVolume,
        layout: &Layout,
        id: &CopyId,
        findings: &Findings,
        space: Space,
    ) -> Result<Verdict> {
        let permit = self.locks.acquire(found.name.clone()).await?;
        let record = self.assignment().volumes.get(&found.name).cloned();
        let disk = Self::retire_superseded(layout, record.clone()).await?;
        let Some(copy) = disk.copy(id) else {
            return Ok(Verdict::Delete);
        };
        let case = Case {
            is_written_since_move: findings.is_written_since_move,
            has_snapshot: findings.has_snapshot,
            evidence: findings.evidence.as_ref(),
            ..self.case(copy, record.as_deref(), space)
        };
        let verdict = decide(&case);
        let is_in_use = verdict == Verdict::Delete
            && copy.is_in_place
            && self.obstacle_to_swap(Some(found)).await?.is_some();
        if verdict == Verdict::Wait || is_in_use {
            return Ok(Verdict::Wait);
        }
        let (layout, changed) = (layout.clone(), id.clone());
        let changing = on_disk(move || {
            let _permit = permit;
            match verdict == Verdict::Delete {
                true => layout.delete(&changed),
                false => layout.keep_partial(&changed),
            }
        });
        changing.await?;
        if verdict == Verdict::Delete {
            self.restore_sources()
                .remove(&(id.clone(), found.name.clone()));
        }
        let reports = case.events(verdict).into_iter().map(|event| {
            let (name, id) = (found.name.clone(), id.clone());
            VolumeReport::Copy { name, id, event }
        });
        let reports = Vec::from_iter(reports);
        if !reports.is_empty() {
            tracing::info!(volume = found.name, copy = %id, ?verdict, "decided about an old copy");
            self.disk_changed.notify_one();
            // The keeper or the next sweep repeats a lost report.
            drop(self.client.report_storage(&reports).await);
        }
        Ok(verdict)
    }

    /// Fails unless a volume's disk has room for this many bytes. Kept captures give way, and then
    /// the sources of verified moves and the uploaded copies, before their day is over.
    pub(super) async fn ensure_space(&self, layout: &Layout, bytes: u64) -> Result<()> {
        let check = || {
            let root = layout.root().to_owned();
            on_disk(move || check_space(&root, bytes))
        };
        let root = layout.root().to_owned();
        self.release_captures(move |_, _| check_space(&root, bytes).is_err())
            .await;
        if check().await.is_ok() {
            return Ok(());
        }
        self.expire_uploaded_copies().await;
        self.sweep_once(Space::Short).await?;
        check().await.map_err(|error| self.name_old_copies(error))
    }

    /// Only the leader can order that, because an undo may count on such a copy.
    async fn expire_uploaded_copies(&self) {
        let uploaded = |assignment: &Assignment| {
            let mut reports = Vec::new();
            for (name, volume) in &assignment.volumes {
                let here = volume
                    .old_copies
                    .iter()
                    .filter(|old| old.place.node == self.node);
                reports.extend(here.filter(|old| old.expires_at().is_some()).map(|old| {
                    let (name, id, event) = (name.clone(), old.id.clone(), CopyEvent::InTheWay);
                    VolumeReport::Copy { name, id, event }
                }));
            }
            reports
        };
        let reports = uploaded(&self.assignment());
        if !reports.is_empty() && self.client.report_storage(&reports).await.is_ok() {
            timeout(ORDER_TIMEOUT, self.until(|next| uploaded(next).is_empty()))
                .await
                .ok();
        }
    }

    /// Adds to an error about missing space which copies a user could remove from this node.
    fn name_old_copies(&self, error: io::Error) -> anyhow::Error {
        let assignment = self.assignment();
        let has_old_copy = |volume: &&Arc<Volume>| {
            let mut old = volume.old_copies.iter();
            old.any(|copy| copy.place.node == self.node)
        };
        let volumes = assignment.volumes.values().filter(has_old_copy);
        let names = Vec::from_iter(volumes.map(|volume| volume.name.as_str())).join(" ");
        match names.is_empty() || error.kind() != io::ErrorKind::StorageFull {
            true => error.into(),
            false => anyhow::anyhow!(
                "{error}. It has old copies that only a user may delete: see \"orchctl volume \
                 inspect {names}\", and \"orchctl volume rm --old-copies\""
            ),
        }
    }
}
