//! Runs the operations of which this node is the worker, phase by phase.
//!
//! An operation that leaves the assignment is dropped, which kills its programs. After a restart of
//! orchd, it continues in the phase that the leader has recorded.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use orch_core::base::ids::CopyId;
use orch_core::objects::Operation;
use orch_core::objects::operation::{OperationEvent, Phase, Progress, VolumeReport, Work};
use orch_units::decimal_size;
use orchd_loops::panics;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::layout::sync_file_system;
use super::transfer::copier::Copier;
use super::{Layout, Volumes, on_disk};

/// Bytes that a copy never takes, so that the Raft log and the engine on the same disk continue.
pub(super) const RESERVE: u64 = 256 << 20;
const SPACE_INTERVAL: Duration = Duration::from_millis(100);
/// On ext4, a sync of the Raft log waits for other files' dirty pages.
const SYNC_INTERVAL: Duration = Duration::from_secs(2);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const REPORT_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_PRE_COPIES: usize = 3;
/// A pass that is this short leaves little for the final one.
const SHORT_PASS: Duration = Duration::from_secs(4);
/// Pause between two passes while the leader waits for replacements or jobs.
const CATCH_UP_INTERVAL: Duration = Duration::from_secs(30);

/// One operation on its worker.
pub(super) struct Worker {
    pub volumes: Volumes,
    /// As it was when the work began.
    pub operation: Arc<Operation>,
    received: Arc<AtomicU64>,
}

impl Volumes {
    pub(super) async fn run_operations(&self) {
        let (mut workers, mut running) = (JoinSet::new(), BTreeMap::<CopyId, AbortHandle>::new());
        loop {
            let assignment = self.assignment();
            let operations = &assignment.operations;
            for (_, worker) in running.extract_if(.., |id, _| !operations.contains_key(id)) {
                worker.abort();
            }
            while workers.try_join_next().is_some() {}
            (self
                .baselines
                .lock()
                .unwrap_or_else(PoisonError::into_inner))
            .retain(|(id, _), _| operations.contains_key(id));
            for operation in operations.values().filter(|of| of.worker == self.node) {
                running.entry(operation.id.clone()).or_insert_with(|| {
                    let (volumes, operation) = (self.clone(), Arc::clone(operation));
                    workers.spawn(
                        Worker {
                            volumes,
                            operation,
                            received: Arc::default(),
                        }
                        .run(),
                    )
                });
            }
            self.until(|next| !next.operations.keys().eq(operations.keys()))
                .await;
        }
    }
}

impl Worker {
    async fn run(self) {
        let (kind, volumes) = (self.operation.kind().as_str(), &self.operation.subjects());
        tracing::info!(operation = %self.operation.id, kind, ?volumes, "an operation begins");
        let working = async {
            match &self.operation.work {
                Work::Move { .. } => self.receive_move().await,
                Work::Backup(backup) => {
                    let saving = Box::pin(self.back_up(backup));
                    self.volumes
                        .under_lease(Vec::from_iter(&self.operation.volumes), saving)
                        .await
                }
                Work::Restore(restore) => self.restore(restore).await,
                Work::Clone(cloning) => {
                    let copying = Box::pin(self.clone_volumes(cloning));
                    self.volumes
                        .under_lease(Vec::from_iter(cloning.targets.keys()), copying)
                        .await
                }
                Work::Check(check) => self.check(check).await,
                Work::Archive(archive) => Box::pin(self.archive(archive)).await,
            }
        };
        let result = panics::contain(working).await;
        let result = result.unwrap_or_else(|panicked| Err(panicked.into()));
        if let Err(error) = result {
            let error = format!("{error:#}");
            tracing::warn!(kind, ?volumes, error, "an operation has failed");
            self.report(self.phase(), OperationEvent::Failed(error))
                .await;
        }
    }

