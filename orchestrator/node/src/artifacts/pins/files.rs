//! Pins of single files and symbolic links.

use std::fs::{self, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use super::Store;
use super::view::{View, by_descriptor, new_mount};

pub(super) struct FilePin {
    /// In the volume.
    path: PathBuf,
    /// The file that the container has had there.
    original: Metadata,
    /// A mount of the copy that is not attached yet.
    copy: OwnedFd,
}

/// Copies what a container has at these `paths` into the store's new `directory`.
pub(super) fn prepare(
    view: &View,
    paths: &[PathBuf],
    store: &Store,
    directory: &Path,
) -> io::Result<Vec<FilePin>> {
    let writable = by_descriptor(&store.writable).join(directory);
    fs::create_dir(&writable)?;
    let mut pins = Vec::new();
    for path in paths {
        let name = pins.len().to_string();
        if let Some(found) = view.find(path)
            && found.copy_to(&writable.join(&name))?
        {
            pins.push(FilePin {
                path: path.clone(),
                original: found.metadata,
                copy: new_mount(&store.read_only.join(directory).join(name))?,
            });
        }
    }
    Ok(pins)
}

/// Changes the calling thread's mount namespace.
pub(super) fn attach(view: &View, pins: &[FilePin]) -> io::Result<()> {
    view.enter()?;
    for pin in pins {
        // The same file is still there if a task has just changed it, or another mount has it.
        if let Some(found) = view.find(&pin.path)
            && !found.metadata.is_dir()
            && !found.is(&pin.original)
        {
            found.cover_with(&pin.copy)?;
        }
    }
    Ok(())
}
