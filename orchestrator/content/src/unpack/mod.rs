//! Keeps the files of an archive in a volume, and notices when a task writes to it.
//!
//! A record beside the volume's directory lists the files that came from the archive. An update
//! touches only those, so files that tasks have created are never deleted.
//!
//! Root writes here while containers may replace any directory with a symbolic link. Every path is
//! therefore resolved by `openat2(2)`, which follows none.

mod details;
mod extract;
mod record;
mod swap;

use std::fs;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use orch_units::Digest;
use rustix::fs::{self as sys, Mode, OFlags};
use rustix::io::Errno;

use details::{Details, key};
use extract::{open_entry, open_parent};
use record::{Files, Record};
pub use record::{RECORD, Writes};
use swap::Swap;

use crate::at;

/// What happens to a volume that has another version of the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// It stays as it is.
    Never,
    /// It is updated, unless a task has written to it.
    UnlessWritten,
    /// It is updated.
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

    /// Brings the files up to date, as far as `wanted` allows. `archive` is opened only if needed.
    pub fn update<R: Read>(
        &self,
        wanted: &Wanted,
        archive: impl FnOnce() -> io::Result<R>,
    ) -> io::Result<()> {
        let swap = Swap::open(&self.0)?;
        let mut record = self.recover(&swap)?;
        if !self.needs(&record, wanted) {
            return Ok(());
        }
        let staged = archive().and_then(|archive| swap.stage(BufReader::new(archive)));
        // Staging takes time, in which a task may write.
        if staged.is_err() || !self.needs(&record, wanted) {
            return swap.finish(&record).and(staged.map(drop));
        }
        let is_sync = wanted.sync > record.sync;
        (record.archive, record.staged) = (Digest::LOWEST, staged?);
        let details = swap.keep_access(&record)?;
        record.is_complete &= is_sync;
        record.save(&self.0)?;
        // A sync lists what it overwrites, and deletes nothing.
        if !is_sync {
            swap.remove_obsolete(&record)?;
        }
        swap.install(&record, is_sync || wanted.update == Update::Always)?;
        swap.finish(&record)?;
        let updated = Record {
            archive: wanted.archive,
            sync: record.sync.max(wanted.sync),
            is_complete: true,
            files: record.staged,
            staged: Files::new(),
            details: Some(details),
        };
        updated.save(&self.0)
    }

    /// Whether [`Self::update`] would read the archive.
    pub fn is_outdated(&self, wanted: &Wanted) -> io::Result<bool> {
        Ok(self.needs(&self.record()?, wanted))
    }

    /// Cleans up after an interrupted update, and returns the record.
    fn recover(&self, swap: &Swap) -> io::Result<Record> {
        let mut record = self.record()?;
        swap.finish(&record)?;
        if !record.staged.is_empty() {
            record.settle(&self.0);
            record.save(&self.0)?;
        }
        Ok(record)
    }

    /// A volume without a record needs its files if it is empty.
    fn record(&self) -> io::Result<Record> {
        if let Some(record) = Record::load(&self.0) {
            return Ok(record);
        }
        Ok(Record {
            archive: Digest::LOWEST,
            sync: 0,
            is_complete: fs::read_dir(&self.0).map_err(at(&self.0))?.next().is_some(),
            files: Files::new(),
            staged: Files::new(),
            details: None,
        })
    }

    fn needs(&self, record: &Record, wanted: &Wanted) -> bool {
        let may_update = || match wanted.update {
            Update::Never => false,
            Update::UnlessWritten => record.matches(&self.0),
            Update::Always => true,
        };
        !record.is_complete
            || wanted.sync > record.sync
            || (record.archive != wanted.archive && may_update())
    }
}
