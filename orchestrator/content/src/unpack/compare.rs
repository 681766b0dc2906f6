//! Compares each file three ways: as it was put into the volume, as it is now, and as the new
//! version has it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Metadata};
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{self as sys, OFlags};
use rustix::io::Errno;

use super::details::entries;
use super::extract::{open_entry, open_parent};
use super::record::{Record, Stamp};
use super::swap::is_displaced;
use crate::manifest::{Content, Entry, Manifest, Role, key, parents, path_of};
use crate::{JOURNALS, at, digest_of, open_for_writing};

/// What the record says about a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Base {
    /// orchd has put nothing there.
    None,
    /// It has put a file there, but the record is too old to say which.
    Unlisted,
    Listed(Entry),
}

/// What a volume has at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disk {
    /// Nothing, or an empty file that orchd has not put there, such as a mount point.
    Missing,
    Directory,
    /// The file that orchd has put there.
    Intact,
    /// Another file, which equals the new one.
    AsNew,
    /// Any other file, or one that a task is using. Or a task's file is in place of a parent.
    Changed,
}

/// What the new version says about a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum New {
    Listed(Entry),
    Dropped,
    /// It lacks the path, but has not dropped it.
    Lacking,
}

/// What an update does with a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Write,
    Delete,
    /// It records that the volume has the new file already.
    Adopt,
    Keep,
    /// It keeps what is there, which counts as a task's from now on.
    Forget,
    /// It keeps what is there, although the version has another file for new volumes.
    Skip,
    /// It keeps a task's change, although the version has a change too.
    Conflict,
    /// It keeps a task's change, and cannot tell whether the version has a change too.
    Doubt,
}

/// The rule for one path of a volume that has been filled.
pub(crate) fn decide(base: Base, disk: Disk, new: New) -> Action {
    let new = match (new, disk) {
        (New::Listed(new), _) => new,
        (New::Dropped, Disk::Intact | Disk::Directory) => return Action::Delete,
        (New::Dropped | New::Lacking, _) => return Action::Forget,
    };
    let old = match base {
        Base::Listed(old) => Some(old),
        Base::None | Base::Unlisted => None,
    };
    let is_unchanged = old.is_some_and(|old| old.content == new.content);
    // An archive without a manifest does not say which of its files are data.
    let was_seed = new.role == Role::Unknown && old.is_some_and(|old| !old.is_shipped());
    if !new.is_shipped() || was_seed {
        let is_settled = is_unchanged || disk == Disk::AsNew || base == Base::Unlisted;
        return match is_settled || new.is_directory() {
            true => Action::Keep,
            false => Action::Skip,
        };
    }
    let has_other_type = old.is_some_and(|old| old.is_directory() != new.is_directory());
    match disk {
        Disk::Intact if is_unchanged && old.map(|old| old.access) == Some(new.access) => {
            Action::Keep
        }
        Disk::Intact => Action::Write,
        Disk::AsNew => Action::Adopt,
        Disk::Directory if new.is_directory() || has_other_type => Action::Write,
        Disk::Missing if base == Base::None || has_other_type => Action::Write,
        Disk::Directory | Disk::Missing | Disk::Changed if is_unchanged => Action::Keep,
        Disk::Directory | Disk::Missing | Disk::Changed if base == Base::Unlisted => Action::Doubt,
        Disk::Directory | Disk::Missing | Disk::Changed => Action::Conflict,
    }
}

/// One path, with all that is known about it.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub base: Base,
    pub disk: Disk,
    pub new: New,
    pub found: Option<Metadata>,
    pub action: Action,
    /// Whether it is a file that a sync overwrites, unless a task is using it.
    pub is_synced: bool,
}

/// By key.
pub(super) type Steps = BTreeMap<String, Step>;

/// Looks at each path that the record or the `manifest` has.
pub(super) fn compare(volume: &Path, record: &Record, manifest: &Manifest) -> io::Result<Steps> {
    let root: OwnedFd = File::open(volume).map_err(at(volume))?.into();
    let keys = BTreeSet::from_iter(record.files.keys().chain(manifest.entries.keys()));
    let mut steps = Steps::new();
    let sync = manifest.sync.as_ref();
    let sync = sync.filter(|sync| !record.file_syncs.contains(&sync.id));
    for key in keys.into_iter().filter(|key| !key.is_empty()) {
        let base = record.base(key);
        let mut step = Step {
            base,
            disk: Disk::Missing,
            new: match manifest.entries.get(key) {
                Some(entry) => New::Listed(*entry),
                None if manifest.drops(key, base.role()) => New::Dropped,
                None => New::Lacking,
            },
            found: None,
            action: Action::Keep,
            is_synced: false,
        };
        let is_taken = |step: &Step| matches!(step.disk, Disk::Changed | Disk::AsNew);
        if parents(key).any(|parent| steps.get(parent).is_some_and(is_taken)) {
            step.disk = Disk::Changed;
        } else {
            let path = path_of(key);
            step.found = find(&root, &path).map_err(at(&path))?;
            step.disk = step.observe(&root, &path, record);
        }
        step.action = decide(step.base, step.disk, step.new);
        if sync.is_some_and(|sync| sync.covers(key)) {
            step.sync();
        }
        steps.insert(key.clone(), step);
    }
    spare_files_in_use(&root, &mut steps)?;
    withhold_journals(&root, &mut steps)?;
    spare_filled_directories(volume, &mut steps);
    Ok(steps)
}

impl Base {
    pub(super) fn role(self) -> Role {
        match self {
            Self::Listed(entry) => entry.role,
            Self::None | Self::Unlisted => Role::Unknown,
        }
    }
}

