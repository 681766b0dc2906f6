//! Debian 12's original rsync 3.2.7, which the security archive has replaced on most machines.
//! Ubuntu 22.04 and 24.04 have this version too.

use std::path::Path;

use anyhow::Result;

use crate::suite;

/// Has the package's `usr`. The unit tests of `orchd-node` look for it too.
pub const ROOT: &str = "/var/cache/orchd-lab/rsync/bookworm";

/// Downloads and unpacks it, unless that was done on this machine before.
pub fn bring() -> Result<()> {
    suite::unpack_once("bookworm", &["rsync"], Path::new(ROOT))
}
