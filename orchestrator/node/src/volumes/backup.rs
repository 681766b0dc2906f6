//! Backups and restores: gets a consistent view of the volumes, and hands it to restic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use orch_core::agent::container_name;
use orch_core::ids::FileId;
use orch_core::objects::operation::{Backup, OperationEvent, Phase, Restore, SnapshotChoice};
use orch_core::objects::options::volumes::Consistency;
use orch_units::decimal_size;
use orchd_trust::durable;
use tokio::time::{Instant, timeout};

use super::layout::sync_file_system;
use super::on_disk;
use super::restic::Restic;
use super::worker::{Worker, guard_disk};

const HOOK_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

fn too_long(limit: Duration) -> anyhow::Error {
    anyhow!(
        "the tasks have resumed, because the copy was not complete within {limit:?}: raise \
         orch.volumes.backup.max-pause, or use orch.volumes.consistency=hook"
    )
}

impl Worker {
    pub(super) async fn back_up(&self, backup: &Backup) -> Result<()> {
        let waiting = || "waiting for other backups".to_owned();
        let _job = self
            .with_progress(waiting, self.volumes.restic_jobs.acquire())
            .await?;
        let restic = self.open_repository(&backup.secret, true).await?;
        let method = &backup.method;
        let note = match method.consistency {
            Consistency::Pause => self.copy_paused(method.max_pause).await?,
            Consistency::Stop => self.copy_stopped(method.max_pause).await?,
            Consistency::Hook => self.run_hooks(backup).await?,
            Consistency::None => String::new(),
        };
        let is_copied = matches!(method.consistency, Consistency::Pause | Consistency::Stop);
        let mut snapshots = BTreeMap::new();
        for name in &self.operation.volumes {
            let layout = self.volumes.readable(name).await?.layout;
            let copy = match is_copied {
                true => layout.partial(&self.operation.id),
                false => layout.root().to_owned(),
            };
            let read = || decimal_size(restic.bytes_done.load(Ordering::Relaxed));
            let saving = restic.back_up(&copy, &backup.cluster, name);
            let saved = self
                .with_progress(|| format!("saving {name}: {}", read()), saving)
                .await;
            snapshots.insert(
                name.clone(),
                saved.with_context(|| format!("volume {name}"))?,
            );
        }
        let saved = snapshots
            .iter()
            .map(|(name, id)| format!("{name} as snapshot {id:.8}"));
        let mut message = format!("saved {}{note}", Vec::from_iter(saved).join(", "));
        for name in snapshots.keys().filter(|_| !method.keep.is_empty()) {
            let pruning = restic.prune((&backup.cluster, name), &method.keep);
            let pruned = self.with_progress(|| "removing old snapshots".to_owned(), pruning);
            if let Err(error) = pruned.await {
                message.push_str(&format!("; old snapshots of {name} remain: {error:#}"));
            }
        }
        self.report(self.phase(), OperationEvent::Saved { snapshots, message })
            .await;
        Ok(())
    }

    async fn open_repository(&self, secret: &FileId, may_create: bool) -> Result<Restic> {
        let assignment = self.volumes.assignment();
        let secret = assignment.files.iter().find(|file| file.id == *secret);
        let secret = secret.context("the repository's secret was removed")?;
        let opening = Restic::open(&self.volumes.options, &secret.spec.data.0, may_create);
        self.with_progress(|| "opening the repository".to_owned(), opening)
            .await
    }

