//! Finds the files whose content may differ from what an earlier pass has copied.
//!
//! Size and modification time prove nothing: programs set the time, and a write to a dirty page of
//! a mapping changes no time at all. So a baseline records each file's inode and change time, and
//! is followed by `syncfs`, which write-protects all mapped pages. From then on, every write
//! updates the change time. docs/design/volumes.md has the whole argument.

use std::collections::{BTreeSet, HashSet};
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, statfs};
use orch_content::walk::{self, walk};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Seconds in which a second change may leave the change time as it is: small ext4 inodes store
/// whole seconds.
const CLOCK_MARGIN: i64 = 2;
/// Seconds that one call of write(2) is assumed to take at most. It sets the time when it begins.
const WRITE_MARGIN: i64 = 300;
/// With more suspects than this, all files are compared.
const MAX_SUSPECTS: usize = 500_000;

/// The files at rest during a scan, as digests of their path, inode, size and change time.
pub(super) type Baseline = HashSet<u128>;

/// The amount of data in a volume.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Usage {
    /// On the disk, without holes.
    pub bytes: u64,
    /// With holes, which rsync sends as zeros.
    pub length: u64,
    pub files: u64,
}

#[derive(Debug, Default)]
pub(super) struct Scan {
    pub usage: Usage,
    /// The regular files that are not in the earlier baseline; `None` stands for all.
    pub suspects: Option<Vec<Vec<u8>>>,
    /// Differs after any change of any entry.
    pub fingerprint: u128,
    /// The files that were not changed just before the scan.
    resting: Baseline,
    /// Those of them in which a long write could be in progress, with their inodes.
    recent: Vec<(u128, u64)>,
}

impl Scan {
    /// Scans a directory. If it is `live`, entries may disappear meanwhile.
    ///
    /// The suspects leave the `earlier` baseline, because a pass that fails may copy half of them.
    pub(super) fn of(
        root: &Path,
        mut earlier: Option<&mut Baseline>,
        live: bool,
    ) -> io::Result<Self> {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let (mut scan, mut suspects) = (Self::default(), Vec::new());
        let (mut unchanged, mut linked) = (Baseline::new(), HashSet::new());
        for entry in walk(root) {
            let (metadata, entry) = match walk::with_metadata(entry) {
                Ok(found) => found,
                Err(_) if live => continue,
                Err(error) => return Err(error),
            };
            let path = entry.path().strip_prefix(root).unwrap_or(entry.path());
            let (path, age) = (path.as_os_str().as_bytes(), now - metadata.ctime());
            let stamp = stamp(path, &metadata);
            scan.fingerprint ^= stamp;
            scan.usage.add(&metadata, &mut linked);
            if !metadata.is_file() {
                continue;
            }
            if age > CLOCK_MARGIN {
                scan.resting.insert(stamp);
                scan.recent
                    .extend((age <= WRITE_MARGIN).then_some((stamp, metadata.ino())));
            }
            match &earlier {
                Some(earlier) if earlier.contains(&stamp) => drop(unchanged.insert(stamp)),
                Some(_) if suspects.len() <= MAX_SUSPECTS => suspects.push(path.to_vec()),
                Some(_) | None => {}
            }
        }
        if let Some(earlier) = earlier.take() {
            *earlier = unchanged;
            scan.suspects = Some(suspects).filter(|suspects| suspects.len() <= MAX_SUSPECTS);
        }
        Ok(scan)
    }

    /// Turns the scan of `root` into the baseline for the pass that follows. `None` if the file
    /// system is not known to update change times for mapped files.
    pub(super) fn take_baseline(&mut self, root: &Path) -> io::Result<Option<Baseline>> {
        if !has_reliable_change_times(root) {
            return Ok(None);
        }
        let inodes: BTreeSet<u64> = self.recent.iter().map(|(_, inode)| *inode).collect();
        let open = orch_content::open_for_writing(root.metadata()?.dev(), &inodes);
        for (stamp, _) in self.recent.iter().filter(|(_, inode)| open.contains(inode)) {
            self.resting.remove(stamp);
        }
        super::layout::sync_file_system(root)?;
        Ok(Some(std::mem::take(&mut self.resting)))
    }
}

