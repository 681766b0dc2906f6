//! Updates the large files of a capture without rsync, since both ends are on one file system.
//!
//! A file becomes a reflink where that works. Elsewhere, the two are compared byte by byte, and the
//! blocks that differ are written. rsync then adds the files that are missing, and the metadata.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use orch_content::walk::walk;
use orch_core::objects::Content;
use orchd_trust::durable;
use rustix::io::Errno;
use tokio_util::sync::CancellationToken;

use crate::options::Options;
use crate::volumes::layout::DATA;
use crate::volumes::sandbox::{Sandbox, View};
use crate::volumes::transfer::digest;

/// A reflink waits until the file is on the disk, so a smaller one is copied sooner.
const LARGE_FILE: u64 = 64 << 10;
/// Bytes that are read at once.
const CHUNK: u64 = 256 << 10;
/// Bytes that are written at once, so that holes stay.
const BLOCK: usize = 4 << 10;
/// The name of a new reflink, beside the capture's data.
const NEW_CLONE: &str = "clone";

/// Updates the `suspects` in a capture, or deletes them there and returns them. `None` stands for
/// all files, and requires an empty capture.
pub(crate) async fn update(
    options: &Options,
    volume: PathBuf,
    capture: PathBuf,
    suspects: Option<Vec<Content>>,
) -> io::Result<Vec<Content>> {
    let canceled = CancellationToken::new();
    let _cancel_on_drop = canceled.clone().drop_guard();
    let updating = Sandbox::open(options, Some(View::Read(volume))).run(move |data| {
        let mut mirror = Mirror {
            data,
            capture: &capture,
            may_clone: true,
            canceled,
        };
        match suspects {
            Some(suspects) => mirror.update_all(suspects),
            None => mirror.clone_tree().map(|()| Vec::new()),
        }
    });
    updating.await
}

struct Mirror<'a> {
    /// The volume's data. Only the sandbox keeps its symbolic links from being followed.
    data: &'a Path,
    capture: &'a Path,
    /// False once the file system has said that it has no reflinks.
    may_clone: bool,
    canceled: CancellationToken,
}

