//! Lets running tasks keep their version of the shipped files that an update replaces.
//!
//! All tasks of a writable directory share one volume. So a copy of each replaced file is mounted
//! over its path, in each container of another version. The copy has no name on the disk, and goes
//! with that container's processes. It is read-only, because a write to it would be lost.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::thread;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::engine::LiveMount;

/// Beside the volume's directory, where no container can reach it.
const COPIES: &str = "orchd-pins";

/// A mount of the volume, as its container sees it.
struct View {
    namespace: File,
    directory: OwnedFd,
    pins: Vec<Pin>,
}

struct Pin {
    /// Below the view's directory.
    path: PathBuf,
    /// The file that the container has had there.
    original: Metadata,
    /// A mount of the copy that is not attached yet.
    copy: OwnedFd,
}

/// Calls `install`, which replaces these files of the `volume`. The containers of the `mounts` go
/// on seeing the ones that they have now.
pub(super) fn keep_files(
    volume: &Path,
    mounts: &[LiveMount],
    replaced: &[PathBuf],
    install: &dyn Fn() -> io::Result<()>,
) -> io::Result<()> {
    if mounts.is_empty() || replaced.is_empty() {
        return install();
    }
    let copies = volume.with_file_name(COPIES);
    remove(&copies)?;
    fs::DirBuilder::new().mode(0o700).create(&copies)?;
    let outcome = in_own_thread(|| copy_files(&copies, mounts, replaced)).and_then(|views| {
        let installed = install();
        for view in &views {
            // The files have changed by now, and this container may just have ended.
            if let Err(error) = in_own_thread(|| view.attach()) {
                tracing::warn!(%error, ?volume, "a running task cannot keep its files");
            }
        }
        installed
    });
    // Not earlier: the kernel attaches no mount of a deleted file.
    remove(&copies).and(outcome)
}

fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// A mount namespace belongs to a thread, which ends with the work.
fn in_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            unshare(CloneFlags::CLONE_FS)?;
            work()
        });
        thread
            .join()
            .map_err(|_| io::Error::other("its thread has panicked"))?
    })
}

fn copy_files(copies: &Path, mounts: &[LiveMount], replaced: &[PathBuf]) -> io::Result<Vec<View>> {
    const NONE: Option<&str> = None;
    let writable = File::open(copies)?;
    // A mount of a file gets the flags of the mount that has this file.
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?;
    mount(Some(copies), copies, NONE, MsFlags::MS_BIND, NONE)?;
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(
        NONE,
        copies,
        NONE,
        MsFlags::MS_REMOUNT | MsFlags::MS_BIND | flags,
        NONE,
    )?;
    let mut views = Vec::new();
    for mount in mounts {
        // Its process has ended since the engine was asked.
        let Ok(mut view) = View::open(mount) else {
            continue;
        };
        let visible = replaced
            .iter()
            .filter_map(|path| path.strip_prefix(&mount.subpath).ok());
        for path in visible {
            let Some((file, original)) = view.regular_file(path) else {
                continue;
            };
            let name = format!("{}-{}", views.len(), view.pins.len());
            copy_file(
                &by_descriptor(&file),
                &original,
                &by_descriptor(&writable).join(&name),
            )?;
            let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
            view.pins.push(Pin {
                path: path.to_owned(),
                original,
                copy: open_tree(CWD, copies.join(name), flags)?,
            });
        }
        views.push(view);
    }
    Ok(views)
}

fn by_descriptor(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn copy_file(from: &Path, original: &Metadata, to: &Path) -> io::Result<()> {
    let mut copy = File::create_new(to)?;
    io::copy(&mut File::open(from)?, &mut copy)?;
    fchown(&copy, Some(original.uid()), Some(original.gid()))?;
    copy.set_permissions(original.permissions())?;
    copy.set_modified(original.modified()?)
}

impl View {
    fn open(mount: &LiveMount) -> io::Result<Self> {
        let root = File::open(format!("/proc/{}/root", mount.pid))?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        Ok(Self {
            namespace: File::open(format!("/proc/{}/ns/mnt", mount.pid))?,
            directory: openat2(root, &mount.target, flags, Mode::empty(), resolve)?,
            pins: Vec::new(),
        })
    }

    /// A task may have put a link, a pipe or a device there, so this opens nothing for reading.
    fn regular_file(&self, path: &Path) -> Option<(File, Metadata)> {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let file = File::from(openat2(&self.directory, path, flags, Mode::empty(), resolve).ok()?);
        let metadata = file.metadata().ok().filter(Metadata::is_file)?;
        Some((file, metadata))
    }

    fn attach(&self) -> io::Result<()> {
        setns(&self.namespace, CloneFlags::CLONE_NEWNS)?;
        let flags =
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        for pin in &self.pins {
            // The same file is still there if a task has just changed it, or another mount has it.
            if let Some((file, now)) = self.regular_file(&pin.path)
                && (now.dev(), now.ino()) != (pin.original.dev(), pin.original.ino())
            {
                move_mount(&pin.copy, "", &file, "", flags)?;
            }
        }
        Ok(())
    }
}
