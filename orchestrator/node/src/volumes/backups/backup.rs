//! Backups and restores: gets a consistent view of the volumes, and hands it to restic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, anyhow};
use orch_core::base::ids::{CopyId, FileId};
use orch_core::base::time::Timestamp;
use orch_core::objects::Repository;
use orch_core::objects::backups::Purpose;
use orch_core::objects::disk::StagingSource;
use orch_core::objects::operation::{Backup, OperationEvent, Phase, Progress, Restore};
use orch_core::objects::options::volumes::Consistency;
use orch_core::volumes::snapshots::{self, FLAWED, Retention, Upload, VolumeSnapshot};
use orch_units::decimal_size;
use orchd_trust::durable;
use tokio::time::{Instant, sleep};

use super::check::catalog;
use super::instant::Captured;
use super::restic::{Deletions, Failure, IfMissing, NewSnapshot, Restic, Tree};
use super::retention::Target;
use crate::volumes::layout::{Description, MARKER};
use crate::volumes::transfer::copier::Copier;
use crate::volumes::worker::{Worker, guard_disk};
use crate::volumes::{Layout, on_disk};

const RECEIPT_TEXT: &str = "orchd writes a receipt when all snapshots with the same tag backup=ID \
                            are complete. Delete it only with them.\n";
const USER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

fn is_missing(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Failure::NoRepository(_)))
}

impl Worker {
    pub(crate) async fn back_up(&self, backup: &Backup) -> Result<()> {
        let waiting = || "waiting for other backups".to_owned();
        // The leader limits the checkpoints, whose backups would wait for each other here.
        let queue = || self.with_progress(waiting, self.volumes.jobs.backups.acquire());
        let _job = match backup.freeze {
            None => Some(queue().await?),
            Some(_) => None,
        };
        let repository = self.repository(&backup.secret)?;
        // Another backup of its freeze may be creating the repository.
        let restic = match self.open_for_backup(backup, repository.clone()).await {
            Err(error) if backup.freeze.is_some() && is_missing(&error) => None,
            opened => Some(opened?),
        };
        let is_resumed = self.phase() == Phase::Uploading;
        let mut captured = self.capture(backup).await?;
        let written_at = Instant::now().into_std();
        let captured_at = match is_resumed {
            true => self.operation.meta.created_at,
            false => SystemTime::now().into(),
        };
        let _upload = match backup.freeze {
            None => None,
            Some(_) => Some(queue().await?),
        };
        let restic = match restic {
            Some(restic) => restic,
            None => self.open_for_backup(backup, repository.clone()).await?,
        };
        let snapshots = self
            .upload(&restic, backup, &mut captured, captured_at)
            .await?;
        let Captured {
            copiers,
            pause,
            flaw,
        } = captured;
        // Both are in the order of the volumes' names.
        for (copier, (name, snapshot)) in copiers.into_iter().zip(&snapshots) {
            if let Some(capture) = copier.into_capture(snapshot.clone(), written_at) {
                self.volumes.keep_capture(name.clone(), capture).await?;
            }
        }
        self.request_upkeep(backup, repository, &snapshots, captured_at);
        let saved = snapshots
            .iter()
            .map(|(name, id)| format!("{name} as snapshot {id:.8}"));
        let note = pause.map(|pause| format!(", with a pause of {:.1}s", pause.as_secs_f64()));
        let note = note.unwrap_or_default();
        let message = format!("saved {}{note}", Vec::from_iter(saved).join(", "));
        let event = OperationEvent::Saved {
            snapshots,
            message,
            pause,
            flaw,
        };
        self.report(self.phase(), event).await;
        Ok(())
    }

    fn request_upkeep(
        &self,
        backup: &Backup,
        repository: Repository,
        snapshots: &BTreeMap<String, String>,
        captured_at: Timestamp,
    ) {
        let target = Target {
            repository,
            writer: backup.writer.clone(),
        };
        let (queue, rules) = (&self.volumes.retention, &backup.method.keep);
        for (name, snapshot) in snapshots {
            let retention = Retention {
                operation: self.operation.id.clone(),
                rules: rules.clone(),
                checkpoint_rules: backup.checkpoint_rules.clone(),
                latest: snapshot.clone(),
                now: captured_at.min(self.operation.meta.created_at),
            };
            // A schedule without rules still has its repository checked.
            if rules.is_empty() && self.operation.purpose() != Some(Purpose::Scheduled) {
                queue.withdraw(name, &target);
            } else {
                queue.request(name, &target, retention);
            }
        }
    }

