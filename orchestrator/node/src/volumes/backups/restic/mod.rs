//! Runs restic, version 0.14 or newer. Knows nothing of what a repository's snapshots contain.
//!
//! Reading takes no lock and needs no write access. Writing waits for other locks, and removes only
//! those that restic calls stale. Dropping a future stops restic, which then removes its own lock.
//! Its exit code is no proof: `docs/design/restic.md` says what is checked instead.

mod contents;
mod create;
mod listing;
mod output;
mod process;
mod retries;
mod verify;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use orch_core::base::time::Timestamp;
use orch_core::objects::Repository;
pub use orch_core::volumes::snapshots::Listed;
use tokio::time::{Instant, sleep};
use walkdir::WalkDir;

pub use self::listing::Listing;
use self::output::Exit;
pub use self::process::Timeouts;
use self::process::{Progress, Run};
use self::retries::MAX_RETRY_DELAY;
use crate::options::Options;
use crate::volumes::programs::{OLDEST_RESTIC, Version};
use crate::volumes::sandbox::{self, View};

const FIRST_WITH_SPARSE: Version = Version::new(0, 15);
/// Earlier ones damage the target of a symbolic link that is not UTF-8 (restic#3311).
const FIRST_WITH_RAW_LINKS: Version = Version::new(0, 16);
/// How long a backup waits for a lock. A lock of a dead process is stale after 30 minutes.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(35 * 60);
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Snapshots that one command names, so that its arguments fit.
const MAX_IDS: usize = 5000;

/// The failures that callers tell apart, with `anyhow::Error::downcast_ref`.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// This node has no restic, or one that is too old.
    #[error("{0}")]
    NotInstalled(String),
    /// The server or the file system has responded that the repository does not exist.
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
    transfer: Timeouts,
    uses_cache: bool,
    progress: Progress,
}

/// Its path within `directory`. restic itself reports the entries that cannot be read.
fn link_that_is_not_utf8(directory: &Path) -> Option<PathBuf> {
    let entries = WalkDir::new(directory).into_iter().flatten();
    let mut links = entries.filter(|entry| entry.file_type().is_symlink());
    let found = links.find(|link| {
        std::fs::read_link(link.path()).is_ok_and(|target| target.to_str().is_none())
    })?;
    Some(found.path().strip_prefix(directory).ok()?.to_owned())
}

impl Restic {
    /// Checks restic's version. Does not contact the repository.
    pub async fn new(options: &Arc<Options>, repository: Repository) -> Result<Self> {
        sandbox::require("restic").map_err(|error| Failure::NotInstalled(error.to_string()))?;
        let mut restic = Self {
            options: Arc::clone(options),
            repository,
            version: OLDEST_RESTIC,
            transfer: Timeouts::TRANSFER,
            uses_cache: true,
            progress: Progress::default(),
        };
        let run = Run::new(&["version"], Timeouts::QUERY);
        let output = restic.attempt(&run).await?.success()?;
        // A build without a version number is a recent one.
        restic.version = Version::parse(&output).unwrap_or(FIRST_WITH_RAW_LINKS);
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
        let exit = restic.read_config().await?;
        if exit.has_no_repository() && if_missing == IfMissing::Create {
            return restic.create().await;
        }
        exit.check()?;
        Ok(restic)
    }

    /// Replaces the long timeouts of the commands that save, fetch or delete data.
    #[must_use]
    pub fn with_transfer_timeouts(self, transfer: Timeouts) -> Self {
        Self { transfer, ..self }
    }

    /// Makes listings and restores read everything from the repository.
    #[must_use]
    pub fn without_cache(mut self) -> Self {
        self.uses_cache = false;
        self
    }

    /// The bytes that the current or the last backup or verification has read.
    pub fn bytes_done(&self) -> u64 {
        self.progress.bytes.load(Ordering::Relaxed)
    }

    /// Describes the lock that a command is waiting for: its kind, process, host and age.
    pub fn awaited_lock(&self) -> Option<String> {
        self.progress.awaited_lock.borrow().clone()
    }

