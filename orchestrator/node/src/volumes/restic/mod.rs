//! Runs restic, version 0.14 or newer. Knows nothing of what a repository's snapshots contain.
//!
//! Reading takes no lock and needs no write access. Writing waits for other locks, and removes only
//! those that restic calls stale. Dropping a future stops restic, which then removes its own lock.

mod output;
mod process;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use orch_core::objects::Repository;
pub use orch_core::snapshots::Listed;
use orch_core::time::Timestamp;
use tokio::time::{Instant, sleep, timeout};

use self::output::Exit;
use self::process::Run;
use super::programs::{OLDEST_RESTIC, Version};
use super::sandbox::{self, View};
use crate::options::Options;

const FIRST_WITH_SPARSE: Version = Version::new(0, 15);
/// Time for the first contact with a repository.
const OPEN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a backup waits for a lock. A lock of a dead process is stale after 30 minutes.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(35 * 60);
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Snapshots that one command removes, so that its arguments fit.
const FORGET_BATCH: usize = 5000;

/// The failures that callers tell apart, with `anyhow::Error::downcast_ref`.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// This node has no restic, or one that is too old.
    #[error("{0}")]
    NotInstalled(String),
    /// restic finds no repository. Before 0.17, it says that of every server that it cannot reach.
    #[error("{0}")]
    NoRepository(String),
    /// Another process has a lock.
    #[error("{0}")]
    Locked(String),
}

/// What [`Restic::open`] does if there is no repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfMissing {
    /// It initializes one. Two nodes must not do so at once.
    Create,
    /// It fails with [`Failure::NoRepository`].
    Fail,
}

/// The files that a snapshot is made from, or restored to.
#[derive(Debug, Clone)]
pub enum Tree {
    /// A directory that only orchd writes to. Its entries are the snapshot's top level.
    Directory(PathBuf),
    /// The directory of a volume's copy, which restic sees through a sandbox.
    Volume(PathBuf),
}

/// What it means if a file is deleted while restic saves its directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deletions {
    /// The snapshot is incomplete.
    Fail,
    /// Nothing, because the files are in use.
    Expected,
}

/// The parameters of [`Restic::back_up`].
#[derive(Debug, Clone)]
pub struct NewSnapshot {
    /// What to save.
    pub tree: Tree,
    /// The host name to record.
    pub host: String,
    /// They must not contain commas.
    pub tags: Vec<String>,
    /// The time to record.
    pub time: Timestamp,
    /// See [`Deletions`].
    pub deletions: Deletions,
    /// An earlier snapshot of the same tree, to which only orchd has written since. restic then
    /// skips the files with the same inode and change time. Otherwise it reads all of them.
    pub parent: Option<String>,
}

/// What [`Restic::forget`] does with the data that no snapshot needs any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnusedData {
    /// It is deleted, which reads every snapshot's directories and can take hours.
    Prune,
    /// It stays until the next prune.
    Leave,
}

/// This node's restic, and a repository.
pub struct Restic {
    options: Arc<Options>,
    repository: Repository,
    version: Version,
    bytes_done: AtomicU64,
    awaited_lock: Mutex<Option<String>>,
}

impl Restic {
    /// Checks restic's version. Does not contact the repository.
    pub async fn new(options: &Arc<Options>, repository: Repository) -> Result<Self> {
        sandbox::require("restic").map_err(|error| Failure::NotInstalled(error.to_string()))?;
        let mut restic = Self {
            options: Arc::clone(options),
            repository,
            version: OLDEST_RESTIC,
            bytes_done: AtomicU64::new(0),
            awaited_lock: Mutex::default(),
        };
        let output = restic.attempt(&Run::new(&["version"])).await?.success()?;
        // A build without a version number is a recent one.
        restic.version = Version::parse(&output).unwrap_or(FIRST_WITH_SPARSE);
        ensure!(
            restic.version >= OLDEST_RESTIC,
            Failure::NotInstalled(format!(
                "{} has restic {}: install {OLDEST_RESTIC} or newer, for example from \
                 restic.net into /usr/local/bin",
                crate::host::name(),
                restic.version
            ))
        );
        Ok(restic)
    }

    /// Like [`Self::new`], and checks that the repository can be read.
    pub async fn open(
        options: &Arc<Options>,
        repository: Repository,
        if_missing: IfMissing,
    ) -> Result<Self> {
        let restic = Self::new(options, repository).await?;
        let opening = async {
            let exit = restic.read(&["cat", "config"]).await?;
            // restic refuses to initialize a repository that exists.
            match exit.has_no_repository() && if_missing == IfMissing::Create {
                true => restic.attempt(&Run::new(&["init"])).await?.success(),
                false => exit.success(),
            }
        };
        let opened = timeout(OPEN_TIMEOUT, opening).await;
        opened.context("the repository does not respond")??;
        Ok(restic)
    }

    /// The bytes that the current or the last backup has read.
    pub fn bytes_done(&self) -> u64 {
        self.bytes_done.load(Ordering::Relaxed)
    }

