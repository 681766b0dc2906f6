//! Probes a disk by writing one block to an unnamed file.
//!
//! The write bypasses the page cache, so it reaches the device. It is not synced: a sync also waits
//! for what other programs have written, which takes long on a disk that is merely busy.

use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::stat::{major, minor};

use super::check::Check;

/// Direct I/O needs aligned memory.
#[repr(align(4096))]
struct Block([u8; 4096]);

/// Probes the disk of a directory, once that is known. Never ends by itself.
pub(super) async fn watch(mut check: Check, directory: impl Fn() -> Option<PathBuf>) {
    let mut was_writable = false;
    loop {
        if let Some(directory) = directory() {
            let probing = probe(&directory, &mut was_writable);
            check.run(&stalled(&directory), probing).await;
        }
        check.pause().await;
    }
}

/// Says that the disk of a directory fails, or does not finish a write within `timeout`.
pub async fn disk_fault(directory: &Path, timeout: Duration) -> Option<String> {
    let probed = tokio::time::timeout(timeout, probe(directory, &mut false)).await;
    probed.map_or_else(|_| Some(stalled(directory)), Result::err)
}

fn stalled(directory: &Path) -> String {
    format!(
        "disk stalled: a write to {} does not finish",
        directory.display()
    )
}

async fn probe(directory: &Path, was_writable: &mut bool) -> Result<(), String> {
    let (owned, known) = (directory.to_owned(), *was_writable);
    let writing = tokio::task::spawn_blocking(move || match write_block(&owned) {
        Err(error) if is_fault(&error, &owned, known) => Err(error),
        result => Ok(result.is_ok()),
    });
    let written = writing.await.unwrap_or(Ok(false));
    let shown = directory.display();
    *was_writable |=
        written.map_err(|error| format!("disk failed: cannot write to {shown}: {error}"))?;
    Ok(())
}

/// A file system turns read-only after errors. But a sandboxed orchd may never have been allowed
/// to write to the engine's directory, and a full disk has its own report.
fn is_fault(error: &io::Error, directory: &Path, was_writable: bool) -> bool {
    let is_read_only_for_all = || {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let metadata = directory.metadata();
        metadata.is_ok_and(|metadata| has_read_only_superblock(&mounts, metadata.dev()))
    };
    let code = error.raw_os_error().map(Errno::from_raw);
    code == Some(Errno::EIO)
        || (code == Some(Errno::EROFS) && (was_writable || is_read_only_for_all()))
}

/// The third field of a line in `mountinfo` is the device, and the last has the superblock's
/// options.
fn has_read_only_superblock(mountinfo: &str, device: u64) -> bool {
    let device = format!("{}:{}", major(device), minor(device));
    mountinfo
        .lines()
        .filter(|line| line.split(' ').nth(2) == Some(device.as_str()))
        .filter_map(|line| line.rsplit(' ').next())
        .flat_map(|options| options.split(','))
        .any(|option| matches!(option, "ro" | "emergency_ro"))
}

fn write_block(directory: &Path) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(directory)?;
    let is_direct = fcntl(&file, FcntlArg::F_SETFL(OFlag::O_DIRECT)).is_ok();
    let block = Block([1; 4096]);
    file.write_all(&block.0)?;
    if is_direct { Ok(()) } else { file.sync_data() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_mount_of_a_writable_file_system_is_not_a_failed_disk() {
        let mounts = "30 1 8:1 / /sandboxed ro - ext4 /dev/sda1 rw,errors=remount-ro\n\
                      31 1 8:2 / /failed rw - ext4 /dev/sda2 ro,errors=remount-ro\n";
        let has_failed =
            |minor| has_read_only_superblock(mounts, nix::sys::stat::makedev(8, minor));
        assert_eq!([1, 2].map(has_failed), [false, true]);
    }

    #[test]
    fn disk_probe_succeeds_and_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        write_block(directory.path()).unwrap();
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
