//! A volume as one container sees it. A task may have put a link, a pipe or a device at any path,
//! so nothing here follows a link, or opens a file before its type is known.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::thread;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2, readlinkat, symlinkat};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::engine::LiveMount;

/// A mount of the volume in a running container.
pub(super) struct View {
    mount: LiveMount,
    namespace: File,
    directory: OwnedFd,
}

/// An entry of a directory, which is not open for reading.
pub(super) struct Found {
    pub file: File,
    pub metadata: Metadata,
}

impl View {
    pub(super) fn open(mount: &LiveMount) -> io::Result<Self> {
        let process = PathBuf::from(format!("/proc/{}", mount.pid));
        Ok(Self {
            namespace: File::open(process.join("ns/mnt"))?,
            directory: open_target(&process.join("root"), mount)?,
            mount: mount.clone(),
        })
    }

    /// What the container has at a path of the volume.
    pub(super) fn find(&self, path: &Path) -> Option<Found> {
        find(
            &self.directory,
            path.strip_prefix(&self.mount.subpath).ok()?,
        )
    }

    /// Whether a path of the volume is below this mount's root.
    pub(super) fn has_below(&self, path: &Path) -> bool {
        path.starts_with(&self.mount.subpath) && path != self.mount.subpath
    }

    /// Moves the calling thread into the container's mount namespace.
    pub(super) fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.namespace, CloneFlags::CLONE_NEWNS)?)
    }

    /// Moves the calling thread into a copy of that namespace, and returns the view there.
    pub(super) fn enter_copy(&self) -> io::Result<Self> {
        self.enter()?;
        leave_mounts()?;
        Ok(Self {
            namespace: self.namespace.try_clone()?,
            directory: open_target(Path::new("/"), &self.mount)?,
            mount: self.mount.clone(),
        })
    }
}

fn open_target(root: &Path, mount: &LiveMount) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    Ok(openat2(
        File::open(root)?,
        &mount.target,
        flags,
        Mode::empty(),
        resolve,
    )?)
}

/// What is at a path below a directory.
pub(super) fn find(directory: impl AsFd, path: &Path) -> Option<Found> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let path = Path::new(".").join(path);
    let file = File::from(openat2(directory, path, flags, Mode::empty(), resolve).ok()?);
    let metadata = file.metadata().ok()?;
    Some(Found { file, metadata })
}

impl Found {
    /// Whether it is the file with this metadata.
    pub(super) fn is(&self, other: &Metadata) -> bool {
        (self.metadata.dev(), self.metadata.ino()) == (other.dev(), other.ino())
    }

    /// Copies it if it is a file or a symbolic link, and returns whether it is.
    pub(super) fn copy_to(&self, path: &Path) -> io::Result<bool> {
        if self.metadata.is_symlink() {
            let target = readlinkat(&self.file, "", Vec::new())?;
            symlinkat(target, CWD, path)?;
        } else if self.metadata.is_file() {
            let mut copy = File::create_new(path)?;
            io::copy(&mut File::open(by_descriptor(&self.file))?, &mut copy)?;
            self.copy_metadata_to(&copy)?;
        }
        Ok(self.metadata.is_symlink() || self.metadata.is_file())
    }

    /// Gives a copy its owner, mode and time.
    pub(super) fn copy_metadata_to(&self, copy: &File) -> io::Result<()> {
        fchown(copy, Some(self.metadata.uid()), Some(self.metadata.gid()))?;
        copy.set_permissions(self.metadata.permissions())?;
        copy.set_modified(self.metadata.modified()?)
    }

    /// The names in it, if it is a directory.
    pub(super) fn names(&self) -> io::Result<Vec<PathBuf>> {
        let listing = fs::read_dir(by_descriptor(&self.file))?;
        listing.map(|it| Ok(it?.file_name().into())).collect()
    }

    /// A new mount of it and of all mounts below it.
    pub(super) fn clone_mounts(&self) -> io::Result<OwnedFd> {
        let flags = CLONE | OpenTreeFlags::AT_EMPTY_PATH | OpenTreeFlags::AT_RECURSIVE;
        Ok(open_tree(&self.file, "", flags)?)
    }

    /// Attaches a new mount over it.
    pub(super) fn cover_with(&self, mount: &OwnedFd) -> io::Result<()> {
        let flags =
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        Ok(move_mount(mount, "", &self.file, "", flags)?)
    }
}

const CLONE: OpenTreeFlags = OpenTreeFlags::OPEN_TREE_CLONE.union(OpenTreeFlags::OPEN_TREE_CLOEXEC);

/// A new mount of a copy, which may be a symbolic link.
pub(super) fn new_mount(path: &Path) -> io::Result<OwnedFd> {
    Ok(open_tree(
        CWD,
        path,
        CLONE | OpenTreeFlags::AT_SYMLINK_NOFOLLOW,
    )?)
}

pub(super) fn by_descriptor(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Gives the calling thread a copy of its mount namespace, from which no mount spreads.
pub(super) fn leave_mounts() -> io::Result<()> {
    const NONE: Option<&str> = None;
    unshare(CloneFlags::CLONE_NEWNS)?;
    Ok(mount(
        NONE,
        "/",
        NONE,
        MsFlags::MS_REC | MsFlags::MS_PRIVATE,
        NONE,
    )?)
}

/// A mount namespace belongs to a thread, which ends with the work.
pub(super) fn in_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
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