    async fn receive_move(&self) -> Result<()> {
        if self.phase() == Phase::Finishing && self.is_sealed().await? {
            return self
                .done(Phase::Finishing, "all files".to_owned(), None)
                .await;
        }
        let (mut copiers, passes) = self.copy_until_stopped(false).await?;
        let began = Instant::now();
        self.pass(&mut copiers, "final pass", true).await?;
        for copier in &copiers {
            self.seal(copier.layout()).await?;
        }
        let (files, bytes) = totals(&copiers);
        let (size, seconds) = (decimal_size(bytes), began.elapsed().as_secs_f64());
        let summary = format!(
            "{size} in {files} files and directories, {} passes, the last in {seconds:.1}s",
            passes + 1
        );
        self.done(Phase::Finishing, summary, None).await
    }

    /// Copies while the tasks run, and returns when they have stopped, with the number of passes.
    pub(super) async fn copy_until_stopped(&self, is_local: bool) -> Result<(Vec<Copier>, usize)> {
        if self.phase() > Phase::Prepared {
            bail!("orchd was restarted while the tasks were stopped");
        }
        let (mut copiers, mut passes, duration) = self.pre_copy(is_local).await?;
        let message = "waiting for the tasks".to_owned();
        self.done(Phase::Preparing, message, Some(duration)).await?;
        while timeout(CATCH_UP_INTERVAL, self.reach(Phase::Finishing))
            .await
            .is_err()
        {
            if self.phase() == Phase::Prepared {
                self.pass(&mut copiers, "catching up", false).await?;
                passes += 1;
            }
        }
        Ok((copiers, passes))
    }

    /// Copies until another pass would not shorten the final one. Returns the number of passes and
    /// the duration of the last.
    pub(super) async fn pre_copy(&self, is_local: bool) -> Result<(Vec<Copier>, usize, Duration)> {
        let mut copiers = Vec::new();
        for name in &self.operation.copied_volumes() {
            let opened = Copier::open(
                &self.volumes,
                (&self.operation.id, name),
                is_local,
                &self.received,
            );
            copiers.push(opened.await.with_context(|| format!("volume {name}"))?);
        }
        Copier::check_space(&copiers).await?;
        let (mut passes, mut last) = (0, Duration::MAX);
        loop {
            let began = Instant::now();
            passes += 1;
            self.pass(&mut copiers, &format!("pass {passes}"), false)
                .await?;
            let before = std::mem::replace(&mut last, began.elapsed());
            if !is_worth_repeating(passes, before, last) {
                return Ok((copiers, passes, last));
            }
        }
    }

    pub(super) async fn pass(
        &self,
        copiers: &mut [Copier],
        title: &str,
        is_final: bool,
    ) -> Result<()> {
        let before = self.received.load(Ordering::Relaxed);
        let total = copiers
            .iter()
            .map(|of| of.usage.length)
            .fold(0, u64::saturating_add);
        let progress = || {
            let copied = decimal_size(total.min(self.received.load(Ordering::Relaxed) - before));
            format!(
                "{title}: {copied} copied, of at most {}",
                decimal_size(total)
            )
        };
        let copying = async {
            for copier in copiers {
                let copied = copier.pass(is_final).await;
                copied.with_context(|| format!("volume {}", copier.name()))?;
            }
            Ok(())
        };
        self.with_progress(progress, copying).await
    }

    /// Reports the progress now and at intervals, until `work` is done.
    pub(super) async fn with_progress<T>(
        &self,
        message: impl Fn() -> String,
        work: impl Future<Output = T>,
    ) -> T {
        let reporting = async {
            let mut last = String::new();
            loop {
                let message = message();
                if message != last {
                    last.clone_from(&message);
                    let progress = Progress {
                        message,
                        ..Progress::default()
                    };
                    self.report(self.phase(), OperationEvent::Progress(progress))
                        .await;
                }
                sleep(PROGRESS_INTERVAL).await;
            }
        };
        tokio::select! {
            result = work => result,
            never = reporting => never,
        }
    }

    pub(super) async fn done(
        &self,
        phase: Phase,
        message: String,
        downtime: Option<Duration>,
    ) -> Result<()> {
        let progress = Progress {
            message,
            downtime,
            ..Progress::default()
        };
        self.report(phase, OperationEvent::Done(progress)).await;
        Ok(())
    }