    async fn capture(&self, backup: &Backup) -> Result<Captured> {
        match backup.method.consistency {
            Consistency::Pause => return self.copy_paused(backup.method.max_pause).await,
            Consistency::Stop => return self.copy_stopped(backup.method.max_pause).await,
            Consistency::Hook => self.run_hooks(backup).await?,
            Consistency::None => {}
        }
        // The mode may have changed since the last backup.
        let names = self.operation.volumes.clone();
        (self
            .volumes
            .release_captures(move |name, _| names.contains(name)))
        .await;
        Ok(Captured::default())
    }

    /// Saves each volume and then the receipt. Returns the snapshots' IDs by volume.
    async fn upload(
        &self,
        restic: &Restic,
        backup: &Backup,
        captured: &mut Captured,
        captured_at: Timestamp,
    ) -> Result<BTreeMap<String, String>> {
        let upload = Upload {
            id: CopyId::from_random(rand::random()),
            stamp: backup.stamp.clone(),
        };
        let host = snapshots::host(&backup.writer);
        let (mut ids, mut sizes) = (BTreeMap::new(), BTreeMap::new());
        for name in &self.operation.volumes {
            let layout = self.volumes.readable(name).await?.layout;
            let (copy, deletions) = match backup.method.consistency {
                Consistency::Pause | Consistency::Stop => {
                    (layout.partial(&self.operation.id), Deletions::Fail)
                }
                Consistency::Hook | Consistency::None => {
                    (layout.root().to_owned(), Deletions::Expected)
                }
            };
            if captured.flaw.is_none() {
                captured.flaw = restic.flaw_in(&copy).await?;
            }
            let record = self.volumes.assignment().volumes.get(name).cloned();
            let copier = captured.copiers.iter().find(|copier| copier.name() == name);
            let mut tags = upload.tags(name, record.as_ref().and_then(|record| record.timeline()));
            tags.extend(captured.flaw.as_ref().map(|_| FLAWED.to_owned()));
            let snapshot = NewSnapshot {
                tree: Tree::Volume(copy),
                host: host.clone(),
                tags,
                time: captured_at,
                deletions,
                parent: copier.and_then(Copier::parent),
            };
            let id = self.save(restic, name, snapshot).await;
            ids.insert(name.clone(), id.with_context(|| format!("volume {name}"))?);
            sizes.insert(name.clone(), restic.bytes_done());
        }
        let receipt = self
            .receipt(host, upload.receipt_tags(&sizes), captured_at)
            .await?;
        let saved = self.save(restic, "the receipt", receipt).await;
        saved.context("cannot mark the backup as complete")?;
        Ok(ids)
    }

    async fn save(&self, restic: &Restic, name: &str, snapshot: NewSnapshot) -> Result<String> {
        let progress = || match restic.awaited_lock() {
            Some(lock) => format!("waiting for a lock: {lock}"),
            None => format!("saving {name}: {}", decimal_size(restic.bytes_done())),
        };
        let progress = || restic.with_last_error(progress());
        self.with_progress(progress, restic.back_up(snapshot)).await
    }

    /// The snapshot which says that those of the time `time` are complete.
    pub(super) async fn receipt(
        &self,
        host: String,
        tags: Vec<String>,
        time: Timestamp,
    ) -> Result<NewSnapshot> {
        // restic makes no snapshot without a file.
        let directory = self.volumes.options.run_dir.join("receipt");
        tokio::fs::create_dir_all(&directory).await?;
        tokio::fs::write(directory.join("README"), RECEIPT_TEXT).await?;
        Ok(NewSnapshot {
            tree: Tree::Directory(directory),
            host,
            tags,
            // So that it is not what `restic restore latest` takes.
            time: time.before(Duration::from_secs(1)),
            deletions: Deletions::Fail,
            parent: None,
        })
    }

    pub(crate) fn repository(&self, secret: &FileId) -> Result<Repository> {
        let assignment = self.volumes.assignment();
        let secret = assignment.files.iter().find(|file| file.id == *secret);
        let secret = secret.context("the repository's secret was removed")?;
        Repository::parse(&secret.spec.data.0).map_err(|error| anyhow!(error))
    }

    async fn open(&self, repository: Repository, if_missing: IfMissing) -> Result<Restic> {
        let opening = Restic::open(&self.volumes.options, repository, if_missing);
        self.with_progress(|| "opening the repository".to_owned(), opening)
            .await
    }

    async fn open_for_backup(&self, backup: &Backup, repository: Repository) -> Result<Restic> {
        if !backup.must_exist {
            return self.open(repository, IfMissing::Create).await;
        }
        let opened = self.open(repository, IfMissing::Fail).await;
        opened.map_err(|error| match error.downcast_ref() {
            Some(Failure::NoRepository(_)) => error.context(format!(
                "the repository of secret {} has backups, but {} cannot find it: check its mount \
                 or its server, or if it is lost for good, create it again with \"restic init\"",
                backup.method.repository,
                crate::host::name()
            )),
            Some(Failure::NotInstalled(_) | Failure::Locked(_)) | None => error,
        })
    }

