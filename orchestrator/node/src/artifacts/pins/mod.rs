//! Lets running tasks keep their version of the shipped files during and after an update.
//!
//! All tasks of a writable directory share one volume. So in each container of another version, a
//! copy is mounted over each changed file, and over each directory that loses an entry. These
//! *pins* are read-only, because a write to one would be lost.

mod directories;
mod files;
mod view;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use orch_content::unpack::Changes;

use self::directories::DirectoryPin;
use self::files::FilePin;
use self::view::{View, in_own_thread, leave_mounts};
use crate::engine::LiveMount;

/// The copies, beside the volume's directory, where no container can reach them.
const COPIES: &str = "orchd-pins";
/// Among them, those of single files. Their mounts need no name on the disk.
const FILES: &str = "files";

/// The pins for one mount of a container, before they are attached.
struct Pins {
    view: View,
    files: Vec<FilePin>,
    directories: Vec<DirectoryPin>,
}

/// Calls `install`, which makes these `changes` in the `volume`. The containers of the `mounts` go
/// on seeing what they have now.
pub(super) fn keep_files(
    volume: &Path,
    mounts: &[LiveMount],
    changes: &Changes,
    install: &dyn Fn() -> io::Result<()>,
) -> io::Result<()> {
    if mounts.is_empty() || *changes == Changes::default() {
        return install();
    }
    let copies = volume.with_file_name(COPIES);
    let files = copies.join(FILES);
    remove(&files)?;
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(&files)?;
    let outcome = in_own_thread(|| prepare(volume, mounts, changes)).and_then(|all| {
        let installed = install();
        for pins in &all {
            // The files have changed by now, and this container may just have ended.
            if let Err(error) = pins.attach() {
                tracing::warn!(%error, ?volume, "a running task cannot keep its files");
            }
        }
        installed
    });
    // Not earlier: the kernel attaches no mount of a deleted file.
    remove(&files).and(outcome)
}

/// Removes the pinned directories of the containers whose version the `volume` has, and the copies
/// of those that have ended. Pinned files go by themselves, with the paths that they cover.
pub(super) fn release(volume: &Path, current: &[LiveMount], old: &[LiveMount]) -> io::Result<()> {
    let copies = volume.with_file_name(COPIES);
    let containers = match fs::read_dir(&copies) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        listing => listing?,
    };
    for container in containers {
        let container = container?.path();
        let is_own = |mount: &&LiveMount| copies_of(&copies, mount) == container;
        if old.iter().any(|mount| is_own(&mount)) {
            continue;
        }
        for view in current.iter().filter(is_own).flat_map(View::open) {
            directories::detach(&view, &container)?;
        }
        remove(&container)?;
    }
    if old.is_empty() {
        remove(&copies)
    } else {
        Ok(())
    }
}

fn copies_of(copies: &Path, mount: &LiveMount) -> PathBuf {
    copies.join(mount.pid.to_string())
}

fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Copies what each container sees. Changes the calling thread's mount namespace.
fn prepare(volume: &Path, mounts: &[LiveMount], changes: &Changes) -> io::Result<Vec<Pins>> {
    const NONE: Option<&str> = None;
    let copies = volume.with_file_name(COPIES);
    let store = Store {
        volume: File::open(volume)?,
        writable: File::open(&copies)?,
        read_only: copies.clone(),
    };
    // A mount of a copy gets the flags of the mount that has this copy.
    leave_mounts()?;
    mount(Some(&copies), &copies, NONE, MsFlags::MS_BIND, NONE)?;
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let remount = MsFlags::MS_REMOUNT | MsFlags::MS_BIND;
    mount(NONE, &copies, NONE, remount | flags, NONE)?;
    let mut all = Vec::new();
    for mount in mounts {
        // Its process has ended since the engine was asked.
        let Ok(view) = View::open(mount) else {
            continue;
        };
        let name = Path::new(FILES).join(all.len().to_string());
        let own = copies_of(Path::new(""), mount);
        all.push(Pins {
            files: files::prepare(&view, &changes.files, &store, &name)?,
            directories: directories::prepare(&view, &changes.directories, &store, &own)?,
            view,
        });
    }
    Ok(all)
}

/// The directory of the copies, by two mounts.
struct Store {
    /// On the same mount as `writable`, so that its files can be linked.
    volume: File,
    writable: File,
    read_only: PathBuf,
}

impl Pins {
    /// Files come first. A process whose working directory is then covered keeps using the real
    /// directory, and has only the pins of the files.
    fn attach(&self) -> io::Result<()> {
        in_own_thread(|| files::attach(&self.view, &self.files))?;
        let attach = |pin: &DirectoryPin| in_own_thread(|| pin.attach(&self.view));
        self.directories.iter().try_for_each(attach)
    }
}