    /// A progress message, followed by restic's last error while it may be repeating that request.
    pub fn with_last_error(&self, message: String) -> String {
        match &*self.progress.failed_request.borrow() {
            Some((time, error)) if time.elapsed() < MAX_RETRY_DELAY => {
                format!("{message} (retrying {error})")
            }
            Some(_) | None => message,
        }
    }

    /// The content of a small text file in a snapshot, which must not be empty. `path` begins with
    /// a slash.
    pub async fn dump(&self, id: &str, path: &str) -> Result<String> {
        // It loads the whole index first.
        let exit = self.read(&["dump", id, path], self.transfer).await?;
        exit.check()?;
        ensure!(
            !exit.output.is_empty(),
            "{path} in snapshot {id:.8} is empty: {}",
            exit.errors.cause()
        );
        Ok(exit.output)
    }

    /// Restores a snapshot into an empty directory. It can fail if another node prunes meanwhile.
    pub async fn restore(&self, id: &str, target: Tree) -> Result<()> {
        let mut arguments = vec!["restore", "--no-lock", id, "--target", "."];
        arguments.extend((self.version >= FIRST_WITH_SPARSE).then_some("--sparse"));
        arguments.extend((!self.uses_cache).then_some("--no-cache"));
        let run = Run::new(&arguments, self.transfer).within(target.clone(), View::Write);
        let exit = self.attempt(&run).await?;
        exit.check()?;
        let (Tree::Directory(directory) | Tree::Volume(directory)) = target;
        let first = tokio::fs::read_dir(directory).await?.next_entry().await?;
        ensure!(
            first.is_some() && exit.errors.skipped.is_none(),
            "restic has not restored all of snapshot {id:.8}: {}",
            exit.errors.cause()
        );
        Ok(())
    }

    /// Says so if a snapshot of a directory would have other content than the directory.
    pub async fn flaw_in(&self, directory: &Path) -> Result<Option<String>> {
        if self.version >= FIRST_WITH_RAW_LINKS {
            return Ok(None);
        }
        let directory = directory.to_owned();
        let link = tokio::task::spawn_blocking(move || link_that_is_not_utf8(&directory)).await?;
        Ok(link.map(|link| {
            format!(
                "restic {} damages the symbolic link {}, whose target is not UTF-8: install \
                 {FIRST_WITH_RAW_LINKS} or newer on {}",
                self.version,
                link.display(),
                crate::host::name()
            )
        }))
    }

    /// Saves files, and returns the snapshot's ID once the repository lists it.
    /// A failure can leave an incomplete snapshot.
    pub async fn back_up(&self, new: NewSnapshot) -> Result<String> {
        let time = jiff::Timestamp::from_nanosecond(new.time.as_nanos().into())?;
        let time = time.strftime("%F %T%.f").to_string();
        // Each repository has a cache of its own. This removes those that were unused for 30 days.
        let mut arguments = vec!["backup", "--json", ".", "--cleanup-cache"];
        arguments.extend(["--host", &new.host, "--time", &time]);
        arguments.extend(new.tags.iter().flat_map(|tag| ["--tag", tag]));
        let parent = new.parent.as_deref();
        let mut exit = self.save(&arguments, &new.tree, parent).await?;
        // The parent may have been deleted, or be in another repository.
        let has_begun = self.bytes_done() > 0 || exit.is_incomplete() || exit.stop.is_some();
        if parent.is_some() && exit.has_failed() && exit.lock().is_none() && !has_begun {
            exit = self.save(&arguments, &new.tree, None).await?;
        }
        let (id, size) = exit.snapshot().unzip();
        self.progress
            .bytes
            .store(size.unwrap_or(0), Ordering::Relaxed);
        if !exit.is_incomplete() {
            exit.success()?;
        } else if let Some(cause) = exit.unreadable_file(new.deletions) {
            let mut left = String::new();
            if let Some(id) = id {
                let ids = std::slice::from_ref(&id);
                if self
                    .forget(ids, UnusedData::Leave, Duration::ZERO)
                    .await
                    .is_err()
                {
                    left = format!(", and the incomplete snapshot {id:.8} remains");
                }
            }
            bail!("restic could not read every file{left}: {cause}");
        }
        let id = id.context("restic has named no snapshot")?;
        let found = self.find(&id, self.transfer).await;
        let found = found.with_context(|| format!("cannot read the new snapshot {id:.8} back"))?;
        found.with_context(|| {
            format!("the repository does not list the new snapshot {id:.8}: check its server")
        })
    }

