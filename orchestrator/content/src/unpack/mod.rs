//! Keeps the files of an archive in a volume, and notices when a task writes to it.
//!
//! A record beside the volume's directory lists the files that came from archives. An update
//! compares each file with that record and with the new version, so no write of a task is lost.
//!
//! Root writes here while containers may replace any directory with a symbolic link. Every path is
//! therefore resolved by `openat2(2)`, which follows none.

mod adopted;
mod company;
pub(crate) mod compare;
mod details;
mod extract;
mod provisional;
mod record;
mod swap;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use orch_units::Digest;
use rustix::fs::{self as sys, Mode, OFlags};
use rustix::io::Errno;

use adopted::Adopted;
pub use company::{Changes, Company, Newcomer};
use compare::{Action, Disk, New, Steps, compare};
use details::{Details, entries};
use extract::{open_entry, open_parent};
use provisional::{Provisional, conflict_name};
use record::{Files, Record, Stamp};
pub use record::{RECORD, Writes};
use swap::Swap;

use crate::at;
use crate::manifest::{Comparison, Manifest, Role, key, parents};

/// Bounds the time that a search for new files takes.
const MAX_SEARCHED: usize = 500_000;

/// What happens to a volume that has another version of the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// It stays as it is.
    Never,
    /// It gets each shipped file that no task has changed.
    UnlessWritten,
    /// It gets each shipped file.
    Always,
}

/// The files that a volume should have.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// The digest of their archive.
    pub archive: Digest,
    /// What happens if the volume has other ones.
    pub update: Update,
    /// A higher number than in the record copies the files over whatever is there, once.
    pub sync: u64,
}

/// The directory of a volume. All methods block, and only one update may run at a time.
#[derive(Debug, Clone)]
pub struct Directory(pub PathBuf);

impl Directory {
    /// Whether it has exactly the files that were put there.
    pub fn is_unchanged(&self) -> bool {
        self.writes() == Writes::None
    }

    /// Compares it with the files that were put there.
    pub fn writes(&self) -> Writes {
        Record::load(&self.0).map_or(Writes::Content, |record| record.writes(&self.0))
    }

    /// Creates a directory with its parents, unless something is at that relative path.
    pub fn create_if_missing(&self, path: &Path) -> io::Result<()> {
        let (root, mut partial) = (fs::File::open(&self.0)?.into(), PathBuf::new());
        for part in path.iter().filter(|part| *part != ".") {
            partial.push(part);
            let (parent, name) = match open_parent(&root, &partial) {
                // The engine follows the link, or reports the file that is in the way.
                Err(error) if swap::is_displaced(&error) => break,
                opened => opened.map_err(at(path))?,
            };
            match sys::mkdirat(&parent, name, Mode::RWXU) {
                Err(Errno::EXIST) => continue,
                created => created?,
            }
            let created = open_entry(&parent, name, OFlags::DIRECTORY)?;
            sys::fchmod(created, Mode::from_bits_truncate(0o755))?;
        }
        Ok(())
    }

    /// Notes the relative paths that the engine is about to create for a container, so that they
    /// do not count as writes.
    pub fn expect_mount_points(&self, paths: &[PathBuf]) -> io::Result<()> {
        let Some(mut record) = Record::load(&self.0) else {
            return Ok(());
        };
        let mut is_changed = record.details.is_none();
        let details = record.details.get_or_insert_with(|| {
            let mut details = Details::of(&self.0);
            details
                .access
                .retain(|path, _| path.is_empty() || record.files.contains_key(path));
            details
        });
        for path in paths.iter().flat_map(|path| path.ancestors()) {
            is_changed |= details.mount_points.insert(key(path));
        }
        match is_changed {
            true => record.save(&self.0),
            false => Ok(()),
        }
    }

    /// Whether it has no files but those that were put there. It may never have got them.
    pub fn has_only_own_files(&self) -> bool {
        self.record().is_ok_and(|record| record.matches(&self.0))
    }

    /// What an update to this version would meet. Changes nothing.
    pub fn compare(&self, manifest: &Manifest) -> io::Result<Comparison> {
        let (record, mut found) = (self.record()?, Comparison::default());
        if record.is_new {
            return Ok(found);
        }
        for (key, step) in compare(&self.0, &record, manifest)? {
            if step.action == Action::Skip && step.disk == Disk::Changed {
                found.unsent_data.insert(key.clone());
            }
            let keys = match step.action {
                Action::Write | Action::Delete if step.disk == Disk::Directory => continue,
                Action::Write | Action::Delete => &mut found.pending,
                Action::Skip => &mut found.unsent,
                Action::Conflict => &mut found.conflicts,
                Action::Doubt => &mut found.doubtful,
                Action::Adopt | Action::Keep | Action::Forget => continue,
            };
            keys.insert(key);
        }
        Ok(found)
    }

