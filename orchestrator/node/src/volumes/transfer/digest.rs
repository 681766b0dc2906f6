//! Compares the content of files at the two ends of a copy.
//!
//! The hash is XXH3 with 128 bits, because tasks are stopped while the final pass is compared. It
//! finds accidents, not forgeries: whoever could make two contents collide owns the data anyway.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf};

use nix::fcntl::OFlag;
use orch_content::walk::{self, walk};
use orch_core::objects::Content;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use twox_hash::XxHash3_128;

use crate::options::Options;
use crate::volumes::sandbox::{Sandbox, View};

/// Bytes that are hashed at once. Both ends must agree on this.
const CHUNK: u64 = 256 << 10;

/// What one end has at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Digest {
    /// A regular file with this hash.
    File([u8; 16]),
    /// Nothing, or something that has no content, such as a symbolic link.
    NoFile,
    /// A file that a task has changed since the pass began.
    Changed,
}

/// The digests of paths below the data of `copy`, in their order. The paths may be from another
/// node. `is_at_rest` says whether a file is still as it was before the pass.
pub(crate) async fn read(
    options: &Options,
    copy: PathBuf,
    paths: Vec<Content>,
    is_at_rest: impl Fn(&[u8], &Metadata) -> bool + Send + 'static,
) -> io::Result<Vec<Digest>> {
    let canceled = CancellationToken::new();
    let _cancel_on_drop = canceled.clone().drop_guard();
    let reading = Sandbox::open(options, Some(View::Read(copy))).run(move |data| {
        let digests = paths.iter().map(|path| {
            digest(data, &path.0, &is_at_rest, &canceled).map_err(|error| {
                io::Error::new(error.kind(), format!("file {}: {error}", shown(path)))
            })
        });
        digests.collect()
    });
    reading.await
}

/// The paths of all regular files below a directory that does not change.
pub(crate) fn all_files(data: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut paths = Vec::new();
    for entry in walk(data) {
        // This fails for a path that is too long to open, which both ends would take for no file.
        let (metadata, entry) = walk::with_metadata(entry)?;
        if metadata.is_file() {
            let path = entry.path().strip_prefix(data).map_err(io::Error::other)?;
            paths.push(path.as_os_str().as_bytes().to_vec());
        }
    }
    Ok(paths)
}

/// A path for a message, in quotes and without control characters.
pub(crate) fn shown(path: &Content) -> String {
    format!("{:?}", String::from_utf8_lossy(&path.0))
}

/// Only the sandbox keeps this from following a symbolic link in the middle of the path.
fn digest(
    data: &Path,
    path: &[u8],
    is_at_rest: impl Fn(&[u8], &Metadata) -> bool,
    canceled: &CancellationToken,
) -> io::Result<Digest> {
    let Some(file) = open(data, Path::new(OsStr::from_bytes(path)))? else {
        return Ok(Digest::NoFile);
    };
    if !is_at_rest(path, &file.metadata()?) {
        return Ok(Digest::Changed);
    }
    let hash = hash(&file, canceled)?;
    match is_at_rest(path, &file.metadata()?) {
        true => Ok(Digest::File(hash)),
        false => Ok(Digest::Changed),
    }
}

