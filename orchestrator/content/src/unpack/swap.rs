//! Moves staged files into a volume that running tasks may write to.
//!
//! A replaced file is exchanged with its successor, and an obsolete one is moved aside. Either is
//! checked again once no task can open it any more, and returns if a task got to it first.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{self as sys, AtFlags, Mode, OFlags, RenameFlags};
use rustix::io::Errno;

use super::compare::find;
use super::details::{Details, entries};
use super::extract::{extract, open_entry, open_parent};
use super::provisional::conflict_name;
use super::record::{Files, Record, Stamp};
use crate::manifest::{key, path_of};
use crate::{at, open_for_writing};

/// Beside the volume's directory, where no container can reach them.
const INCOMING: &str = "orchd-incoming";
const OUTGOING: &str = "orchd-outgoing";

type Listing = Vec<(PathBuf, Metadata)>;

pub(super) struct Swap {
    volume: PathBuf,
    root: OwnedFd,
    incoming: PathBuf,
    outgoing: PathBuf,
}

impl Swap {
    pub(super) fn open(volume: &Path) -> io::Result<Self> {
        Ok(Self {
            volume: volume.to_owned(),
            root: File::open(volume).map_err(at(volume))?.into(),
            incoming: volume.with_file_name(INCOMING),
            outgoing: volume.with_file_name(OUTGOING),
        })
    }

    /// Extracts an archive durably, without touching the volume.
    pub(super) fn stage(&self, archive: impl Read) -> io::Result<Files> {
        fs::DirBuilder::new().mode(0o755).create(&self.incoming)?;
        let files = extract(&File::open(&self.incoming)?.into(), archive)?;
        sys::syncfs(&self.root)?;
        Ok(files)
    }

    /// Gives the staged files the owners and modes that tasks have set. Returns those that the
    /// archive has.
    pub(super) fn keep_access(&self, record: &Record) -> io::Result<Details> {
        let shipped = Details::of(&self.incoming);
        if let Some(details) = &record.details {
            details.carry_over(&self.volume, &self.incoming)?;
        }
        Ok(shipped)
    }

    /// Discards all staged files but the `wanted` ones.
    pub(super) fn retain(&self, wanted: &Files) -> io::Result<()> {
        for (path, staged) in list(&self.incoming).into_iter().rev() {
            match (wanted.contains_key(&key(&path)), staged.is_dir()) {
                (true, _) => {}
                (false, true) => fs::remove_dir(self.incoming.join(path))?,
                (false, false) => fs::remove_file(self.incoming.join(path))?,
            }
        }
        Ok(())
    }