impl Step {
    /// Treats a file that a task has left there like one that orchd has put there.
    fn sync(&mut self) {
        let is_file = matches!(self.new, New::Listed(new) if !new.is_directory());
        if is_file && self.disk != Disk::Directory {
            (self.is_synced, self.action) = (true, Action::Write);
            if self.found.is_some() {
                self.disk = Disk::Intact;
            }
        }
    }

    fn observe(&self, root: &OwnedFd, path: &Path, record: &Record) -> Disk {
        let Some(found) = &self.found else {
            return Disk::Missing;
        };
        if found.is_dir() {
            return Disk::Directory;
        }
        let old = match self.base {
            Base::Listed(old) => Some(old.content),
            Base::None | Base::Unlisted => None,
        };
        let new = match self.new {
            New::Listed(new) => Some(new.content),
            New::Dropped | New::Lacking => None,
        };
        let has = |content: Option<Content>| content.is_some_and(|it| is_at(it, root, path, found));
        if self.base == Base::Unlisted && has(new) {
            Disk::AsNew
        } else if record.files.get(&key(path)) == Some(&Stamp::of(found)) {
            Disk::Intact
        } else if old.is_some() && old == new {
            Disk::Changed
        } else if has(new) {
            Disk::AsNew
        } else if has(old) {
            Disk::Intact
        } else if self.base == Base::None && found.is_file() && found.len() == 0 {
            Disk::Missing
        } else {
            Disk::Changed
        }
    }
}

/// What is at a path, without following a symbolic link.
pub(super) fn find(root: &OwnedFd, path: &Path) -> io::Result<Option<Metadata>> {
    let opened = open_parent(root, path);
    match opened.and_then(|(parent, name)| open_entry(&parent, name, OFlags::PATH)) {
        Ok(found) => File::from(found).metadata().map(Some),
        Err(error) if is_displaced(&error) => Ok(None),
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NAMETOOLONG) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether the `found` file has this content. What cannot be read has not.
fn is_at(content: Content, root: &OwnedFd, path: &Path, found: &Metadata) -> bool {
    let compare = || {
        let (parent, name) = open_parent(root, path)?;
        io::Result::Ok(match content {
            Content::File(blob) if found.is_file() && found.len() == blob.size => {
                // A task may have put a pipe there meanwhile.
                let file = File::from(open_entry(&parent, name, OFlags::NONBLOCK)?);
                file.metadata()?.is_file() && digest_of(&mut file.take(blob.size + 1))? == blob
            }
            Content::Link(blob) if found.is_symlink() => {
                digest_of(&mut sys::readlinkat(parent, name, Vec::new())?.as_bytes())? == blob
            }
            Content::Directory | Content::File(_) | Content::Link(_) => false,
        })
    };
    compare().unwrap_or(false)
}

/// A file that is open for writing, or has a journal beside it, counts as changed.
fn spare_files_in_use(root: &OwnedFd, steps: &mut Steps) -> io::Result<()> {
    let at_risk = steps.iter_mut().filter_map(|(key, step)| {
        let found = step.found.clone().filter(Metadata::is_file)?;
        matches!(step.action, Action::Write | Action::Delete).then_some((key, step, found))
    });
    let at_risk = Vec::from_iter(at_risk);
    let inodes = at_risk.iter().map(|(.., found)| found.ino()).collect();
    let open = open_for_writing(File::from(root.try_clone()?).metadata()?.dev(), &inodes);
    for (key, step, found) in at_risk {
        let mut is_in_use = open.contains(&found.ino());
        for suffix in JOURNALS {
            is_in_use |= find(root, &path_of(&format!("{key}{suffix}")))?.is_some();
        }
        if is_in_use {
            step.disk = match step.new {
                New::Listed(new) if is_at(new.content, root, &path_of(key), &found) => Disk::AsNew,
                New::Listed(_) | New::Dropped | New::Lacking => Disk::Changed,
            };
            step.action = if step.is_synced {
                Action::Conflict
            } else {
                decide(step.base, step.disk, step.new)
            };
        }
    }
    Ok(())
}

/// A journal never arrives beside a task's database, which would take the other database's pages.
fn withhold_journals(root: &OwnedFd, steps: &mut Steps) -> io::Result<()> {
    let mut withheld = Vec::new();
    for key in steps.keys() {
        let Some(database) = JOURNALS.iter().find_map(|suffix| key.strip_suffix(suffix)) else {
            continue;
        };
        let is_of_task = steps
            .get(database)
            .is_none_or(|it| it.disk == Disk::Changed);
        if is_of_task
            && !(database.is_empty() || database.ends_with('/'))
            && find(root, &path_of(database))?.is_some_and(|found| found.is_file())
        {
            withheld.push(key.clone());
        }
    }
    for (_, step) in steps.iter_mut().filter(|(key, _)| withheld.contains(key)) {
        if step.action == Action::Write {
            step.action = Action::Conflict;
        } else if step.action == Action::Skip {
            step.action = Action::Keep;
        }
    }
    Ok(())
}

/// A file replaces a directory only if all that is in it goes.
fn spare_filled_directories(volume: &Path, steps: &mut Steps) {
    let is_replaced = |step: &Step| {
        let is_file = matches!(step.new, New::Listed(new) if !new.is_directory());
        is_file && step.disk == Disk::Directory && step.action == Action::Write
    };
    let replaced = steps.iter().filter(|(_, step)| is_replaced(step));
    for directory in Vec::from_iter(replaced.map(|(key, _)| key.clone())) {
        let path = path_of(&directory);
        let stays = entries(&volume.join(&path)).skip(1).any(|(inner, _)| {
            let step = steps.get(&key(&path.join(inner)));
            step.is_none_or(|step| step.action != Action::Delete)
        });
        if stays && let Some(step) = steps.get_mut(&directory) {
            step.action = Action::Conflict;
        }
    }
}
