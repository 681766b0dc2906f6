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

use super::details::{Details, entries, key};
use super::extract::{extract, open_entry, open_parent};
use super::record::{Files, Record};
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

    /// Gives the staged files the owners and modes that tasks have set. Returns the details for the
    /// next record.
    pub(super) fn keep_access(&self, record: &Record) -> io::Result<Details> {
        let mut next = Details::of(&self.incoming);
        if let Some(details) = &record.details {
            details.carry_over(&self.volume, &self.incoming)?;
            next.mount_points.clone_from(&details.mount_points);
        }
        Ok(next)
    }

    /// Removes the files that only the old archive had, unless a task has changed them.
    pub(super) fn remove_obsolete(&self, record: &Record) -> io::Result<()> {
        let mut obsolete = list(&self.volume);
        obsolete.retain(|(path, metadata)| {
            let successor = record.staged.get(&key(path));
            let has_same_type = successor.is_some_and(|new| new.is_none() == metadata.is_dir());
            record.has(path, metadata) && !has_same_type
        });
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
            false => self.in_use(&list(&self.volume))?,
        };
        let staged_root = fs::metadata(&self.incoming)?;
        copy_owner_and_mode(&staged_root, &self.root)?;
        let mut directories = Listing::new();
        for (path, staged) in list(&self.incoming) {
            let (parent, name) = match open_parent(&self.root, &path) {
                Err(error) if !is_forced && is_displaced(&error) => continue,
                opened => opened.map_err(at(&path))?,
            };
            let found = open_entry(&parent, name, OFlags::PATH).ok();
            let found = found.and_then(|found| File::from(found).metadata().ok());
            let is_untouched = match &found {
                Some(found) => {
                    let is_empty = found.len() == 0 && !record.files.contains_key(&key(&path));
                    (record.has(&path, found) || is_empty || found.is_dir())
                        && found.is_dir() == staged.is_dir()
                        && !in_use.contains(&found.ino())
                }
                // An entry of another type was removed as obsolete.
                None => (record.files.get(&key(&path)))
                    .is_none_or(|old| old.is_none() != staged.is_dir()),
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
                let mut name = name.to_owned();
                name.push(format!(".conflict-{}", metadata.ino()));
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
