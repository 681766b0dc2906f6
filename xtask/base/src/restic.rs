//! The oldest and the newest restic that the tests run, unpacked from Debian's packages.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::suite::Suite;

/// The release of Debian that has restic 0.14.
pub const OLDEST: &str = "bookworm";
/// The one that has restic 0.18.
pub const NEWEST: &str = "trixie";
const CACHE: &str = "/var/cache/orchd-lab/restic";

/// The path of the restic of a release of Debian, once [`bring`] has run.
pub fn program(suite: &str) -> PathBuf {
    Path::new(CACHE).join(suite).join("usr/bin/restic")
}

/// Downloads and unpacks both, unless that was done on this machine before.
pub fn bring() -> Result<()> {
    fs::create_dir_all(CACHE)?;
    let lock = File::create(Path::new(CACHE).join("lock"))?;
    lock.lock()?;
    for suite in [OLDEST, NEWEST] {
        let root = Path::new(CACHE).join(suite);
        if !root.exists() {
            println!("setup: downloading restic from Debian {suite}");
            let partial = root.with_extension("partial");
            let lists = partial.join("apt");
            let unpacked = Suite::fetch(suite, lists.clone())?.unpack(&["restic"], &partial);
            unpacked.with_context(|| format!("cannot get restic from Debian {suite}"))?;
            fs::remove_dir_all(lists)?;
            fs::rename(partial, root)?;
        }
    }
    Ok(())
}