    /// Completes a local copy while every container with one of the volumes is frozen.
    async fn copy_paused(&self, limit: Duration) -> Result<String> {
        let (mut copiers, ..) = self.pre_copy(true).await?;
        let (mut permits, mut containers) = (Vec::new(), BTreeSet::new());
        for name in &self.operation.volumes {
            permits.push(self.volumes.locks.acquire(name.clone()).await?);
            let users = self.volumes.engine.volume_users(name).await?.into_iter();
            containers.extend(users.filter(|user| !user.is_paused).map(|user| user.id));
        }
        let (containers, began) = (Vec::from_iter(containers), Instant::now());
        let finishing = self.pass(&mut copiers, "final pass", true);
        let finished = self
            .volumes
            .while_frozen(&containers, limit, finishing)
            .await?;
        finished.ok_or_else(|| too_long(limit))?;
        Ok(format!(
            ", with a pause of {:.1}s",
            began.elapsed().as_secs_f64()
        ))
    }

    async fn copy_stopped(&self, limit: Duration) -> Result<String> {
        if self.phase() < Phase::Uploading {
            let (mut copiers, _) = self.copy_until_stopped(true).await?;
            let finished = timeout(limit, self.pass(&mut copiers, "final pass", true)).await;
            finished.map_err(|_| too_long(limit))??;
            for copier in &copiers {
                // The upload continues from this copy even after a power loss.
                let root = copier.layout().root().to_owned();
                on_disk(move || sync_file_system(&root)).await?;
            }
            self.done(Phase::Finishing, String::new(), None).await?;
            self.reach(Phase::Uploading).await;
        }
        Ok(String::new())
    }

    async fn run_hooks(&self, backup: &Backup) -> Result<String> {
        for (id, command) in &backup.hooks {
            let assignment = self.volumes.assignment();
            let task = assignment.tasks.iter().find(|task| task.id == *id);
            let name = task.and_then(|task| container_name(task));
            let name = name.context("the task for the hook has ended")?;
            let running = timeout(
                HOOK_TIMEOUT,
                self.volumes.engine.run_in_container(&name, command),
            );
            let ended = self
                .with_progress(|| "running the hook".to_owned(), running)
                .await;
            let (code, output) = ended
                .context("the hook has not ended")?
                .context("cannot run the hook")?;
            let last = super::sandbox::summary(output.lines().last().unwrap_or_default());
            ensure!(
                code == 0,
                "the hook has failed with exit code {code}: {last}"
            );
        }
        Ok(String::new())
    }

    pub(super) async fn restore(&self, restore: &Restore) -> Result<()> {
        if self.phase() > Phase::Preparing {
            return Ok(());
        }
        let waiting = || "waiting for other backups".to_owned();
        let _job = self
            .with_progress(waiting, self.volumes.restic_jobs.acquire())
            .await?;
        let mut results = Vec::new();
        for (name, choice) in &restore.snapshots {
            let fetched = self.fetch(name, choice).await;
            results.push(fetched.with_context(|| format!("volume {name}"))?);
        }
        self.done(Phase::Preparing, results.join(", "), None).await
    }

    /// Stages a snapshot beside a volume, and says which one that is.
    async fn fetch(&self, name: &str, choice: &SnapshotChoice) -> Result<String> {
        let restic = self.open_repository(&choice.secret, false).await?;
        let snapshot = restic.find(&choice.volume, choice.id.as_deref()).await?;
        let (labels, id) = (restic.labels(&snapshot).await?, &self.operation.id);
        let layout = self.volumes.make_room(name, &labels, id).await?;
        // restic does not resume, and the newest snapshot may be another one than before a restart.
        let (partial, complete) = (layout.partial(id), layout.beside(id));
        let emptying = on_disk(move || {
            durable::remove(&complete)?;
            durable::remove(&partial)?;
            durable::create_dir(&partial)
        });
        emptying.await?;
        let restoring = async {
            tokio::select! {
                restored = restic.restore(&snapshot, layout.partial(id)) => restored,
                error = guard_disk(layout.root().to_owned()) => Err(error.into()),
            }
        };
        self.with_progress(|| format!("fetching {name}"), restoring)
            .await?;
        self.seal(&layout).await?;
        let time = snapshot.time().strftime("%F %T UTC");
        Ok(format!("{name} from snapshot {:.8} of {time}", snapshot.id))
    }
}