impl Mirror<'_> {
    fn update_all(&mut self, suspects: Vec<Content>) -> io::Result<Vec<Content>> {
        let mut missing = Vec::new();
        for path in suspects {
            let updated = self.update_file(Path::new(OsStr::from_bytes(&path.0)));
            let is_updated = updated.map_err(|error| {
                let path = digest::shown(&path);
                io::Error::new(error.kind(), format!("file {path}: {error}"))
            })?;
            missing.extend((!is_updated).then_some(path));
        }
        Ok(missing)
    }

    fn clone_tree(&mut self) -> io::Result<()> {
        let entries = walk(self.data).into_iter().flatten();
        for entry in entries.filter(|entry| entry.file_type().is_file()) {
            let relative = entry.path().strip_prefix(self.data);
            self.update_file(relative.map_err(io::Error::other)?)?;
            if !self.may_clone {
                break;
            }
        }
        Ok(())
    }

    /// Returns false if the capture now has nothing at this path.
    fn update_file(&mut self, relative: &Path) -> io::Result<bool> {
        self.check_canceled()?;
        // A task may be replacing the file. If the cause lasts, rsync reports it.
        let source = digest::open(self.data, relative).unwrap_or_default();
        let target = self.make_parents(relative)?;
        if let Some(source) = source {
            let metadata = source.metadata()?;
            if metadata.len() >= LARGE_FILE
                && (self.clone_file(&source, &metadata, &target)?
                    || self.patch_file(&source, &metadata, &target)?)
            {
                return Ok(true);
            }
        }
        durable::remove(&target).map(|()| false)
    }

    /// Returns a path in the capture that leads through none of the container's symbolic links.
    fn make_parents(&self, relative: &Path) -> io::Result<PathBuf> {
        let mut path = self.capture.join(DATA);
        for name in relative {
            if !fs::symlink_metadata(&path).is_ok_and(|found| found.is_dir()) {
                durable::remove(&path)?;
                fs::create_dir(&path)?;
            }
            path.push(name);
        }
        Ok(path)
    }

    fn clone_file(
        &mut self,
        source: &File,
        metadata: &Metadata,
        target: &Path,
    ) -> io::Result<bool> {
        if !self.may_clone {
            return Ok(false);
        }
        let path = self.capture.join(NEW_CLONE);
        durable::remove(&path)?;
        let clone = File::create_new(&path)?;
        if let Err(errno) = rustix::fs::ioctl_ficlone(&clone, source) {
            // Btrfs refuses single files, such as those without copy-on-write.
            self.may_clone = ![Errno::OPNOTSUPP, Errno::XDEV].contains(&errno);
            return fs::remove_file(path).map(|()| false);
        }
        // rsync would set the owner and the mode only during the pause.
        fchown(&clone, Some(metadata.uid()), Some(metadata.gid()))?;
        clone.set_permissions(metadata.permissions())?;
        clone.set_modified(metadata.modified()?)?;
        durable::remove(target)?;
        fs::rename(path, target).map(|()| true)
    }

    fn patch_file(&self, source: &File, metadata: &Metadata, target: &Path) -> io::Result<bool> {
        // The volume may have parted the names of a file.
        if !fs::symlink_metadata(target).is_ok_and(|found| found.is_file() && found.nlink() == 1) {
            return Ok(false);
        }
        let target = File::options().read(true).write(true).open(target)?;
        target.set_len(metadata.len())?;
        let mut source = source.take(metadata.len());
        let (mut wanted, mut found, mut offset) = (Vec::new(), Vec::new(), 0);
        while source.by_ref().take(CHUNK).read_to_end(&mut wanted)? > 0 {
            self.check_canceled()?;
            found.resize(wanted.len(), 0);
            target.read_exact_at(&mut found, offset)?;
            for (wanted, found) in wanted.chunks(BLOCK).zip(found.chunks(BLOCK)) {
                if wanted != found {
                    target.write_all_at(wanted, offset)?;
                }
                offset += wanted.len() as u64;
            }
            wanted.clear();
        }
        target.set_modified(metadata.modified()?).map(|()| true)
    }

    fn check_canceled(&self) -> io::Result<()> {
        match self.canceled.is_cancelled() {
            true => Err(io::Error::other("the copy was canceled")),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A volume and a capture, without reflinks.
    struct Scene(tempfile::TempDir);

    impl Scene {
        fn path(&self, relative: &str) -> PathBuf {
            self.0.path().join(relative)
        }

        fn write(&self, relative: &str, content: &[u8]) {
            fs::create_dir_all(self.path(relative).parent().unwrap()).unwrap();
            fs::write(self.path(relative), content).unwrap();
        }

        /// Returns the number of files that are left to rsync.
        fn update(&self, suspects: &[&str]) -> usize {
            let mut mirror = Mirror {
                data: &self.path("volume"),
                capture: self.0.path(),
                may_clone: false,
                canceled: CancellationToken::new(),
            };
            let suspects = suspects.iter().map(|path| Content(path.as_bytes().into()));
            mirror.update_all(suspects.collect()).unwrap().len()
        }
    }

    #[test]
    fn patched_file_equals_its_source_after_it_grew_shrank_or_was_cleared() {
        let scene = Scene(tempfile::tempdir().unwrap());
        scene.write("_data/file", b"old");
        for (ones, zeros) in [(600_001, 0), (600_000, 1), (70_000, 0), (5, 900_000)] {
            let content = [vec![1; ones], vec![0; zeros]].concat();
            scene.write("volume/file", &content);
            assert_eq!(scene.update(&["file"]), 0);
            assert_eq!(fs::read(scene.path("_data/file")).unwrap(), content);
        }
        let blocks = scene.path("_data/file").metadata().unwrap().blocks();
        assert!(blocks * 512 < 200_000, "the new zeros are not a hole");
    }

    #[test]
    fn other_suspects_are_deleted_and_no_link_in_the_capture_is_written_through() {
        let scene = Scene(tempfile::tempdir().unwrap());
        for name in [
            "outside/file",
            "_data/twin",
            "_data/gone",
            "_data/tree/file",
        ] {
            scene.write(name, b"old");
        }
        fs::hard_link(scene.path("_data/twin"), scene.path("_data/parted")).unwrap();
        for (target, link) in [("outside", "_data/sub"), ("outside/file", "_data/link")] {
            std::os::unix::fs::symlink(scene.path(target), scene.path(link)).unwrap();
        }
        let suspects = ["gone", "sub/file", "link", "parted", "tree"];
        for name in &suspects[1..] {
            scene.write(&format!("volume/{name}"), &vec![1; 100_000]);
        }
        assert_eq!(scene.update(&suspects), suspects.len());
        for name in suspects {
            assert!(!scene.path(DATA).join(name).exists(), "{name}");
        }
        for name in ["outside/file", "_data/twin"] {
            assert_eq!(fs::read(scene.path(name)).unwrap(), b"old");
        }
    }
}
