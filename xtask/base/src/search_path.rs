//! Where the commands of xtask and of the lab find their programs.

use std::path::{Path, PathBuf};

/// Has the files of this distribution's packages that are unpacked instead of installed.
pub const UNPACKED: &str = "/var/cache/orchd-lab/tools";

/// The directories of `PATH`, then the system's own, which `su` leaves out, then those of unpacked
/// programs.
pub fn directories() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut directories = Vec::from_iter(std::env::split_paths(&path));
    for root in ["/", UNPACKED] {
        for name in ["usr/sbin", "usr/bin", "sbin", "bin"] {
            let directory = Path::new(root).join(name);
            if !directories.contains(&directory) {
                directories.push(directory);
            }
        }
    }
    directories
}

/// [`directories`] as a value of `PATH`.
pub fn value() -> String {
    let directories = directories();
    Vec::from_iter(directories.iter().map(|path| path.to_string_lossy())).join(":")
}
