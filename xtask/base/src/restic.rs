//! The oldest and the newest restic that the tests run, unpacked from Debian's packages.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::suite;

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
    for release in [OLDEST, NEWEST] {
        suite::unpack_once(release, &["restic"], &Path::new(CACHE).join(release))?;
    }
    Ok(())
}