    /// Returns when the leader has stored the report.
    pub(super) async fn report(&self, phase: Phase, event: OperationEvent) {
        let id = self.operation.id.clone();
        let report = [VolumeReport::Operation { id, phase, event }];
        while let Err(error) = self.volumes.client.report_storage(&report).await {
            tracing::debug!(%error, "an operation is not reported yet");
            sleep(REPORT_RETRY_DELAY).await;
        }
    }

    pub(super) fn phase(&self) -> Phase {
        let latest = self
            .volumes
            .assignment()
            .operations
            .get(&self.operation.id)
            .cloned();
        latest.map_or(self.operation.phase, |latest| latest.phase)
    }

    pub(super) async fn reach(&self, phase: Phase) {
        let id = &self.operation.id;
        (self
            .volumes
            .until(|next| next.operations.get(id).is_some_and(|of| of.phase >= phase)))
        .await;
    }

    pub(super) async fn seal(&self, layout: &Layout) -> Result<()> {
        // Once the leader has made this the current copy, a prune would delete the latest data.
        self.volumes.hold_now(&self.operation.volumes).await;
        let (layout, id) = (layout.clone(), self.operation.id.clone());
        on_disk(move || layout.seal(&id))
            .await
            .context("cannot store the copy")
    }

    /// Whether an earlier run of orchd has completed all copies.
    pub(super) async fn is_sealed(&self) -> Result<bool> {
        for name in &self.operation.volumes {
            if self.operation.is_clone_of(name) {
                continue;
            }
            let found = self.volumes.engine.volume(name).await?;
            let Some(layout) = found.as_ref().and_then(Layout::of) else {
                return Ok(false);
            };
            if !tokio::fs::try_exists(layout.beside(&self.operation.id)).await? {
                return Ok(false);
            }
            self.seal(&layout).await?;
        }
        Ok(true)
    }
}

/// Whether another pre-copy would shorten the final pass, by the durations of the last two.
fn is_worth_repeating(passes: usize, before: Duration, last: Duration) -> bool {
    passes < MAX_PRE_COPIES && last > SHORT_PASS && last <= before / 2
}

/// The files and the bytes of all volumes.
fn totals(copiers: &[Copier]) -> (u64, u64) {
    let usages = copiers.iter().map(|copier| copier.usage);
    usages.fold((0, 0), |(files, bytes), of| {
        (files + of.files, bytes + of.bytes)
    })
}

/// Fails unless a directory's disk has room for this many bytes.
pub(super) fn check_space(directory: &Path, bytes: u64) -> io::Result<()> {
    let needed = bytes.saturating_add(RESERVE);
    match orch_content::disk_space(directory) {
        Some((free, _)) if free < needed => Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!(
                "not enough disk space on {}: {} is free, and {} is needed",
                crate::host::name(),
                decimal_size(free),
                decimal_size(needed)
            ),
        )),
        Some(_) | None => Ok(()),
    }
}

/// Flushes what a program writes to a disk. Returns when the disk is nearly full or fails.
pub(super) async fn guard_disk(directory: PathBuf) -> io::Error {
    let repeat = async |interval, check: fn(&Path) -> io::Result<()>| loop {
        sleep(interval).await;
        let directory = directory.clone();
        if let Err(error) = on_disk(move || check(&directory)).await {
            return error;
        }
    };
    tokio::select! {
        error = repeat(SPACE_INTERVAL, |directory| check_space(directory, 0)) => error,
        error = repeat(SYNC_INTERVAL, sync_file_system) => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pre_copy_ends_when_it_is_short_or_does_not_catch_up_or_has_run_three_times() {
        let seconds = Duration::from_secs;
        assert!(is_worth_repeating(1, Duration::MAX, seconds(600)));
        assert!(!is_worth_repeating(1, Duration::MAX, seconds(3)));
        assert!(is_worth_repeating(2, seconds(600), seconds(60)));
        assert!(!is_worth_repeating(2, seconds(600), seconds(400)));
        assert!(!is_worth_repeating(3, seconds(60), seconds(10)));
    }

    #[test]
    fn copy_that_does_not_fit_fails_as_a_full_disk() {
        let error = check_space(&std::env::temp_dir(), u64::MAX).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
}
