//! Pins of directories. A copy has hard links to the files. The subdirectories that need no pin are
//! mounted into it, so they stay shared and writable.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, umount2};
use nix::unistd::fchdir;
use rustix::fs::{AtFlags, CWD, linkat};

use super::Store;
use super::view::{Found, View, by_descriptor, find, in_own_thread, new_mount};

/// In the directory of one pin: the copy, and a link whose target is its path in the volume.
const COPY: &str = "copy";
const PLACE: &str = "place";

pub(super) struct DirectoryPin {
    /// In the volume.
    path: PathBuf,
    /// A mount of the copy that is not attached yet.
    copy: OwnedFd,
    /// The subdirectories that stay shared, by their paths in the volume.
    shared: Vec<PathBuf>,
}

/// Copies what a container has at these `paths`, into the store's `directory` for this container.
pub(super) fn prepare(
    view: &View,
    paths: &BTreeSet<PathBuf>,
    store: &Store,
    directory: &Path,
) -> io::Result<Vec<DirectoryPin>> {
    let is_pinned = |path: &Path| paths.contains(path) && view.has_below(path);
    let mut pins = Vec::new();
    for path in paths.iter().filter(|path| is_pinned(path)) {
        if path.parent().is_some_and(is_pinned) {
            continue;
        }
        let name = directory.join(format!("{:016x}", rand::random::<u64>()));
        let writable = by_descriptor(&store.writable).join(&name);
        fs::create_dir_all(&writable)?;
        symlink(path, writable.join(PLACE))?;
        let mut copier = Copier {
            view,
            paths,
            volume: &store.volume,
            shared: Vec::new(),
        };
        match view.find(path).filter(|found| found.metadata.is_dir()) {
            Some(found) => copier.copy(path, &found, &writable.join(COPY))?,
            None => fs::create_dir(writable.join(COPY))?,
        }
        pins.push(DirectoryPin {
            path: path.clone(),
            copy: new_mount(&store.read_only.join(name).join(COPY))?,
            shared: copier.shared,
        });
    }
    Ok(pins)
}

struct Copier<'a> {
    view: &'a View,
    /// The directories that are copied.
    paths: &'a BTreeSet<PathBuf>,
    volume: &'a File,
    shared: Vec<PathBuf>,
}

impl Copier<'_> {
    fn copy(&mut self, directory: &Path, found: &Found, copy: &Path) -> io::Result<()> {
        fs::create_dir(copy)?;
        for name in found.names()? {
            let (path, to) = (directory.join(&name), copy.join(&name));
            let Some(entry) = self.view.find(&path) else {
                continue;
            };
            if !entry.metadata.is_dir() {
                // An update replaces a file, and never writes into it.
                match find(self.volume, &path).filter(|it| it.is(&entry.metadata)) {
                    Some(same) => linkat(&same.file, "", CWD, &to, AtFlags::EMPTY_PATH)?,
                    None => drop(entry.copy_to(&to)?),
                }
            } else if self.paths.contains(&path) {
                self.copy(&path, &entry, &to)?;
            } else {
                fs::create_dir(&to)?;
                self.shared.push(path);
            }
        }
        found.copy_metadata_to(&File::open(copy)?)
    }
}

impl DirectoryPin {
    /// Assembles it in a copy of the container's namespace, so that no task sees it incomplete.
    /// Changes the calling thread's mount namespace.
    pub(super) fn attach(&self, view: &View) -> io::Result<()> {
        let directory = |view: &View, path| view.find(path).filter(|it| it.metadata.is_dir());
        let hidden = view.enter_copy()?;
        let (Some(place), Some(real)) =
            (directory(&hidden, &self.path), directory(view, &self.path))
        else {
            return Ok(());
        };
        let mut shared = Vec::new();
        for path in &self.shared {
            if let Some(found) = directory(&hidden, path) {
                shared.push((path, found.clone_mounts()?));
            }
        }
        place.cover_with(&self.copy)?;
        let in_copy = |path| directory(&hidden, path).ok_or(io::ErrorKind::NotFound);
        for (path, mount) in shared {
            in_copy(path)?.cover_with(&mount)?;
        }
        let assembled = in_copy(&self.path)?.clone_mounts()?;
        view.enter()?;
        real.cover_with(&assembled)
    }
}

/// Unmounts the pins whose copies are in the directory `container`. They may lie on each other.
pub(super) fn detach(view: &View, container: &Path) -> io::Result<()> {
    let mut pins = Vec::new();
    for pin in fs::read_dir(container)? {
        let pin = pin?.path();
        // An interrupted update may have left only a part.
        if let (Ok(path), Ok(copy)) = (fs::read_link(pin.join(PLACE)), fs::metadata(pin.join(COPY)))
        {
            pins.push((path, copy));
        }
    }
    let attached = || {
        let mut found = pins
            .iter()
            .map(|(path, copy)| view.find(path).filter(|it| it.is(copy)));
        found.find_map(|found| found)
    };
    in_own_thread(|| {
        view.enter()?;
        while let Some(pin) = attached() {
            fchdir(&pin.file)?;
            umount2(".", MntFlags::MNT_DETACH)?;
        }
        Ok(())
    })
}