    /// The files that tasks have written since a time, in nanoseconds since 1970. Only the first
    /// entries of a large volume are looked at.
    pub fn written_since(&self, time: u64) -> io::Result<BTreeSet<String>> {
        let record = self.record()?;
        let written = entries(&self.0).take(MAX_SEARCHED).filter(|(path, found)| {
            // A task can set the time of the last write, but not this one.
            let changed =
                i128::from(found.ctime()) * 1_000_000_000 + i128::from(found.ctime_nsec());
            let is_mount_point = |it: &Details| it.mount_points.contains(&key(path));
            (found.is_file() || found.is_symlink())
                && changed >= time.into()
                && !record.has(path, found)
                && !record.details.as_ref().is_some_and(is_mount_point)
        });
        // The next update gives the one-off's own files these names.
        let provisional = &record.provisional;
        let keys = written.map(|(path, found)| {
            if provisional.returns && provisional.keys.contains(&key(&path)) {
                key(&conflict_name(&path, &found))
            } else {
                key(&path)
            }
        });
        Ok(keys.take(Comparison::MAX_WRITTEN).collect())
    }

    /// Brings the files up to date, as far as `wanted` allows. `archive` is opened only if needed.
    pub fn update<R: Read>(
        &self,
        wanted: &Wanted,
        archive: impl Fn() -> io::Result<R>,
    ) -> io::Result<()> {
        self.update_beside(wanted, archive, &Company::default(), |_, install| install())
    }

    /// The same while other tasks run. `around` calls the step that makes the changes.
    pub fn update_beside<R: Read>(
        &self,
        wanted: &Wanted,
        archive: impl Fn() -> io::Result<R>,
        company: &Company,
        around: impl FnOnce(&Changes, &dyn Fn() -> io::Result<()>) -> io::Result<()>,
    ) -> io::Result<()> {
        let swap = Swap::open(&self.0)?;
        let mut record = self.recover(&swap)?;
        if record.archive != wanted.archive && wanted.update == Update::UnlessWritten {
            provisional::set_aside(&self.0, &mut record)?;
        }
        if company.newcomer != Newcomer::OneOff && !record.provisional.keys.is_empty() {
            record.provisional = Provisional::default();
            record.save(&self.0)?;
        }
        if !needs(&record, wanted) {
            return Ok(());
        }
        let manifest = Manifest::read(BufReader::new(archive()?))?;
        let is_sync = wanted.sync > record.sync;
        let is_forced = is_sync || wanted.update == Update::Always;
        // Without any manifest, nothing tells code from the files of a database.
        let is_blind = manifest.checkout.is_none() && !record.knows_roles();
        if is_blind && !is_forced && record.is_complete && !record.matches(&self.0) {
            return Ok(());
        }
        adopted::return_to_tasks(&mut record, wanted.archive, &manifest);
        let staged = archive().and_then(|archive| swap.stage(BufReader::new(archive)));
        // After staging, which takes time in which a task may write.
        let compared = staged.and_then(|files| Ok((files, compare(&self.0, &record, &manifest)?)));
        let (mut staged, mut steps) = match compared {
            Ok(compared) => compared,
            Err(error) => return swap.finish(&record).and(Err(error)),
        };
        overrule(&mut steps, record.is_new, is_sync, is_forced);
        let spared = company::spare(&self.0, &record, &mut steps, company);
        let written = steps.iter().filter(|(_, it)| it.action == Action::Write);
        let needed = written.flat_map(|(key, _)| parents(key).chain([key.as_str()]));
        let needed = BTreeSet::from_iter(needed);
        staged.retain(|key, _| needed.contains(key.as_str()));
        let details = swap.keep_access(&record)?;
        swap.retain(&staged)?;
        adopted::note(&mut record, &steps);
        (record.archive, record.staged) = (Digest::LOWEST, staged);
        record.is_complete &= is_sync;
        let obsolete = prepare(&mut record, &steps);
        record.save(&self.0)?;
        around(&spared.changes, &|| {
            swap.remove(&obsolete, &record)?;
            swap.install(&record, is_forced)
        })?;
        swap.finish(&record)?;
        let placed = BTreeSet::from_iter(record.settle(&self.0)?);
        if company.newcomer == Newcomer::OneOff && !record.is_new {
            let shipped = placed.iter().filter(|key| steps.contains_key(*key));
            record.provisional.keys.extend(shipped.cloned());
            record.provisional.returns = !company.old_roots.is_empty();
        }
        conclude(&mut record, (&steps, &manifest), &placed, &details);
        (record.archive, record.sync) = (wanted.archive, record.sync.max(wanted.sync));
        (record.is_complete, record.is_new) = (true, false);
        record.has_spared = spared.is_any;
        record.file_syncs.extend(manifest.sync.map(|sync| sync.id));
        record.save(&self.0)
    }