    pub(crate) async fn restore(&self, restore: &Restore) -> Result<()> {
        if self.phase() == Phase::Preparing {
            self.fetch_all(restore).await?;
        }
        // Until the commit, a failure lets the tasks continue on the copy that they have.
        loop {
            self.refuse_other_users().await?;
            sleep(USER_CHECK_INTERVAL).await;
        }
    }

    /// Fails if a container that the restore does not stop would keep its copy from being
    /// installed.
    async fn refuse_other_users(&self) -> Result<()> {
        for name in &self.operation.volumes {
            let checked = self.volumes.refuse_other_users(name, false).await;
            checked.with_context(|| format!("volume {name}"))?;
        }
        Ok(())
    }

    async fn fetch_all(&self, restore: &Restore) -> Result<()> {
        let waiting = || "waiting for other restores".to_owned();
        let _job = self
            .with_progress(waiting, self.volumes.jobs.restores.acquire())
            .await?;
        self.refuse_other_users().await?;
        let (mut restics, mut catalogs) = (BTreeMap::new(), BTreeMap::new());
        for secret in BTreeSet::from_iter(self.operation.secrets()) {
            let mut restic = Restic::new(&self.volumes.options, self.repository(secret)?).await?;
            // A drill must fail if a node without this cache could not read the backup.
            if self
                .operation
                .volumes
                .iter()
                .any(|name| self.clone_order(name).is_some())
            {
                restic = restic.without_cache();
            }
            let opening = || "opening the repository".to_owned();
            catalogs.insert(
                secret.clone(),
                self.with_progress(opening, catalog(&restic)).await?,
            );
            restics.insert(secret, Arc::new(restic));
        }
        let (mut results, mut progress) = (Vec::new(), Progress::default());
        for (name, chosen) in snapshots::choose_all(restore, &catalogs)? {
            let restic = Arc::clone(&restics[&restore.snapshots[&name].secret]);
            let fetched = self.fetch(&name, restic, chosen.snapshot).await;
            fetched.with_context(|| format!("volume {name}"))?;
            let notes = match chosen.notes.join("; ").as_str() {
                "" => String::new(),
                notes => format!(" ({notes})"),
            };
            results.push(format!("{name} from {}{notes}", chosen.snapshot.describe()));
            progress.fetched.insert(name, chosen.report());
        }
        self.refuse_other_users().await?;
        progress.message = results.join(", ");
        self.report(Phase::Preparing, OperationEvent::Done(progress))
            .await;
        Ok(())
    }

    /// Stages a snapshot beside a volume.
    async fn fetch(
        &self,
        name: &str,
        restic: Arc<Restic>,
        snapshot: &VolumeSnapshot,
    ) -> Result<()> {
        let description = restic.dump(&snapshot.id, &format!("/{MARKER}")).await?;
        let labels = serde_json::from_str::<Description>(&description)?.labels;
        let labels = self.labels_of_copy(labels, &snapshot.volume, name);
        let id = &self.operation.id;
        let source = StagingSource::Snapshot(snapshot.id.clone());
        let layout = self.volumes.make_room(name, &labels, id, source).await?;
        let key = (id.clone(), name.to_owned());
        (self.volumes.restore_sources()).insert(key, Arc::clone(&restic));
        self.volumes
            .ensure_space(&layout, snapshot.size.unwrap_or(0))
            .await?;
        if self.clone_order(name).is_some() {
            self.check_space_for_clone(&layout, snapshot.size.unwrap_or(0))
                .await?;
        }
        let downloading = async {
            match self.download(&restic, &snapshot.id, &layout).await {
                Ok(()) => Ok(()),
                // A restore takes no lock, so a prune may have moved the data meanwhile.
                Err(_) => self.download(&restic, &snapshot.id, &layout).await,
            }
        };
        let restoring = async {
            tokio::select! {
                restored = downloading => restored,
                error = guard_disk(layout.root().to_owned()) => Err(error.into()),
            }
        };
        let progress = || restic.with_last_error(format!("fetching {name}"));
        self.with_progress(progress, restoring).await?;
        self.seal(&layout).await
    }

    async fn download(&self, restic: &Restic, snapshot: &str, layout: &Layout) -> Result<()> {
        let id = &self.operation.id;
        // restic does not resume, and the newest snapshot may be another one than before a restart.
        let (partial, complete) = (layout.partial(id), layout.beside(id));
        let emptying = on_disk(move || {
            durable::remove(&complete)?;
            durable::remove(&partial)?;
            durable::create_dir(&partial)
        });
        emptying.await?;
        let target = Tree::Volume(layout.partial(id));
        restic.restore(snapshot, target).await
    }
}
