//! Reads one snapshot back.

use std::sync::atomic::Ordering;

use anyhow::{Result, ensure};

use super::Restic;
use super::output::Exit;
use super::process::{Format, Run};

impl Restic {
    /// [`Self::verify`], with a second attempt in case a prune has moved the data meanwhile.
    pub async fn read_back(&self, id: &str) -> Result<u64> {
        match self.verify(id).await {
            Ok(bytes) => Ok(bytes),
            Err(_) => self.verify(id).await,
        }
    }

    /// Reads all directories and files of a snapshot from the repository, past the cache, and
    /// checks their hashes. Returns the bytes of its files. It takes no lock, so it can fail if
    /// another node prunes meanwhile.
    pub async fn verify(&self, id: &str) -> Result<u64> {
        // `dump` ends its archive at a directory that it cannot read, and exits with 0.
        let listed = self.count(&["ls", "--json", id], Format::Nodes).await?;
        // `ls` of 0.18.0 crashes at such a directory, and this mode of `stats` names the cause.
        if listed.errors.mentions("panic:") {
            let arguments = ["stats", "--mode", "raw-data", id];
            self.count(&arguments, Format::Text).await?.check()?;
        }
        listed.check()?;
        let wanted = listed.contents;
        ensure!(
            wanted.entries > 0,
            "restic lists no files in snapshot {id:.8}: {}",
            listed.errors.cause()
        );
        let mut dumped = self.count(&["dump", id, "/"], Format::Tar).await?;
        // tar cannot hold every extended attribute. ZIP costs restic memory for each file.
        if dumped.has_failed() && dumped.errors.mentions("archive/tar:") {
            let arguments = ["dump", "--archive", "zip", id, "/"];
            dumped = self.count(&arguments, Format::Zip).await?;
        }
        dumped.check()?;
        ensure!(
            dumped.contents.entries >= wanted.entries,
            "restic has read only {} of the {} files and directories of snapshot {id:.8}: {}",
            dumped.contents.entries,
            wanted.entries,
            dumped.errors.cause()
        );
        self.progress.bytes.store(wanted.bytes, Ordering::Relaxed);
        Ok(wanted.bytes)
    }

    async fn count(&self, arguments: &[&str], format: Format) -> Result<Exit> {
        self.progress.bytes.store(0, Ordering::Relaxed);
        let arguments = [arguments, &["--no-lock", "--no-cache"]].concat();
        let run = Run::new(&arguments, self.transfer).printing(format);
        self.attempt(&run).await
    }
}
