//! Walks directories whose depth a task chooses.

use std::fs::{self, Metadata};
use std::io;
use std::path::Path;

use walkdir::{DirEntry, WalkDir};

use crate::at;

/// Without a limit, each level takes one of the process's file descriptors.
const MAX_OPEN: usize = 10;
/// A path of this depth exceeds Linux's `PATH_MAX`, so [`metadata`] fails before a walk is cut off.
const MAX_DEPTH: usize = 4096 / 2;

/// A walk of `root` that takes a bounded number of file descriptors.
pub fn walk(root: impl AsRef<Path>) -> WalkDir {
    WalkDir::new(root).max_open(MAX_OPEN).max_depth(MAX_DEPTH)
}

/// An entry's own metadata, in the type of the standard library. Links are not followed.
pub fn metadata(entry: &DirEntry) -> io::Result<Metadata> {
    fs::symlink_metadata(entry.path()).map_err(at(entry.path()))
}

/// An entry that a walk has found, with its [`metadata`].
pub fn with_metadata(found: Result<DirEntry, walkdir::Error>) -> io::Result<(Metadata, DirEntry)> {
    let entry = found?;
    Ok((metadata(&entry)?, entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_directory_is_walked_whole_with_few_descriptors() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        fs::create_dir_all(root.join("d/".repeat(200))).unwrap();
        let is_below_root = |link: &fs::DirEntry| {
            fs::read_link(link.path()).is_ok_and(|target| target.starts_with(&root))
        };
        let mut deepest = 0;
        for found in walk(&root) {
            deepest = with_metadata(found).unwrap().1.depth();
            let descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
            assert!(descriptors.filter(is_below_root).count() <= MAX_OPEN);
        }
        assert_eq!(deepest, 200);
    }
}