pub(super) fn has_reliable_change_times(path: &Path) -> bool {
    let reliable = [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC];
    statfs(path).is_ok_and(|found| reliable.contains(&found.filesystem_type()))
}

/// A file's entry in a [`Baseline`].
pub(super) fn stamp(path: &[u8], metadata: &Metadata) -> u128 {
    let mut digest = Sha256::new();
    digest.update(metadata.ino().to_le_bytes());
    digest.update(metadata.len().to_le_bytes());
    digest.update(metadata.ctime().to_le_bytes());
    digest.update(metadata.ctime_nsec().to_le_bytes());
    let digest: [u8; 32] = digest.chain_update(path).finalize().into();
    digest
        .first_chunk()
        .map_or(0, |half| u128::from_le_bytes(*half))
}

impl Usage {
    /// `linked` has the inodes with several names that are counted already.
    fn add(&mut self, metadata: &Metadata, linked: &mut HashSet<u64>) {
        self.files += 1;
        if metadata.is_dir() || metadata.nlink() == 1 || linked.insert(metadata.ino()) {
            // stat(2) counts blocks of 512 bytes.
            let bytes = metadata.blocks().saturating_mul(512);
            self.bytes = self.bytes.saturating_add(bytes);
            self.length = self.length.saturating_add(metadata.len());
        }
    }
}

/// The bytes that a directory takes on its disk; `None` if that is not known by the deadline.
pub fn disk_usage(root: &Path, deadline: Option<Instant>) -> Option<u64> {
    let (mut usage, mut linked) = (Usage::default(), HashSet::new());
    for entry in walk(root).same_file_system(true).into_iter().flatten() {
        if deadline.is_some_and(|deadline| Instant::now() > deadline) {
            return None;
        }
        walk::metadata(&entry)
            .into_iter()
            .for_each(|metadata| usage.add(&metadata, &mut linked));
    }
    (usage.files > 0).then_some(usage.bytes)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn rewritten_renamed_and_linked_files_are_suspects_whatever_their_modification_time() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::create_dir(path("directory")).unwrap();
        let names = ["same", "rewritten", "linked", "directory/moved"];
        names
            .iter()
            .for_each(|name| fs::write(path(name), "1").unwrap());
        let first = Scan::of(root.path(), None, false).unwrap();
        assert!(
            first.suspects.is_none() && first.resting.is_empty(),
            "they are too new"
        );
        let stamp_of = |name: &str| stamp(name.as_bytes(), &fs::metadata(path(name)).unwrap());
        let mut baseline: Baseline = names.map(stamp_of).into();

        let modified = fs::metadata(path("rewritten")).unwrap().modified().unwrap();
        // The clock of inodes may be as coarse as the kernel's tick.
        while baseline.contains(&stamp_of("rewritten")) {
            fs::write(path("rewritten"), "2").unwrap();
            fs::File::open(path("rewritten"))
                .unwrap()
                .set_modified(modified)
                .unwrap();
        }
        fs::hard_link(path("linked"), path("link")).unwrap();
        fs::rename(path("directory"), path("renamed")).unwrap();
        let second = Scan::of(root.path(), Some(&mut baseline), false).unwrap();
        let suspects = second.suspects.unwrap().into_iter();
        let suspects = BTreeSet::from_iter(suspects.map(|name| String::from_utf8(name).unwrap()));
        assert_eq!(
            Vec::from_iter(suspects),
            ["link", "linked", "renamed/moved", "rewritten"]
        );
        assert_eq!(baseline, [stamp_of("same")].into());
        assert_ne!(first.fingerprint, second.fingerprint);
    }
}
