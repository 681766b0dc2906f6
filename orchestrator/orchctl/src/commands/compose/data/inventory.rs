//! Notes the files of a directory that other checkouts may lack.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use orch_content::pack::Tree;
use sha2::{Digest as _, Sha256};

use crate::project::directory::{Inventory, Names};

/// Files that only keep an empty directory in version control.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

pub fn is_placeholder(file: &Path) -> bool {
    PLACEHOLDERS.iter().any(|name| file.ends_with(name))
}

/// The inventory of the `tree` at `path`, in the project directory `checkout`.
pub fn take(tree: &Tree, path: &Path, checkout: &Metadata, is_empty: bool) -> Inventory {
    let counts =
        |file: &&Path| !is_empty && !is_placeholder(file) && file.iter().all(|part| part != ".git");
    let (files, tracked) = (
        Vec::from_iter(tree.files().filter(counts)),
        tracked_in(path),
    );
    // A fresh clone may get the path and the inode of the last one.
    let created = checkout
        .created()
        .ok()
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let untracked = files
        .iter()
        .copied()
        .filter(|file| !tracked.contains(*file));
    Inventory {
        checkout: checkout.ino() ^ u64::from(created.unwrap_or_default().subsec_nanos()),
        files: files.len(),
        untracked: Names::of(&hashes(untracked, path)),
        is_file: tree.is_file(),
    }
}

/// A nonzero hash for the name of each file below `root`.
pub fn hashes<'a>(files: impl Iterator<Item = &'a Path>, root: &Path) -> BTreeSet<u32> {
    let hash = |file: &Path| {
        let name = file.strip_prefix(root).unwrap_or(file);
        let digest = Sha256::digest(name.as_os_str().as_encoded_bytes());
        u32::from_be_bytes(std::array::from_fn(|index| digest[index])).max(1)
    };
    files.map(hash).collect()
}

/// Empty without Git, and outside of a repository.
fn tracked_in(directory: &Path) -> BTreeSet<PathBuf> {
    let listed = Command::new("git")
        .args(["ls-files", "-z", "--recurse-submodules"])
        .current_dir(directory)
        .output();
    let names = listed.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&names)
        .split_terminator('\0')
        .map(|name| directory.join(name))
        .collect()
}
