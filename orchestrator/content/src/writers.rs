//! Finds the files that a process could write to without opening them again.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Those of these inodes on `device` that are open for writing, or mapped shared and writable.
pub fn open_for_writing(device: u64, inodes: &BTreeSet<u64>) -> BTreeSet<u64> {
    let mut found = BTreeSet::new();
    if inodes.is_empty() {
        return found;
    }
    let is_process = |entry: &fs::DirEntry| entry.file_name().to_str().is_some_and(is_number);
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if is_process(&process) {
            found.extend(descriptors(&process.path(), device, inodes));
            found.extend(mappings(&process.path()).intersection(inodes));
        }
    }
    found
}

fn is_number(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_digit())
}

/// A link in `fd` has the owner's write permission if the file was opened for writing (proc(5)).
/// Only candidates are followed, because another file may be on a server that does not respond.
fn descriptors(process: &Path, device: u64, inodes: &BTreeSet<u64>) -> Vec<u64> {
    let links = fs::read_dir(process.join("fd")).into_iter().flatten();
    let written = links.flatten().filter_map(|link| {
        link.metadata()
            .ok()
            .filter(|link| link.mode() & 0o200 != 0)?;
        let info = fs::read_to_string(process.join("fdinfo").join(link.file_name())).ok()?;
        let inode = info.lines().find_map(|line| line.strip_prefix("ino:"))?;
        let inode = inode.trim().parse().ok().filter(|n| inodes.contains(n))?;
        (fs::metadata(link.path()).ok()?.dev() == device).then_some(inode)
    });
    written.collect()
}

/// The device in `maps` is ignored: on btrfs, it differs from the one that stat(2) returns.
fn mappings(process: &Path) -> BTreeSet<u64> {
    let maps = fs::read(process.join("maps")).unwrap_or_default();
    let maps = String::from_utf8_lossy(&maps);
    let shared = maps.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let permissions = fields.nth(1)?;
        let inode = fields.nth(2)?.parse().ok()?;
        (permissions.contains('w') && permissions.ends_with('s')).then_some(inode)
    });
    shared.collect()
}