    /// The archive that it has got last.
    pub fn archive(&self) -> io::Result<Digest> {
        Ok(self.record()?.archive)
    }

    /// Whether [`Self::update`] would read the archive.
    pub fn is_outdated(&self, wanted: &Wanted) -> io::Result<bool> {
        Ok(needs(&self.record()?, wanted))
    }

    /// Cleans up after an interrupted update, and returns the record.
    fn recover(&self, swap: &Swap) -> io::Result<Record> {
        let mut record = self.record()?;
        swap.finish(&record)?;
        if !record.staged.is_empty() {
            record.settle(&self.0)?;
            record.save(&self.0)?;
        }
        Ok(record)
    }

    /// A volume without a record needs its files if it is empty.
    fn record(&self) -> io::Result<Record> {
        if let Some(record) = Record::load(&self.0) {
            return Ok(record);
        }
        let is_new = fs::read_dir(&self.0).map_err(at(&self.0))?.next().is_none();
        Ok(Record {
            archive: Digest::LOWEST,
            sync: 0,
            is_complete: !is_new,
            is_new,
            files: Files::new(),
            entries: BTreeMap::new(),
            staged: Files::new(),
            details: None,
            has_spared: false,
            provisional: Provisional::default(),
            adopted: Adopted::default(),
            file_syncs: BTreeSet::new(),
        })
    }
}

fn needs(record: &Record, wanted: &Wanted) -> bool {
    !record.is_complete
        || wanted.sync > record.sync
        || ((record.archive != wanted.archive || record.has_spared)
            && wanted.update != Update::Never)
}

/// A new volume gets all files, and so does a sync, which deletes none. A forced update writes all
/// shipped files.
fn overrule(steps: &mut Steps, is_new: bool, is_sync: bool, is_forced: bool) {
    for step in steps.values_mut() {
        step.action = match step.new {
            New::Listed(_) if is_sync => Action::Write,
            New::Listed(_) if is_new && step.disk != Disk::Changed => Action::Write,
            New::Listed(new) if is_forced && new.is_shipped() => Action::Write,
            New::Dropped | New::Lacking if is_sync => Action::Forget,
            New::Listed(_) | New::Dropped | New::Lacking => step.action,
        };
    }
}

/// Records the files that have the right content under another stamp. Returns the keys to remove.
fn prepare(record: &mut Record, steps: &Steps) -> Vec<String> {
    let mut obsolete = Vec::new();
    for (key, step) in steps {
        let Some(found) = &step.found else {
            // A file that a task has deleted returns only by a sync.
            if step.is_synced {
                record.files.remove(key);
            }
            continue;
        };
        if step.disk == Disk::Intact || step.action == Action::Adopt {
            record.files.insert(key.clone(), Stamp::of(found));
        }
        if let (New::Listed(new), Action::Adopt) = (step.new, step.action) {
            record.entries.insert(key.clone(), new);
        }
        let has_other_type =
            matches!(step.new, New::Listed(new) if new.is_directory() != found.is_dir());
        if step.action == Action::Delete || (step.action == Action::Write && has_other_type) {
            obsolete.push(key.clone());
        }
    }
    obsolete
}

/// Records what each file is compared with next time. One that was not `placed` keeps its entry,
/// so a conflict shows until it is settled.
fn conclude(
    record: &mut Record,
    (steps, manifest): (&Steps, &Manifest),
    placed: &BTreeSet<String>,
    shipped: &Details,
) {
    let details = record.details.get_or_insert_default();
    let mut take_access = |key: &str, access: Option<_>| match access {
        Some(access) => details.access.insert(key.to_owned(), access),
        None => details.access.remove(key),
    };
    take_access("", shipped.access.get("").copied());
    for (key, step) in steps {
        let is_taken = placed.contains(key) || matches!(step.action, Action::Adopt | Action::Doubt);
        match step.new {
            New::Listed(new) if is_taken => {
                record.entries.insert(key.clone(), new);
                take_access(key, shipped.access.get(key).copied());
            }
            New::Listed(new) if new.role == Role::Unknown => {}
            New::Listed(new) => {
                if let Some(old) = record.entries.get_mut(key) {
                    old.role = new.role;
                }
            }
            New::Lacking if manifest.entries.is_empty() => {}
            // Its own checkout has deleted it, so a new volume would rightly lack it.
            New::Lacking if matches!(step.base.role(), Role::Seed(id) if manifest.is_from(id)) => {}
            New::Dropped | New::Lacking => {
                record.files.remove(key);
                record.entries.remove(key);
                take_access(key, None);
            }
        }
    }
}
