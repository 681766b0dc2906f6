//! Docker Compose 2 and buildx for thin hosts. Debian 12 has neither, so those of Debian 13 are
//! unpacked beside the engines.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::suite::Suite;

const ROOT: &str = "/var/cache/orchd-lab/compose";
/// Names a directory with another `docker-compose`, to test with that version.
const VARIABLE: &str = "ORCH_COMPOSE_DIR";

/// The directories with the CLI plugins, the preferred one first.
pub fn plugin_directories() -> Vec<PathBuf> {
    let unpacked = Path::new(ROOT).join("usr/libexec/docker/cli-plugins");
    std::env::var_os(VARIABLE)
        .map(PathBuf::from)
        .into_iter()
        .chain([unpacked])
        .collect()
}

/// Downloads and unpacks both, unless that was done on this machine before.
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
    println!("setup: downloading Docker Compose and buildx from Debian trixie");
    let lists = partial.join("apt");
    let unpacked = Suite::fetch("trixie", lists.clone())?
        .unpack(&["docker-compose", "docker-buildx"], &partial);
    unpacked.context("cannot get Docker Compose")?;
    fs::remove_dir_all(lists)?;
    Ok(fs::rename(partial, root)?)
}
