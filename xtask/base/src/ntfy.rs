//! ntfy's server for the tests, unpacked from Debian 13, because Debian 12 lacks it.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::suite;

const CACHE: &str = "/var/cache/orchd-lab/ntfy";

/// Its path, once [`bring`] has run.
pub fn program() -> PathBuf {
    Path::new(CACHE).join("usr/bin/ntfy")
}

/// Downloads and unpacks it, unless that was done on this machine before.
pub fn bring() -> Result<()> {
    suite::unpack_once("trixie", &["ntfy"], Path::new(CACHE))
}
