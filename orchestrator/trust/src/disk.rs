//! How much room a disk has.

use std::path::{Path, PathBuf};

use nix::sys::statvfs::statvfs;

const MEBIBYTE: u64 = 1 << 20;
/// Bytes that must be free: raft, orchd's other files and the engine's need some to continue.
pub const RESERVE: u64 = 32 * MEBIBYTE;
/// Files that must be possible, on file systems that have a limit.
const FILES: u64 = 100;

/// What a file system says about its room.
#[derive(Debug, Clone, Copy)]
struct Room {
    /// All bytes; 0 if the file system has no limit or does not say.
    bytes: u64,
    free_bytes: u64,
    /// All files; 0 if there is no limit.
    files: u64,
    free_files: u64,
}

impl Room {
    /// `None` if it is unknown.
    fn of(folder: &Path) -> Option<Self> {
        let disk = statvfs(folder).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        Some(Self {
            bytes: bytes(disk.blocks()),
            free_bytes: bytes(disk.blocks_available()),
            files: disk.files(),
            free_files: disk.files_available(),
        })
    }

    fn is_short(self) -> bool {
        (self.bytes > 0 && self.free_bytes < RESERVE) || (self.files > 0 && self.free_files < FILES)
    }
}

/// The free bytes of the disk of `folder`; `None` if unknown.
pub fn free(folder: &Path) -> Option<u64> {
    Room::of(folder).map(|room| room.free_bytes)
}

/// The used and the total bytes of the disk of `folder`; `None` if unknown. What only root may
/// write counts as used.
pub fn used_of(folder: &Path) -> Option<(u64, u64)> {
    let room = Room::of(folder).filter(|room| room.bytes > 0)?;
    Some((room.bytes.saturating_sub(room.free_bytes), room.bytes))
}

/// Says which of these folders is on a full disk. One that cannot be measured is not full: writing
/// will show it. The text does not change with the amount.
pub fn shortage(folders: &[PathBuf]) -> Option<String> {
    let is_full = |folder: &&PathBuf| Room::of(folder).is_some_and(Room::is_short);
    let full = folders.iter().find(is_full)?;
    Some(format!(
        "the disk of {} is full: at least {} MiB and {FILES} files must be free",
        full.display(),
        RESERVE / MEBIBYTE
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_counts_as_full_below_its_reserve_but_not_if_its_size_is_unknown() {
        let room = Room {
            bytes: 100 * RESERVE,
            free_bytes: RESERVE,
            files: 1000,
            free_files: FILES,
        };
        assert!(!room.is_short());
        let free_bytes = RESERVE - 1;
        assert!(Room { free_bytes, ..room }.is_short());
        let free_files = FILES - 1;
        assert!(Room { free_files, ..room }.is_short());
        let boundless = Room {
            bytes: 0,
            free_bytes: 0,
            files: 0,
            free_files: 0,
        };
        assert!(!boundless.is_short());
        assert_eq!(shortage(&[PathBuf::from("/no/such/folder")]), None);
    }
}
