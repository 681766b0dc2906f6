//! Docker Compose 2 and buildx for thin hosts. Debian 12 has neither, so those of Debian 13 are
//! unpacked beside the engines.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::suite;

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
    let packages = ["docker-compose", "docker-buildx"];
    suite::unpack_once("trixie", &packages, Path::new(ROOT))
}
