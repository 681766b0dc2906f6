//! Prepares a partial copy for the files that rsync would skip because of their size and time.

use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use orch_core::objects::Content;

use crate::volumes::layout::DATA;

/// Suspects of at least this many bytes are updated in place.
const LARGE_FILE: u64 = 1 << 20;
/// Nanoseconds since the epoch: the years 1971 to 1979, which no program gives to all its files.
const UNLIKELY_TIMES: Range<u64> = 40_000_000_000_000_000..300_000_000_000_000_000;

/// Returns the list of the suspects that rsync can update in place. The others get a modification
/// time that the source will not have, so that rsync replaces them. They are not deleted, because
/// the source may vanish before it has sent them.
pub(crate) fn prepare(copy: &Path, suspects: &[Content]) -> io::Result<Vec<u8>> {
    let (copy, mut list) = (copy.canonicalize()?, Vec::new());
    let other_time = UNIX_EPOCH + Duration::from_nanos(rand::random_range(UNLIKELY_TIMES));
    for suspect in suspects {
        let Some((path, found)) = find(&copy, suspect) else {
            continue;
        };
        // The source may have parted the names of a file. And rsync rejects a name such as `a\[b`
        // as one that it has not asked for, because it reads its own list as patterns.
        if found.len() >= LARGE_FILE && found.nlink() == 1 && !suspect.0.contains(&b'\\') {
            list.extend([DATA.as_bytes(), b"/", &suspect.0, b"\0"].concat());
        } else {
            fs::File::open(path)?.set_modified(other_time)?;
        }
    }
    Ok(list)
}

/// Deletes files of a partial copy, so that rsync sends them whole.
pub(crate) fn delete(copy: &Path, paths: &[Content]) -> io::Result<()> {
    let copy = copy.canonicalize()?;
    let mut files = paths.iter().filter_map(|path| find(&copy, path));
    files.try_for_each(|(path, _)| fs::remove_file(path))
}

/// A regular file in the data of a copy, whose own path is canonical.
fn find(copy: &Path, relative: &Content) -> Option<(PathBuf, Metadata)> {
    let data = copy.join(DATA);
    let path = data.join(OsStr::from_bytes(&relative.0));
    let found = fs::symlink_metadata(&path).ok().filter(Metadata::is_file)?;
    // The copy has the container's symbolic links, and the path is from another node.
    let is_inside = path.starts_with(&data) && path.canonicalize().ok()? == path;
    is_inside.then_some((path, found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspects_are_backdated_or_listed_and_never_lead_out_of_the_copy() {
        let root = tempfile::tempdir().unwrap();
        let (copy, outside) = (root.path().join("copy"), root.path().join("outside"));
        let data = copy.join(DATA);
        fs::create_dir_all(&data).unwrap();
        fs::write(&outside, "").unwrap();
        std::os::unix::fs::symlink(root.path(), data.join("escape")).unwrap();
        for (name, size) in [("small", 1), ("large", LARGE_FILE), ("linked", LARGE_FILE)] {
            fs::File::create(data.join(name))
                .unwrap()
                .set_len(size)
                .unwrap();
        }
        fs::hard_link(data.join("linked"), data.join("other")).unwrap();
        let absolute = outside.to_str().unwrap();
        let names = [
            "small",
            "large",
            "linked",
            "new",
            "escape/outside",
            "../../outside",
            absolute,
        ];
        let names = names.map(|name| Content(name.into()));
        let list = prepare(&copy, &names).unwrap();
        assert_eq!(list, b"_data/large\0");
        let is_backdated = |path: &Path| fs::metadata(path).unwrap().mtime() < 400_000_000;
        let files = [data.join("small"), data.join("linked"), outside.clone()];
        assert_eq!(files.map(|path| is_backdated(&path)), [true, true, false]);
        delete(&copy, &names).unwrap();
        assert!(outside.exists() && !data.join("large").exists());
    }
}