    /// Describes the lock that a command is waiting for: its kind, process, host and age.
    pub fn awaited_lock(&self) -> Option<String> {
        let lock = self.awaited_lock.lock();
        lock.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The snapshots that have any of these tags; all of them if there are no tags.
    pub async fn snapshots(&self, tags: &[&str]) -> Result<Vec<Listed>> {
        let mut arguments = vec!["snapshots", "--json"];
        arguments.extend(tags.iter().flat_map(|tag| ["--tag", tag]));
        output::parse_snapshots(&self.read(&arguments).await?.success()?)
    }

    /// Whether the repository has a snapshot whose ID begins with `id`.
    pub async fn has_snapshot(&self, id: &str) -> Result<bool> {
        let ids = self.read(&["list", "snapshots"]).await?.success()?;
        Ok(!id.is_empty() && ids.lines().any(|listed| listed.starts_with(id)))
    }

    /// The content of a small text file in a snapshot. `path` begins with a slash.
    pub async fn dump(&self, id: &str, path: &str) -> Result<String> {
        self.read(&["dump", id, path]).await?.success()
    }

    /// Restores a snapshot into an empty directory. It can fail if another node prunes meanwhile.
    pub async fn restore(&self, id: &str, target: Tree) -> Result<()> {
        let mut arguments = vec!["restore", "--no-lock", id, "--target", "."];
        arguments.extend((self.version >= FIRST_WITH_SPARSE).then_some("--sparse"));
        let run = Run::new(&arguments).within(target, View::Write);
        self.attempt(&run).await?.success().map(drop)
    }

    /// Saves files, and returns the snapshot's ID, which older versions of restic abbreviate.
    /// A failure can leave an incomplete snapshot.
    pub async fn back_up(&self, new: NewSnapshot) -> Result<String> {
        let time = jiff::Timestamp::from_nanosecond(new.time.as_nanos().into())?;
        let time = time.strftime("%F %T%.f").to_string();
        let mut arguments = vec!["backup", "--json", "."];
        arguments.extend(["--host", &new.host, "--time", &time]);
        arguments.extend(new.tags.iter().flat_map(|tag| ["--tag", tag]));
        let parent = new.parent.as_deref();
        let mut exit = self.save(&arguments, &new.tree, parent).await?;
        // The parent may have been deleted, or be in another repository.
        let has_begun = self.bytes_done() > 0 || exit.is_incomplete();
        if parent.is_some() && exit.has_failed() && exit.lock().is_none() && !has_begun {
            exit = self.save(&arguments, &new.tree, None).await?;
        }
        let (id, size) = exit.snapshot().unzip();
        self.bytes_done.store(size.unwrap_or(0), Ordering::Relaxed);
        if !exit.is_incomplete() {
            exit.success()?;
        } else if let Some(cause) = exit.unreadable_file(new.deletions) {
            let mut left = String::new();
            if let Some(id) = id
                && self
                    .attempt(&Run::new(&["forget", &id]))
                    .await?
                    .has_failed()
            {
                left = format!(", and the incomplete snapshot {id:.8} remains");
            }
            bail!("restic could not read every file{left}: {cause}");
        }
        id.context("restic has named no snapshot")
    }

    async fn save(&self, arguments: &[&str], tree: &Tree, parent: Option<&str>) -> Result<Exit> {
        let arguments = match parent {
            Some(parent) => [arguments, &["--parent", parent]].concat(),
            None => [arguments, &["--force"]].concat(),
        };
        let run = Run::new(&arguments).within(tree.clone(), View::Read);
        self.bytes_done.store(0, Ordering::Relaxed);
        self.write(&run, LOCK_TIMEOUT).await
    }

    /// Deletes snapshots. That takes the exclusive lock, and fails with [`Failure::Locked`] if
    /// that is not free within `lock_timeout`.
    pub async fn forget(
        &self,
        ids: &[String],
        unused: UnusedData,
        lock_timeout: Duration,
    ) -> Result<()> {
        for batch in ids.chunks(FORGET_BATCH) {
            let mut arguments = vec!["forget"];
            arguments.extend((unused == UnusedData::Prune).then_some("--prune"));
            arguments.extend(batch.iter().map(String::as_str));
            let exit = self.write(&Run::new(&arguments), lock_timeout).await?;
            exit.success()?;
        }
        Ok(())
    }

    async fn read(&self, arguments: &[&str]) -> Result<Exit> {
        let arguments = [arguments, &["--no-lock"]].concat();
        self.attempt(&Run::new(&arguments)).await
    }

    /// Repeats a command while the repository is locked, at least once.
    async fn write(&self, run: &Run<'_>, lock_timeout: Duration) -> Result<Exit> {
        let deadline = Instant::now() + lock_timeout;
        let mut exit = self.attempt(run).await?;
        while let Some(lock) = exit.lock() {
            self.set_awaited_lock(Some(lock));
            // It removes only stale locks: old ones, and those of this host's dead processes.
            self.attempt(&Run::new(&["unlock"])).await?;
            exit = self.attempt(run).await?;
            if exit.lock().is_none() || Instant::now() >= deadline {
                break;
            }
            sleep(LOCK_RETRY_DELAY).await;
        }
        self.set_awaited_lock(None);
        Ok(exit)
    }

    fn set_awaited_lock(&self, description: Option<String>) {
        let lock = self.awaited_lock.lock();
        *lock.unwrap_or_else(PoisonError::into_inner) = description;
    }

    async fn attempt(&self, run: &Run<'_>) -> Result<Exit> {
        let on_progress = |bytes| {
            self.bytes_done.store(bytes, Ordering::Relaxed);
            self.set_awaited_lock(None);
        };
        let running = run.run(&self.options, &self.repository, on_progress);
        running.await
    }
}