/// `None` unless there is a regular file.
pub(crate) fn open(data: &Path, relative: &Path) -> io::Result<Option<File>> {
    let mut components = relative.components();
    if !components.all(|component| matches!(component, Component::Normal(_))) {
        return Err(io::Error::other("it is outside of the volume"));
    }
    let path = data.join(relative);
    let is_file = || fs::symlink_metadata(&path).is_ok_and(|found| found.is_file());
    if !is_file() {
        return Ok(None);
    }
    // A task may put a link or a pipe in its place at any moment.
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    match File::options()
        .read(true)
        .custom_flags(flags.bits())
        .open(&path)
    {
        Ok(file) => Ok(file.metadata()?.is_file().then_some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound || !is_file() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Hashes each chunk together with the hash before it. The crate's streaming hasher would be
/// compiled as a part of this crate, and so be a hundred times slower in debug builds.
fn hash(file: &File, canceled: &CancellationToken) -> io::Result<[u8; 16]> {
    let mut hash = [0; 16];
    let mut buffer = Vec::with_capacity(hash.len() + CHUNK as usize);
    while !canceled.is_cancelled() {
        buffer.clear();
        buffer.extend(hash);
        if file.take(CHUNK).read_to_end(&mut buffer)? == 0 {
            return Ok(hash);
        }
        hash = XxHash3_128::oneshot(&buffer).to_le_bytes();
    }
    Err(io::Error::other("the pass has ended"))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::os::unix::fs::symlink;

    use super::*;

    fn of_path(data: &Path, path: &str) -> io::Result<Digest> {
        digest(
            data,
            path.as_bytes(),
            |_, _| true,
            &CancellationToken::new(),
        )
    }

    fn of_content(content: &[u8]) -> Digest {
        let data = tempfile::tempdir().unwrap();
        fs::write(data.path().join("file"), content).unwrap();
        of_path(data.path(), "file").unwrap()
    }

    #[test]
    fn any_other_byte_or_length_gives_another_digest() {
        let chunk = CHUNK as usize;
        let content = vec![0; 2 * chunk + 1];
        let original = of_content(&content);
        assert_eq!(of_content(&content), original);
        for index in [0, chunk - 1, chunk, 2 * chunk] {
            let mut changed = content.clone();
            changed[index] = 1;
            assert_ne!(of_content(&changed), original, "byte {index}");
            assert_ne!(of_content(&content[..index]), original, "length {index}");
        }
    }

    #[test]
    fn holes_are_zeros() {
        let data = tempfile::tempdir().unwrap();
        let sparse = File::create(data.path().join("sparse")).unwrap();
        sparse.set_len(1 << 20).unwrap();
        let found = of_path(data.path(), "sparse").unwrap();
        assert_eq!(found, of_content(&vec![0; 1 << 20]));
    }

    #[test]
    fn only_regular_files_in_the_volume_are_read() {
        let root = tempfile::tempdir().unwrap();
        let (data, outside) = (root.path().join("data"), root.path().join("outside"));
        fs::create_dir_all(data.join("directory")).unwrap();
        fs::write(data.join("directory/file"), "").unwrap();
        fs::write(&outside, "secret").unwrap();
        symlink(&outside, data.join("link")).unwrap();
        nix::unistd::mkfifo(&data.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        for path in [
            "",
            "directory",
            "link",
            "pipe",
            "missing",
            "pipe/below",
            "a\0b",
        ] {
            assert_eq!(of_path(&data, path).unwrap(), Digest::NoFile, "{path}");
        }
        for path in [
            "../outside",
            "directory/../../outside",
            outside.to_str().unwrap(),
        ] {
            assert!(of_path(&data, path).is_err(), "{path}");
        }
        assert_eq!(all_files(&data).unwrap(), [b"directory/file"]);
    }

    #[test]
    fn file_that_changes_while_it_is_read_has_no_hash() {
        let data = tempfile::tempdir().unwrap();
        fs::write(data.path().join("file"), "1").unwrap();
        let (is_first_look, canceled) = (Cell::new(true), CancellationToken::new());
        let found = digest(
            data.path(),
            b"file",
            |_, _| is_first_look.replace(false),
            &canceled,
        );
        assert_eq!(found.unwrap(), Digest::Changed);
        canceled.cancel();
        assert!(digest(data.path(), b"file", |_, _| true, &canceled).is_err());
    }

    #[test]
    fn file_whose_path_is_too_long_to_compare_is_an_error() {
        let data = tempfile::tempdir().unwrap();
        let half = format!("{}/", "d".repeat(200)).repeat(15);
        let (upper, lower) = (data.path().join(&half), data.path().join("lower"));
        fs::create_dir_all(&upper).unwrap();
        fs::create_dir_all(lower.join(&half)).unwrap();
        fs::write(lower.join(&half).join("file"), "1").unwrap();
        fs::rename(lower, upper.join("lower")).unwrap();
        let error = all_files(data.path()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidFilename);
    }
}
