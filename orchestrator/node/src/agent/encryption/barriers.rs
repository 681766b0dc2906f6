//! Saves the ranges of this host's barriers, and adds them again early in the next boot.
//!
//! A barrier is a route that keeps the host's processes from sending to an encrypted network in
//! plain text. The file is not sealed, because a locked manager needs its barriers too.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::Context as _;
use ipnet::IpNet;
use orch_dataplane::{Barriers, DataPlane};
use orchd_loops::round;
use orchd_trust::durable;
use tokio::sync::watch;

/// Pause before a file that could not be written is tried again.
const RETRY: Duration = Duration::from_secs(10);

/// The file with the ranges. It exists only while there are any.
#[derive(Debug, Clone)]
pub struct BarrierFile(PathBuf);

impl BarrierFile {
    /// The file in the agent's folder.
    pub fn new(folder: &Path) -> Self {
        Self(folder.join("barriers.json"))
    }

    /// Adds the saved barriers to the kernel.
    pub async fn restore(&self) -> anyhow::Result<()> {
        let ranges = self.load().with_context(|| {
            let path = self.0.display();
            format!("cannot read {path}, which orchd writes again when it runs")
        })?;
        Ok(DataPlane::add_barriers(&ranges).await?)
    }

    /// Keeps the file up to date, until the data plane is closed.
    pub async fn follow(self, mut barriers: watch::Receiver<Barriers>) {
        let mut has_failed = false;
        loop {
            let known = barriers.borrow_and_update().clone();
            if let Some(ranges) = known {
                let file = self.clone();
                let saving = tokio::task::spawn_blocking(move || file.save(&ranges));
                let saved = round(saving)
                    .await
                    .unwrap_or_else(|error| Err(error.into()));
                if let Some(error) = saved.as_ref().err().filter(|_| !has_failed) {
                    let file = self.0.display();
                    let message = "cannot save the ranges of encrypted networks; will retry";
                    tracing::warn!(%error, %file, "{message}");
                }
                has_failed = saved.is_err();
            }
            tokio::select! {
                changed = barriers.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RETRY), if has_failed => {}
            }
        }
    }

    fn load(&self) -> io::Result<BTreeSet<IpNet>> {
        match fs::read(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            content => Ok(serde_json::from_slice(&content?)?),
        }
    }

    fn save(&self, ranges: &BTreeSet<IpNet>) -> io::Result<()> {
        // A restart with a full disk then has nothing to write, and nothing to warn of.
        if self.load().is_ok_and(|saved| saved == *ranges) {
            return Ok(());
        }
        match ranges.is_empty() {
            true => durable::remove(&self.0),
            false => durable::write(&self.0, &serde_json::to_vec(ranges)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs [`BarrierFile::follow`] for a data plane that reports this and is then closed.
    async fn follow(file: &BarrierFile, barriers: Barriers) {
        let receiver = watch::channel(barriers).1;
        file.clone().follow(receiver).await;
    }

    fn ranges() -> BTreeSet<IpNet> {
        BTreeSet::from(["10.0.1.0/24", "fd00:1::/64"].map(|range| range.parse().unwrap()))
    }

    #[tokio::test]
    async fn saved_ranges_stay_until_the_networks_are_known_and_go_with_the_last_one() {
        let folder = tempfile::tempdir().unwrap();
        let file = BarrierFile::new(folder.path());
        assert!(file.load().unwrap().is_empty());
        follow(&file, Some(ranges())).await;
        let text = fs::read_to_string(&file.0).unwrap();
        assert_eq!(text, r#"["10.0.1.0/24","fd00:1::/64"]"#);
        follow(&file, None).await;
        assert_eq!(file.load().unwrap(), ranges());
        follow(&file, Some(BTreeSet::new())).await;
        assert!(!file.0.exists());
    }

    #[tokio::test]
    async fn damaged_file_is_named_at_a_boot_and_replaced_by_the_daemon() {
        let folder = tempfile::tempdir().unwrap();
        let file = BarrierFile::new(folder.path());
        fs::write(&file.0, "[\"10.0.1").unwrap();
        let error = file.restore().await.unwrap_err().to_string();
        assert!(error.contains("barriers.json"), "{error}");
        follow(&file, Some(ranges())).await;
        assert_eq!(file.load().unwrap(), ranges());
    }
}
