//! What an update does for the tasks of other versions that still run on its volume.
//!
//! The node mounts their own files and directories over the changed ones. See "Old tasks get pins"
//! in `docs/design/images-and-files.md`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::compare::{Action, Base, Disk, New, Step, Steps};
use super::record::Record;
use crate::manifest::{Manifest, key, parents, path_of};

/// Who else uses a volume when it is updated.
#[derive(Debug, Clone, Default)]
pub struct Company {
    /// The parts of the volume that running tasks of other versions mount; empty for the whole.
    pub old_roots: BTreeSet<PathBuf>,
    /// The versions of those tasks.
    pub old_versions: Vec<Manifest>,
    /// For whom the volume is updated.
    pub newcomer: Newcomer,
}

/// The task that gets its version. It decides who has a dropped file that no pin can hide.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Newcomer {
    /// A deployed task must not load a module or a setting that its commit has deleted.
    #[default]
    Deployed,
    /// Nor must a job run a deleted migration. But the old tasks serve while it runs, and after it
    /// has failed, so they keep the modules at the top of their tree.
    Job,
    /// A task that starts again in its container takes nothing from the others.
    Restarted,
    /// Nor does a one-off command, whose version is not deployed.
    OneOff,
}

/// What tasks of other versions must not see of an update.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The shipped files and links that are replaced.
    pub files: Vec<PathBuf>,
    /// The directories that lose an entry and have only shipped ones, and new ones that may take a
    /// lost entry's place. A mount's root is never among them, because tasks create files there.
    pub directories: BTreeSet<PathBuf>,
}

/// How an update leaves room for the mounts of old tasks, which need a path in the volume.
#[derive(Debug, Default)]
pub(super) struct Spared {
    pub changes: Changes,
    /// Whether anything stays that the version has dropped.
    pub is_any: bool,
}

/// Takes the deletions out of `steps` that old tasks need, for themselves or for their mounts.
pub(super) fn spare(
    volume: &Path,
    record: &Record,
    steps: &mut Steps,
    company: &Company,
) -> Spared {
    if company.old_roots.is_empty() {
        return Spared::default();
    }
    let listed = steps.iter().filter(|(_, step)| changes_listing(step));
    let mut directories = BTreeSet::from_iter(listed.map(|(key, _)| parent(key)));
    let dropped = steps.iter().filter(|(_, it)| it.action == Action::Delete);
    let shrinking = BTreeSet::from_iter(dropped.map(|(key, _)| parent(key)));
    directories.retain(|path| {
        let existing = path.ancestors().find(|it| volume.join(it).is_dir());
        path.file_name().is_some()
            && existing.is_some_and(|it| shrinking.contains(it))
            && !company.old_roots.contains(path)
            && is_only_code(volume, path, record)
    });
    let changed = steps.iter().filter(|(_, step)| changes_file(step));
    let files = changed.map(|(key, _)| path_of(key)).collect();
    let is_top_of_tree = |path: &PathBuf| {
        let mut directories = steps.iter().filter(|(_, it)| it.disk == Disk::Directory);
        company.old_roots.contains(path) && directories.any(|(key, _)| parent(key) == *path)
    };
    let mut kept = Vec::new();
    for (key, step) in steps.iter().filter(|(_, it)| it.action == Action::Delete) {
        let (is_pinned, parent) = (directories.contains(&path_of(key)), parent(key));
        let is_hidden =
            directories.contains(&parent) && (is_pinned || step.disk != Disk::Directory);
        let is_replaced = parents(key).any(|key| steps.get(key).is_some_and(becomes_file));
        let mut versions = company.old_versions.iter();
        if is_hidden || is_replaced || !versions.any(|it| it.entries.contains_key(key)) {
            continue;
        }
        let stays = match company.newcomer {
            Newcomer::Deployed => is_pinned,
            Newcomer::Job => is_pinned || is_top_of_tree(&parent),
            Newcomer::Restarted | Newcomer::OneOff => true,
        };
        if stays {
            kept.push(key.clone());
        }
    }
    for key in &kept {
        steps.remove(key);
    }
    Spared {
        changes: Changes { files, directories },
        is_any: !kept.is_empty(),
    }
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
    becomes_file(step) && new.is_shipped() && step.disk == Disk::Intact && !is_same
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
