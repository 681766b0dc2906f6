//! Takes the backups that the state asks for, while this manager leads.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use orch_core::cluster::cluster_backup::snapshots::{self, Snapshot, TAG};
use orch_core::cluster::cluster_backup::{self, Job, separation};
use orch_core::objects::Repository;
use orch_core::objects::backup_schedule::SavedCluster;
use orch_core::volumes::snapshots::{VolumeSnapshot, host};
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::Control;
use orchd_daemon::backup::Backup;
use orchd_loops::{Loop, long_round, round};
use orchd_node::restic::{Deletions, Failure, IfMissing, NewSnapshot, Restic, UnusedData};

use super::blobs::Collector;
use super::staging::Staging;
use crate::context::Api;

/// How long retention waits for the backup of another cluster. The next backup tries again.
pub(super) const RETENTION_LOCK_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause before an outcome is written again.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The loop, which runs for as long as the daemon does.
pub struct Backups {
    api: Api,
    is_first_run: bool,
}

impl Backups {
    pub fn new(api: &Api) -> Self {
        Self {
            api: api.clone(),
            is_first_run: true,
        }
    }
}

impl Loop for Backups {
    async fn run(&mut self) {
        let api = &self.api;
        // Later, a restore may be using its directory.
        if std::mem::take(&mut self.is_first_run) {
            Staging::remove_leftovers(api.daemon.options());
        }
        api.while_leading(|manager| lead(api.clone(), manager))
            .await;
    }
}

/// Returns when the manager has stopped.
async fn lead(api: Api, manager: Control) {
    let mut states = manager.manager().watch();
    loop {
        let job = cluster_backup::job(&manager.state());
        let working = async {
            if let Some(job) = &job {
                // One that takes too long becomes overdue.
                long_round(carry_out(&api, &manager, job)).await;
            }
            pending().await
        };
        let replaced = states.wait_for(|state| cluster_backup::job(state) != job);
        tokio::select! {
            () = working => {}
            next = replaced => if next.is_err() { return },
        }
    }
}

async fn carry_out(api: &Api, manager: &Control, job: &Job) {
    let result = match separation::parse(&job.settings.repository.0) {
        Ok(repository) => {
            let saved = save(api, manager, job, &repository).await;
            saved.map_err(|error| describe(&error, &repository))
        }
        Err(error) => Err(error),
    };
    let node = orchd_node::host::name();
    let result = result.map_err(|error| format!("cannot back up the swarm on {node}: {error}"));
    match &result {
        Ok(saved) => tracing::info!(snapshot = saved.snapshot, "backed up the swarm"),
        Err(error) => tracing::warn!("{error}"),
    }
    // This is dropped when the manager stops leading, or the backup is no longer due.
    loop {
        let (id, result) = (job.id.clone(), result.clone());
        let writing = manager.manager().write(move |tx| {
            cluster_backup::finish(tx, &id, result);
            Ok(())
        });
        let Err(error) = round(writing).await else {
            return;
        };
        tracing::warn!(%error, "cannot record the swarm's backup; will retry");
        tokio::time::sleep(WRITE_RETRY_DELAY).await;
    }
}

pub(super) fn describe(error: &anyhow::Error, repository: &Repository) -> String {
    separation::without_settings(&format!("{error:#}"), repository)
}

async fn save(
    api: &Api,
    manager: &Control,
    job: &Job,
    repository: &Repository,
) -> Result<SavedCluster> {
    let restic = open(api, job, repository).await?;
    let (state, taken_at) = (manager.state(), now());
    let staging = Staging::create(api.daemon.options())?;
    let collector = Collector {
        manager,
        own: api.store(),
        staged: staging.blobs(),
    };
    let missing = cluster_backup::missing(&state, &collector.collect(&state).await?);
    let writer = state.cluster().context("there is no swarm")?.writer();
    let mut snapshot = Snapshot {
        id: String::new(),
        cluster: host(&writer.cluster),
        writer: Some(writer.id().clone()),
        predecessor: writer.line().nth_back(1).cloned(),
        sequence: Some(state.version()),
        purpose: job.purpose,
        series: job.series,
        taken_at,
        manager: orchd_node::host::name(),
        is_complete: missing.is_empty(),
    };
    staging.write_state(Backup { taken_at, state }).await?;
    let saving = restic.back_up(NewSnapshot {
        tree: staging.tree(),
        host: snapshot.cluster.clone(),
        tags: snapshot.tags(),
        time: taken_at,
        deletions: Deletions::Fail,
        parent: None,
    });
    snapshot.id = saving.await?;
    drop(staging);
    let retention = apply_retention(&restic, job, &snapshot).await;
    let mut retention_error = retention.err().map(|error| describe(&error, repository));
    // Without rules, the repository may well be append-only.
    if job.settings.keep.is_empty()
        && let Some(error) = retention_error.take()
    {
        tracing::info!(error, "the swarm's earlier backups for new volumes remain");
    }
    Ok(SavedCluster {
        snapshot: snapshot.id,
        taken_at,
        missing,
        retention_error,
    })
}

async fn open(api: &Api, job: &Job, repository: &Repository) -> Result<Restic> {
    let options = Arc::new(api.daemon.options().clone());
    if !job.is_new_repository {
        let opened = Restic::open(&options, repository.clone(), IfMissing::Fail).await;
        return opened.map_err(|error| match error.downcast_ref() {
            Some(Failure::NoRepository(_)) => error.context(
                "the repository of earlier backups is gone or unreachable. Bring it back, or \
                 remove the schedule and set it again to begin a new one",
            ),
            Some(Failure::NotInstalled(_) | Failure::Locked(_)) | None => error,
        });
    }
    let restic = Restic::open(&options, repository.clone(), IfMissing::Create).await?;
    ensure!(
        VolumeSnapshot::all(&restic.snapshots(&[]).await?).is_empty(),
        "the repository has backups of volumes, so workers can read it: use one of its own"
    );
    Ok(restic)
}

async fn apply_retention(restic: &Restic, job: &Job, latest: &Snapshot) -> Result<()> {
    let all = Snapshot::all(&restic.snapshots(&[TAG]).await?);
    let expired = snapshots::expired(&all, latest, &job.settings.keep);
    restic
        .forget(&expired, UnusedData::Prune, RETENTION_LOCK_TIMEOUT)
        .await
}
