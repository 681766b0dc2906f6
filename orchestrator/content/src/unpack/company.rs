//! What an update does for the tasks of other versions that still run on its volume.
//!
//! The node mounts their own files and directories over the changed ones. See "Old tasks get pins"
//! in `docs/design/images-and-files.md`.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::compare::{Action, Base, Disk, New, Step, Steps};
use super::record::Record;
use crate::digest_of;
use crate::manifest::{Content, key, parents, path_of};

/// The target of a symbolic link that stands for no file. Opening it fails as for a missing one.
pub const ABSENT: &str = "/nonexistent/file-of-another-version";

/// Who else uses a volume when it is updated.
#[derive(Debug, Clone, Default)]
pub struct Company {
    /// The parts of the volume that running tasks of other versions mount; empty for the whole.
    pub old_roots: BTreeSet<PathBuf>,
    /// Whether the update is for a one-off command, whose version is not deployed.
    pub is_one_off: bool,
}

/// What tasks of other versions must not see of an update.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The shipped files and links that are added, replaced, or dropped for a link to [`ABSENT`].
    pub files: Vec<PathBuf>,
    /// The directories that gain or lose an entry, and that have only shipped ones. Processes work
    /// in a mount's root, so that is among them only if a deployment drops something there.
    pub directories: BTreeSet<PathBuf>,
}

/// How an update leaves room for the mounts of old tasks, which need a path in the volume.
#[derive(Debug, Default)]
pub(super) struct Spared {
    pub changes: Changes,
    /// The keys of the dropped files that become links to [`ABSENT`].
    pub placeholders: Vec<String>,
    /// Whether anything stays that the version has dropped.
    pub is_any: bool,
}

/// The content of a placeholder.
pub(super) fn absent() -> io::Result<Content> {
    digest_of(&mut ABSENT.as_bytes()).map(Content::Link)
}

/// Takes the deletions out of `steps` whose paths old tasks need for their mounts.
///
/// Only a one-off gets placeholders. A deployed program would fail on one at every attempt, if it
/// reads the whole directory or creates a file of that name.
pub(super) fn spare(
    volume: &Path,
    record: &Record,
    steps: &mut Steps,
    company: &Company,
) -> io::Result<Spared> {
    if company.old_roots.is_empty() {
        return Ok(Spared::default());
    }
    let listed = steps.iter().filter(|(_, step)| changes_listing(step));
    let mut directories = BTreeSet::from_iter(listed.map(|(key, _)| parent(key)));
    let dropped = steps.iter().filter(|(_, it)| it.action == Action::Delete);
    let shrinking = BTreeSet::from_iter(dropped.map(|(key, _)| parent(key)));
    directories.retain(|path| {
        let is_root = path.file_name().is_none() || company.old_roots.contains(path);
        let has_no_other_way = !company.is_one_off && shrinking.contains(path);
        (!is_root || has_no_other_way) && is_only_code(volume, path, record)
    });
    let changed = steps.iter().filter(|(_, step)| changes_file(step));
    let mut files = Vec::from_iter(changed.map(|(key, _)| path_of(key)));
    let (mut placeholders, mut kept, absent) = (Vec::new(), Vec::new(), absent()?);
    for (key, step) in steps.iter().filter(|(_, it)| it.action == Action::Delete) {
        let is_directory = step.disk == Disk::Directory;
        let is_hidden = directories.contains(&parent(key))
            && (!is_directory || directories.contains(&path_of(key)));
        let is_needed = company.is_one_off || (is_directory && directories.contains(&path_of(key)));
        if is_hidden
            || !is_needed
            || parents(key).any(|key| steps.get(key).is_some_and(becomes_file))
        {
            continue;
        }
        kept.push(key.clone());
        let is_placeholder = matches!(step.base, Base::Listed(old) if old.content == absent)
            && step.found.as_ref().is_some_and(fs::Metadata::is_symlink);
        if !is_directory && !is_placeholder {
            files.push(path_of(key));
            placeholders.push(key.clone());
        }
    }
    for key in &kept {
        steps.remove(key);
    }
    Ok(Spared {
        changes: Changes { files, directories },
        placeholders,
        is_any: !kept.is_empty(),
    })
}

fn parent(key: &str) -> PathBuf {
    path_of(key)
        .parent()
        .map(Path::to_owned)
        .unwrap_or_default()
}

fn becomes_file(step: &Step) -> bool {
    step.action == Action::Write && matches!(step.new, New::Listed(new) if !new.is_directory())
}

fn changes_listing(step: &Step) -> bool {
    match (step.action, step.new) {
        (Action::Write, New::Listed(new)) => {
            let found = step.found.as_ref();
            new.is_shipped() && found.is_none_or(|found| found.is_dir() != new.is_directory())
        }
        (action, _) => action == Action::Delete,
    }
}

/// A file that is only synced is data, which all tasks share.
fn changes_file(step: &Step) -> bool {
    let New::Listed(new) = step.new else {
        return false;
    };
    let is_same = matches!(step.base, Base::Listed(old)
        if (old.content, old.access) == (new.content, new.access));
    let is_untouched = step.disk == Disk::Intact || step.found.is_none();
    becomes_file(step) && new.is_shipped() && is_untouched && !is_same
}

/// Whether a directory has shipped files, and no sign that tasks write there. Hidden files, such as
/// `.gitkeep` and `.DS_Store`, say nothing unless a task has written them. Python writes its cache
/// beside all code, and does without it.
fn is_only_code(volume: &Path, directory: &Path, record: &Record) -> bool {
    let listing = match fs::read_dir(volume.join(directory)) {
        Ok(listing) => listing,
        Err(error) => return super::swap::is_displaced(&error),
    };
    let mut has_code = false;
    for entry in listing
        .flatten()
        .filter(|it| it.file_name() != "__pycache__")
    {
        let path = directory.join(entry.file_name());
        let is_shipped = matches!(record.base(&key(&path)), Base::Listed(it) if it.is_shipped());
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        let is_intact = |found: fs::Metadata| found.is_dir() || record.has(&path, &found);
        if !(is_shipped || is_hidden) || !entry.metadata().is_ok_and(is_intact) {
            return false;
        }
        has_code |= !is_hidden;
    }
    has_code
}