    /// What the volume has at these keys.
    fn listing<'a>(&self, keys: impl Iterator<Item = &'a String>) -> io::Result<Listing> {
        let mut listing = Listing::new();
        for path in keys.map(|key| path_of(key)) {
            listing.extend(find(&self.root, &path)?.map(|found| (path, found)));
        }
        Ok(listing)
    }

    /// Removes what is at these sorted keys, unless a task has changed it.
    pub(super) fn remove(&self, keys: &[String], record: &Record) -> io::Result<()> {
        let mut obsolete = self.listing(keys.iter())?;
        obsolete.retain(|(path, metadata)| record.has(path, metadata));
        for (path, _) in obsolete.iter().filter(|(_, found)| !found.is_dir()) {
            let aside = self.outgoing.join(path);
            fs::create_dir_all(aside.with_file_name(""))?;
            let (parent, name) = open_parent(&self.root, path).map_err(at(path))?;
            unless_raced(sys::renameat(parent, name, sys::CWD, aside)).map_err(at(path))?;
        }
        self.return_written(&self.outgoing, record)?;
        for (path, _) in obsolete.iter().rev().filter(|(_, found)| found.is_dir()) {
            let (parent, name) = open_parent(&self.root, path).map_err(at(path))?;
            unless_raced(sys::unlinkat(parent, name, AtFlags::REMOVEDIR)).map_err(at(path))?;
        }
        Ok(())
    }

    /// Puts the staged files in place. Unless `is_forced`, it skips those that a task has written,
    /// deleted or opened for writing.
    pub(super) fn install(&self, record: &Record, is_forced: bool) -> io::Result<()> {
        let in_use = match is_forced {
            true => BTreeSet::new(),
            false => self.in_use(&self.listing(record.staged.keys())?)?,
        };
        let staged_root = fs::metadata(&self.incoming)?;
        // Without details, as after an import, the owner and mode may be a task's.
        if is_forced || record.is_new || record.details.is_some() {
            copy_owner_and_mode(&staged_root, &self.root)?;
        }
        let mut directories = Listing::new();
        for (path, staged) in list(&self.incoming) {
            let (parent, name) = match open_parent(&self.root, &path) {
                Err(error) if !is_forced && is_displaced(&error) => continue,
                opened => opened.map_err(at(&path))?,
            };
            let found = open_entry(&parent, name, OFlags::PATH).ok();
            let found = found.and_then(|found| File::from(found).metadata().ok());
            let old = record.files.get(&key(&path));
            let is_untouched = match &found {
                Some(found) => {
                    let is_empty = found.is_file() && found.len() == 0 && old.is_none();
                    let is_new_directory = found.is_dir() && record.is_new;
                    let is_own = old == Some(&Stamp::of(found));
                    (is_own || is_empty || is_new_directory)
                        && found.is_dir() == staged.is_dir()
                        && !in_use.contains(&found.ino())
                }
                // A directory in place of a file was removed as obsolete.
                None => staged.is_dir() || old.is_none_or(Option::is_none),
            };
            let source = self.incoming.join(&path);
            let placed = if !is_forced && !is_untouched {
                Ok(())
            } else if staged.is_dir() {
                directories.push((path.clone(), staged.clone()));
                make_directory((&parent, name), &staged, is_forced)
            } else {
                place_file(&source, (&parent, name), found.is_some(), is_forced)
            };
            placed.map_err(at(&path))?;
        }
        if !is_forced {
            self.copy_times(&directories)?;
            File::from(self.root.try_clone()?).set_modified(staged_root.modified()?)?;
        }
        Ok(())
    }

    /// Gives directories the times of the staged ones, which placing their files has changed.
    fn copy_times(&self, directories: &Listing) -> io::Result<()> {
        for (path, staged) in directories {
            let opened = open_parent(&self.root, path)
                .and_then(|(parent, name)| open_entry(&parent, name, OFlags::DIRECTORY));
            match opened {
                Err(error) if is_displaced(&error) => {}
                opened => File::from(opened.map_err(at(path))?).set_modified(staged.modified()?)?,
            }
        }
        Ok(())
    }

    /// Ends an update, also one that was interrupted, and makes it durable.
    pub(super) fn finish(&self, record: &Record) -> io::Result<()> {
        for directory in [&self.incoming, &self.outgoing] {
            if !directory.exists() {
                continue;
            }
            // Nothing is exchanged before the staged files are recorded.
            if !record.staged.is_empty() || *directory == self.outgoing {
                self.return_written(directory, record)?;
            }
            fs::remove_dir_all(directory).map_err(at(directory))?;
            sys::syncfs(&self.root)?;
        }
        Ok(())
    }

    /// Returns the files in `aside` that a task has written, or can still write, to the volume.
    fn return_written(&self, aside: &Path, record: &Record) -> io::Result<()> {
        for (path, _) in self.written(aside, record)? {
            let Ok((parent, name)) = open_parent(&self.root, &path) else {
                continue;
            };
            let source = aside.join(&path);
            let rename = |flags| sys::renameat_with(sys::CWD, &source, &parent, name, flags);
            rename(RenameFlags::NOREPLACE).or_else(|_| rename(RenameFlags::EXCHANGE))?;
        }
        // Tasks have written to both versions of these.
        for (path, metadata) in self.written(aside, record)? {
            if let Ok((parent, name)) = open_parent(&self.root, &path) {
                let name = conflict_name(Path::new(name), &metadata);
                let flags = RenameFlags::NOREPLACE;
                sys::renameat_with(sys::CWD, aside.join(&path), parent, name, flags)?;
            }
        }
        Ok(())
    }

    fn written(&self, aside: &Path, record: &Record) -> io::Result<Listing> {
        let mut files = list(aside);
        files.retain(|(_, metadata)| !metadata.is_dir());
        // In this order, so that a write just before a close is seen.
        let in_use = self.in_use(&files)?;
        files.retain(|(path, _)| {
            fs::symlink_metadata(aside.join(path)).is_ok_and(|now| {
                let is_mount_point = now.len() == 0 && !record.files.contains_key(&key(path));
                in_use.contains(&now.ino()) || !(record.has(path, &now) || is_mount_point)
            })
        });
        Ok(files)
    }

    fn in_use(&self, files: &Listing) -> io::Result<BTreeSet<u64>> {
        let files = files.iter().filter(|(_, metadata)| metadata.is_file());
        let inodes = files.map(|(_, metadata)| metadata.ino()).collect();
        Ok(open_for_writing(fs::metadata(&self.volume)?.dev(), &inodes))
    }
}

/// The entries below a directory by relative path, each directory before its contents.
fn list(directory: &Path) -> Listing {
    entries(directory).skip(1).collect()
}

fn place_file(
    source: &Path,
    (parent, name): (&OwnedFd, &OsStr),
    exists: bool,
    is_forced: bool,
) -> io::Result<()> {
    if is_forced {
        // This fails unless there is an empty directory. Other faults show in the next step.
        sys::unlinkat(parent, name, AtFlags::REMOVEDIR).unwrap_or_default();
        return Ok(sys::renameat(sys::CWD, source, parent, name)?);
    }
    let flags = match exists {
        true => RenameFlags::EXCHANGE,
        false => RenameFlags::NOREPLACE,
    };
    unless_raced(sys::renameat_with(sys::CWD, source, parent, name, flags))
}

fn make_directory(
    (parent, name): (&OwnedFd, &OsStr),
    staged: &Metadata,
    is_forced: bool,
) -> io::Result<()> {
    if is_forced {
        // This fails unless there is a file or a link.
        sys::unlinkat(parent, name, AtFlags::empty()).unwrap_or_default();
    }
    unless_raced(sys::mkdirat(parent, name, Mode::RWXU))?;
    match open_entry(parent, name, OFlags::DIRECTORY) {
        Err(error) if !is_forced && is_displaced(&error) => Ok(()),
        opened => copy_owner_and_mode(staged, &opened?),
    }
}

fn copy_owner_and_mode(from: &Metadata, to: &OwnedFd) -> io::Result<()> {
    std::os::unix::fs::fchown(to, Some(from.uid()), Some(from.gid()))?;
    Ok(sys::fchmod(to, Mode::from_bits_truncate(from.mode()))?)
}

/// Whether a task has removed a directory, or put something else in its place.
pub(super) fn is_displaced(error: &io::Error) -> bool {
    let errors = [Errno::NOENT, Errno::NOTDIR, Errno::LOOP];
    Errno::from_io_error(error).is_some_and(|error| errors.contains(&error))
}

/// Ignores the errors that mean that a task has just created or deleted something there.
fn unless_raced(result: Result<(), Errno>) -> io::Result<()> {
    match result {
        Err(Errno::EXIST | Errno::NOENT | Errno::NOTEMPTY) => Ok(()),
        result => Ok(result?),
    }
}
