//! The file that makes new entries durable before the database has synced them.
//!
//! Each record begins at a block of its own, so a torn write cannot damage an earlier record. The
//! file is reused from its start and never cleared: readers must recognize stale and torn records.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use redb::StorageBackend;
use redb::backends::FileBackend;

use super::backlog::had_room;
use crate::raft::LogFileError;

const FILE: &str = "journal";
/// The unit in which file systems write.
pub(super) const BLOCK: usize = 4096;
/// Limits the work of a start after a crash, and of the database's next sync.
const SIZE: usize = 256 * BLOCK;

pub(super) struct Journal {
    file: Box<dyn StorageBackend>,
    /// Offset of the next record.
    end: usize,
}

impl Journal {
    /// Opens the journal in `dir`, or creates it.
    pub fn open(dir: &Path) -> Result<Self, LogFileError> {
        let failed = |error| LogFileError::io(&dir.join(FILE), error);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = options.mode(0o600).open(dir.join(FILE)).map_err(failed)?;
        // An earlier process may have ended between a write and its sync.
        file.sync_data().map_err(failed)?;
        orchd_trust::durable::sync_dir(dir).map_err(failed)?;
        Self::on(FileBackend::new(file)).map_err(failed)
    }

    pub fn on(file: impl StorageBackend) -> io::Result<Self> {
        if file.len()? < SIZE as u64 {
            file.set_len(SIZE as u64)?;
        }
        Ok(Self {
            file: Box::new(file),
            end: 0,
        })
    }

    /// Makes a record durable. Returns `false` if there is no room for it.
    pub fn append(&mut self, record: &[u8]) -> io::Result<bool> {
        let size = (size_of::<u32>() + record.len()).next_multiple_of(BLOCK);
        if self.end + size > SIZE {
            return Ok(false);
        }
        let length = u32::try_from(record.len()).map_err(io::Error::other)?;
        let mut blocks = [&length.to_be_bytes(), record].concat();
        // The kernel would have to read a block that is written only in part.
        blocks.resize(size, 0);
        if !had_room(self.file.write(self.end as u64, &blocks))? {
            return Ok(false);
        }
        self.file.sync_data()?;
        self.end += size;
        Ok(true)
    }

    /// Lets new records overwrite the old ones, which the database has made durable.
    pub fn rewind(&mut self) {
        self.end = 0;
    }

    pub fn read(&self) -> io::Result<Vec<u8>> {
        let mut content = vec![0; SIZE];
        self.file.read(0, &mut content)?;
        Ok(content)
    }
}

/// Everything in a journal's content that may be a record, in the order of the file.
pub(super) fn candidates(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    let at = |offset: usize| {
        let (length, rest) = content[offset..].split_first_chunk()?;
        rest.get(..u32::from_be_bytes(*length) as usize)
    };
    let found = (0..content.len()).step_by(BLOCK).filter_map(at);
    found.filter(|record| !record.is_empty())
}
