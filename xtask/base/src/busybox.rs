//! Debian 12's static busybox for the lab's images. This machine's own may be linked dynamically,
//! and installing the static one would change its initramfs.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::suite;

const ROOT: &str = "/var/cache/orchd-lab/busybox";

/// Its path, once [`bring`] has run.
pub fn program() -> PathBuf {
    Path::new(ROOT).join("bin/busybox")
}

/// Downloads and unpacks it, unless that was done on this machine before.
pub fn bring() -> Result<()> {
    suite::unpack_once("bookworm", &["busybox-static"], Path::new(ROOT))
}
