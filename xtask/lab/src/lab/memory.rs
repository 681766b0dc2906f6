//! Real memory limits for thin hosts: a host's daemons and containers share one cgroup.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::host::Host;
use super::layout::CGROUP;

const V1: &str = "/sys/fs/cgroup/memory";
const V2: &str = "/sys/fs/cgroup";

/// The root of the hierarchy with the memory controller, and whether that has version 1.
fn hierarchy() -> (&'static Path, bool) {
    let is_v1 = Path::new(V1).join("memory.limit_in_bytes").exists();
    (Path::new(if is_v1 { V1 } else { V2 }), is_v1)
}

/// The cgroup in which the daemons of a host run, if it exists.
pub(super) fn of_daemons(host: Host) -> PathBuf {
    hierarchy().0.join(CGROUP).join(host.name()).join("daemons")
}

/// Limits a host whose daemons have not started yet.
pub(super) fn limit(host: Host, mebibytes: u64) -> Result<()> {
    let (root, is_v1) = hierarchy();
    let own = root.join(CGROUP).join(host.name());
    let write = |file: PathBuf, text: &str| {
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))
    };
    fs::create_dir_all(of_daemons(host))?;
    if is_v1 {
        return write(own.join("memory.limit_in_bytes"), &format!("{mebibytes}M"));
    }
    for parent in [root, &root.join(CGROUP)] {
        write(parent.join("cgroup.subtree_control"), "+memory")?;
    }
    write(own.join("memory.max"), &format!("{mebibytes}M"))
}

/// A shell script for busybox that holds this much memory: `dd` blocks with a full buffer.
pub fn holder(mebibytes: u64) -> String {
    format!("dd if=/dev/zero bs={mebibytes}M count=1 | sleep 1d")
}
