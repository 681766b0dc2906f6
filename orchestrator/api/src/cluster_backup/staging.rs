//! The files of a snapshot, while restic reads or writes them.
//!
//! ```text
//! <state-dir>/swarm-backup/RANDOM/
//!   blobs/          the blobs of all artifacts, by digest
//!   state/          a memory file system, because autolock allows no key on the disk
//!     backup, key   what `swarm backup` writes and prints
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use orch_content::Store;
use orchd_daemon::backup::Backup;
use orchd_node::options::Options;
use orchd_node::restic::Tree;
use orchd_trust::durable;
use orchd_trust::seal::UnlockKey;
use tokio::task::spawn_blocking;

const PARENT: &str = "swarm-backup";
const BLOBS: &str = "blobs";
const STATE: &str = "state";
const BACKUP: &str = "backup";
const KEY: &str = "key";

/// A directory that is removed when this is dropped.
pub(super) struct Staging(PathBuf);

impl Staging {
    pub(super) fn create(options: &Options) -> Result<Self> {
        let name = format!("{:016x}", rand::random::<u64>());
        let staging = Self(std::path::absolute(
            options.state_dir.join(PARENT).join(name),
        )?);
        let prepared = staging.prepare();
        prepared.with_context(|| format!("cannot prepare {}", staging.0.display()))?;
        Ok(staging)
    }

    fn prepare(&self) -> io::Result<()> {
        let memory = self.0.join(STATE);
        durable::create_dir(&self.0.join(BLOBS))?;
        durable::create_dir(&memory)?;
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        let with = |options| mount(Some("orchd"), &memory, Some("tmpfs"), flags, Some(options));
        // `noswap` exists since Linux 6.4.
        match with("mode=0700,noswap") {
            Err(Errno::EINVAL) => Ok(with("mode=0700")?),
            mounted => Ok(mounted?),
        }
    }

    /// Removes what a killed orchd has left.
    pub(super) fn remove_leftovers(options: &Options) {
        let entries = fs::read_dir(options.state_dir.join(PARENT));
        for entry in entries.into_iter().flatten().flatten() {
            drop(Self(entry.path()));
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn tree(&self) -> Tree {
        Tree::Directory(self.0.clone())
    }

    pub(super) fn blobs(&self) -> Store {
        Store::new(self.0.join(BLOBS))
    }

    pub(super) async fn write_state(&self, backup: Backup) -> Result<()> {
        let directory = self.0.join(STATE);
        let writing = spawn_blocking(move || {
            let key = UnlockKey::random();
            fs::write(directory.join(BACKUP), backup.seal(&key)?)?;
            Ok(fs::write(directory.join(KEY), key.to_string())?)
        });
        writing.await?
    }

    pub(super) async fn read_state(&self) -> Result<Backup> {
        let directory = self.0.join(STATE);
        let reading = spawn_blocking(move || {
            let key: UnlockKey = fs::read_to_string(directory.join(KEY))?.parse()?;
            Ok(Backup::open(&fs::read(directory.join(BACKUP))?, &key)?)
        });
        reading.await?
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // It is not mounted after a reboot, or if mounting has failed.
        umount2(&self.0.join(STATE), MntFlags::MNT_DETACH).unwrap_or_default();
        if let Err(error) = durable::remove(&self.0) {
            tracing::warn!(%error, "cannot remove {}", self.0.display());
        }
    }
}
