//! How far a member has applied its log, for its next start.
//!
//! Raft works without this: a leader sends the commit index again, and the log stores it with its
//! next entry. But a member that starts with only its log may miss the last entries that it had
//! applied. If these held the new addresses of the other managers, it finds no leader. So this is
//! written whenever entries were applied, but not synced: it survives the process, and usually not
//! a power failure.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use orch_core::cluster::consensus::EntryId;

const FILE: &str = "applied";
/// Bytes of an index and of a term.
const NUMBER: usize = size_of::<u64>();

/// The last applied entry, in its own file beside the log.
#[derive(Debug, Clone)]
pub(super) struct Progress(Arc<File>);

impl Progress {
    /// Opens the file in the log's folder.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        Ok(Self(Arc::new(options.mode(0o600).open(dir.join(FILE))?)))
    }

    /// The entry that was saved last, if any.
    pub(super) fn last(&self) -> Option<EntryId> {
        let mut bytes = [0; 2 * NUMBER];
        self.0.read_exact_at(&mut bytes, 0).ok()?;
        let (index, term) = bytes.split_first_chunk::<NUMBER>()?;
        Some(EntryId {
            index: u64::from_be_bytes(*index),
            term: u64::from_be_bytes(term.try_into().ok()?),
        })
    }

    /// Saves the last applied entry.
    pub(super) fn note(&self, applied: EntryId) -> io::Result<()> {
        let EntryId { index, term } = applied;
        let bytes = [index.to_be_bytes(), term.to_be_bytes()].concat();
        self.0.write_all_at(&bytes, 0)
    }
}