    async fn save(&self, arguments: &[&str], tree: &Tree, parent: Option<&str>) -> Result<Exit> {
        let arguments = match parent {
            Some(parent) => [arguments, &["--parent", parent]].concat(),
            None => [arguments, &["--force"]].concat(),
        };
        let run = Run::new(&arguments, self.transfer).within(tree.clone(), View::Read);
        self.progress.bytes.store(0, Ordering::Relaxed);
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
        if ids.is_empty() {
            return Ok(());
        }
        for batch in ids.chunks(MAX_IDS) {
            let mut arguments = vec!["forget"];
            arguments.extend(batch.iter().map(String::as_str));
            let run = Run::new(&arguments, self.transfer);
            let exit = self.write(&run, lock_timeout).await?;
            exit.check()?;
            let listed = self.snapshot_ids(self.transfer).await?;
            for id in batch {
                let next = listed.range(id.clone()..).next();
                ensure!(
                    next.is_none_or(|next| !next.starts_with(id)),
                    "restic has not deleted snapshot {id:.8}: {}",
                    exit.errors.cause()
                );
            }
        }
        // `forget --prune` would also delete the data of a snapshot that it could not delete.
        if unused == UnusedData::Prune {
            let run = Run::new(&["prune"], self.transfer);
            let exit = self.write(&run, lock_timeout).await?;
            exit.check()?;
            ensure!(
                exit.errors.skipped.is_none(),
                "restic has not deleted all unused data: {}",
                exit.errors.cause()
            );
        }
        Ok(())
    }

    /// Checks that the repository has all files that its snapshots need, without reading their
    /// data. It takes no lock, so it can fail if another node prunes meanwhile.
    pub async fn check(&self) -> Result<()> {
        self.read(&["check"], self.transfer).await?.check()
    }

    async fn read_config(&self) -> Result<Exit> {
        self.read(&["cat", "config"], Timeouts::QUERY).await
    }

    async fn read(&self, arguments: &[&str], timeouts: Timeouts) -> Result<Exit> {
        let mut arguments = [arguments, &["--no-lock"]].concat();
        arguments.extend((!self.uses_cache).then_some("--no-cache"));
        self.attempt(&Run::new(&arguments, timeouts)).await
    }

    /// Repeats a command while the repository is locked, at least once.
    async fn write(&self, run: &Run<'_>, lock_timeout: Duration) -> Result<Exit> {
        let deadline = Instant::now() + lock_timeout;
        let mut exit = self.attempt(run).await?;
        while let Some(lock) = exit.lock() {
            self.progress.awaited_lock.send_replace(Some(lock));
            // It removes only stale locks: old ones, and those of this boot's dead processes.
            let unlock = Run::new(&["unlock"], Timeouts::QUERY);
            let unlocked = self.attempt(&unlock).await?;
            exit = self.attempt(run).await?;
            let Some(lock) = exit.lock() else {
                break;
            };
            if Instant::now() >= deadline {
                // Not earlier, because it also fails if another node removes the same lock.
                unlocked
                    .check()
                    .with_context(|| format!("{lock}, and stale locks cannot be removed"))?;
                break;
            }
            sleep(LOCK_RETRY_DELAY).await;
        }
        self.progress.awaited_lock.send_replace(None);
        Ok(exit)
    }

    async fn attempt(&self, run: &Run<'_>) -> Result<Exit> {
        Box::pin(run.run(&self.options, &self.repository, &self.progress)).await
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_the_target_of_a_link_must_be_utf8() {
        let (root, latin1) = (tempfile::tempdir().unwrap(), OsStr::from_bytes(b"caf\xe9"));
        symlink("café", root.path().join(latin1)).unwrap();
        assert_eq!(link_that_is_not_utf8(root.path()), None);
        symlink(latin1, root.path().join("menu")).unwrap();
        assert_eq!(link_that_is_not_utf8(root.path()), Some("menu".into()));
    }
}
