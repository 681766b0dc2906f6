//! Creates and opens the two files of a log.

use std::fs::{File, OpenOptions};
use std::path::Path;
use std::sync::{Arc, Mutex, RwLock};

use orchd_trust::durable;
use orchd_trust::seal::Seal;
use redb::backends::FileBackend;
use redb::{Database, StorageBackend};

use super::backlog::Backlog;
use super::journal::Journal;
use super::{JOURNALED_MEMBER, Log, MEMBER};
use crate::raft::LogFileError;
use crate::raft::record::SnapshotRecord;

const DATABASE: &str = "log.redb";

/// Bytes of the file that are cached. Few, as only managers that start or are behind need the file.
const CACHE: usize = 4 << 20;

impl Log {
    /// Makes the log of the member `id` in the empty folder `dir`, which begins with `snapshot`.
    pub fn create(
        dir: &Path,
        seal: &Seal,
        id: u64,
        snapshot: SnapshotRecord,
    ) -> Result<Self, LogFileError> {
        durable::create_dir(dir).map_err(|e| LogFileError::io(dir, e))?;
        let database = database(dir, File::options().create(true).truncate(false))?;
        let log = Self::on(database, Journal::open(dir)?, seal)?;
        log.start_over(id, &snapshot)?;
        durable::sync_dir(dir).map_err(|e| LogFileError::io(dir, e))?;
        Ok(log)
    }

    /// Opens the log in `dir`, also on a full disk.
    pub fn open(dir: &Path, seal: &Seal) -> Result<Self, LogFileError> {
        let database = database(dir, &mut File::options())?;
        if database.len()? == 0 {
            return Err(LogFileError::Missing("its file is empty"));
        }
        Self::on(database, Journal::open(dir)?, seal)
    }

    pub(super) fn on(
        database: impl StorageBackend,
        journal: Journal,
        seal: &Seal,
    ) -> Result<Self, LogFileError> {
        let backlog = Backlog::before(database);
        let database = Database::builder()
            .set_cache_size(CACHE)
            .create_with_backend(backlog.clone())?;
        let log = Self {
            database: Arc::new(RwLock::new(database)),
            backlog,
            journal: Arc::new(Mutex::new(journal)),
            seal: seal.clone(),
            ends: Arc::default(),
        };
        log.rename_record(JOURNALED_MEMBER, MEMBER)?;
        log.replay_journal()?;
        Ok(log)
    }

    /// Fails if the disk has no room for what was written so far.
    pub(super) fn flush(&self) -> Result<(), LogFileError> {
        match self.backlog.flush()? {
            true => Ok(()),
            false => Err(LogFileError::Full),
        }
    }
}

fn database(dir: &Path, options: &mut OpenOptions) -> Result<FileBackend, LogFileError> {
    let path = dir.join(DATABASE);
    let file = options.read(true).write(true).open(&path);
    // An earlier process may have ended between a write and its sync.
    let synced = file.and_then(|file| file.sync_data().map(|()| file));
    let file = synced.map_err(|error| LogFileError::io(&path, error))?;
    Ok(FileBackend::new(file))
}
