//! Debian 12's original rsync 3.2.7, which the security archive has replaced on most machines.
//! Ubuntu 22.04 and 24.04 have this version too.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result};

use crate::suite::Suite;

/// Has the package's `usr`. The unit tests of `orchd-node` look for it too.
pub const ROOT: &str = "/var/cache/orchd-lab/rsync/bookworm";

/// Downloads and unpacks it, unless that was done on this machine before.
pub fn bring() -> Result<()> {
    let root = Path::new(ROOT);
    if root.exists() {
        return Ok(());
    }
    let partial = root.with_extension("partial");
    fs::create_dir_all(&partial)?;
    let lock = File::create(root.with_extension("lock"))?;
    lock.lock()?;
    if root.exists() {
        return Ok(());
    }
    println!("setup: downloading rsync from Debian bookworm");
    let lists = partial.join("apt");
    // Without the suite's name, apt would choose the newer version that is installed.
    let unpacked = Suite::fetch("bookworm", lists.clone())?.unpack(&["rsync/bookworm"], &partial);
    let packages = unpacked.context("cannot get Debian 12's rsync")?.join(" ");
    if !packages.starts_with("rsync_3.2.") {
        println!("setup: Debian bookworm has {packages} by now, so no test runs rsync 3.2");
    }
    fs::remove_dir_all(lists)?;
    Ok(fs::rename(partial, root)?)
}
