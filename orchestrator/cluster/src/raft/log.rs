//! The durable log: one redb file with entries, hard state and snapshots, and a [`journal`] of the
//! newest entries.
//!
//! Every write is one transaction. A batch is on disk when its call succeeds; a compaction may wait
//! in the [`backlog`] for room. Values that hold cluster content are sealed; what raft itself needs
//! (terms, indices) is plain.

mod backlog;
mod batches;
mod files;
#[cfg(test)]
mod full_disk;
mod journal;
#[cfg(test)]
mod torn;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};

use orch_core::cluster::consensus::{Entry, LogError, LogStore, Restored, Snapshot};
use orchd_trust::seal::Seal;
use redb::{
    Database, Durability, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition,
    TableError, WriteTransaction,
};
use serde::de::DeserializeOwned;

use self::backlog::Backlog;
use self::journal::Journal;
use super::LogFileError;
use super::record::{EntryRecord, HardStateRecord, Position, SnapshotRecord, decode, encode};

/// Index → sealed [`EntryRecord`].
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
/// Index → sealed [`SnapshotRecord`].
const SNAPSHOTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("snapshots");
/// Name → record.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// [`HardStateRecord`].
const HARD_STATE: &str = "hard-state";
/// [`Position`] of the last entry that was compacted away.
const COMPACTED: &str = "compacted";
/// Raft id of the member that the log belongs to.
const MEMBER: &str = "member";
/// What version 0.6.0 has called [`MEMBER`] while it was running. [`Log::open`] renames it.
const JOURNALED_MEMBER: &str = "journaled-member";

/// Entries that a compaction drops in one transaction. Other writes wait for it.
const DROPPED_TOGETHER: usize = 256;

/// The durable log of one member. Clones share the file.
#[derive(Clone)]
pub struct Log {
    /// Locked to begin a transaction, and exclusively while the file is made smaller.
    database: Arc<RwLock<Database>>,
    backlog: Backlog,
    journal: Arc<Mutex<Journal>>,
    seal: Seal,
    ends: Arc<Mutex<Option<Ends>>>,
}

/// What a compaction keeps besides the newest snapshot.
#[derive(Debug, Clone, Copy)]
pub struct Kept {
    /// Older snapshots.
    pub snapshots: u64,
    /// Entries before the snapshot, which slow followers may still need ...
    pub entries: u64,
    /// ... and their bytes. A follower that lacks more gets the snapshot.
    pub entry_bytes: u64,
}

/// First and last position of the log. Cached, because raft reads them several times per message,
/// and relies on the same answer. So what a compaction drops shows only after
/// [`Log::notice_compaction`].
#[derive(Debug, Clone, Copy)]
struct Ends {
    compacted: Position,
    last: Position,
}

impl Log {
    /// Replaces the content in one step: the log then belongs to the member `id` and begins with
    /// `snapshot`.
    pub fn start_over(&self, id: u64, snapshot: &SnapshotRecord) -> Result<(), LogFileError> {
        let hard_state = HardStateRecord {
            term: snapshot.position.term,
            vote: 0,
            commit: snapshot.position.index,
        };
        self.write(|tx| {
            tx.delete_table(ENTRIES)?;
            tx.delete_table(SNAPSHOTS)?;
            tx.open_table(ENTRIES)?;
            let mut meta = tx.open_table(META)?;
            meta.insert(HARD_STATE, encode(&hard_state)?.as_slice())?;
            meta.insert(COMPACTED, encode(&snapshot.position)?.as_slice())?;
            meta.insert(MEMBER, encode(&id)?.as_slice())?;
            self.put_snapshot(tx, snapshot)
        })?;
        *self.known_ends() = None;
        self.flush()
    }

    /// Raft id of the member that the log belongs to.
    pub fn member(&self) -> Result<u64, LogFileError> {
        self.read(|tx| meta(tx, MEMBER))
    }

    /// Adds `snapshot`, and drops what is before it and not `kept`. Other writes can come in
    /// between, and the log is whole after each of the transactions.
    pub fn compact(&self, snapshot: &Snapshot, kept: Kept) -> Result<(), LogFileError> {
        let index = snapshot.get_metadata().index;
        let sealed = self.seal_snapshot(&SnapshotRecord::from(snapshot))?;
        self.write(|tx| {
            tx.open_table(SNAPSHOTS)?.insert(index, sealed.as_slice())?;
            drop_snapshots(tx, kept.snapshots)?;
            raise_commit(tx, index)
        })?;
        self.drop_superfluous(index, kept)
    }

    /// Drops the entries that the newest snapshot has made superfluous, which needs no room.
    pub fn drop_before_snapshot(&self) -> Result<(), LogFileError> {
        let newest = self.read(|tx| {
            let snapshots = tx.open_table(SNAPSHOTS)?;
            Ok(snapshots.last()?.map(|(index, _)| index.value()))
        })?;
        let kept = Kept {
            snapshots: 0,
            entries: 0,
            entry_bytes: 0,
        };
        newest.map_or(Ok(()), |index| self.drop_superfluous(index, kept))
    }

    /// The number of snapshots.
    #[cfg(test)]
    pub fn snapshots(&self) -> Result<u64, LogFileError> {
        use redb::ReadableTableMetadata as _;
        self.read(|tx| Ok(tx.open_table(SNAPSHOTS)?.len()?))
    }

    /// Lets raft see what a compaction has dropped. To be called between two steps of raft.
    pub fn notice_compaction(&self) {
        *self.known_ends() = None;
    }

    /// Drops the entries up to a snapshot at `index`, except what is `kept`.
    fn drop_superfluous(&self, index: u64, kept: Kept) -> Result<(), LogFileError> {
        let first = self.read_ends()?.compacted.index + 1;
        let last = self.last_dropped(index, kept)?;
        for start in (first..=last).step_by(DROPPED_TOGETHER) {
            let end = last.min(start + DROPPED_TOGETHER as u64 - 1);
            self.write(|tx| self.drop_entries(tx, end))?;
        }
        Ok(())
    }

    /// Index of the last entry that a snapshot at `index` makes superfluous.
    fn last_dropped(&self, index: u64, kept: Kept) -> Result<u64, LogFileError> {
        self.read(|tx| {
            let (mut last_dropped, mut bytes) = (index, 0);
            let most = usize::try_from(kept.entries).unwrap_or(usize::MAX);
            let entries = tx.open_table(ENTRIES)?;
            for row in entries.range(..=index)?.rev().take(most) {
                let (index, sealed) = row?;
                bytes += sealed.value().len() as u64;
                if bytes > kept.entry_bytes {
                    break;
                }
                last_dropped = index.value().saturating_sub(1);
            }
            Ok(last_dropped)
        })
    }

    /// Drops the entries up to `last`.
    fn drop_entries(&self, tx: &WriteTransaction, last: u64) -> Result<(), LogFileError> {
        let mut entries = tx.open_table(ENTRIES)?;
        let term = match entries.get(last)? {
            Some(sealed) => self.open_entry(last, sealed.value())?.term(),
            // A snapshot of the leader has replaced all entries meanwhile.
            None => return Ok(()),
        };
        entries.retain_in(..=last, |_, _| false)?;
        let compacted = encode(&Position { index: last, term })?;
        tx.open_table(META)?
            .insert(COMPACTED, compacted.as_slice())?;
        Ok(())
    }

    /// Returns unused space of the file to the disk. That needs no space itself: content moves from
    /// the end of the file to unused places before it.
    pub fn shrink(&self) -> Result<(), LogFileError> {
        // Raft asks for them with each heartbeat, and would wait.
        self.ends()?;
        let mut database = self
            .database
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        database.compact(redb::CompactionMode::Balanced)?;
        Ok(())
    }

    pub fn newest_snapshot(&self) -> Result<Snapshot, LogFileError> {
        self.read(|tx| {
            let snapshots = tx.open_table(SNAPSHOTS)?;
            let (index, sealed) = snapshots
                .last()?
                .ok_or(LogFileError::Missing("it holds no snapshot"))?;
            let plain = self.unseal(&snapshot_context(index.value()), sealed.value())?;
            Ok(decode::<SnapshotRecord>(&plain)?.into())
        })
    }

    /// One transaction, which is durable unless it waits for room: see [`Self::flush`].
    pub fn write(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<(), LogFileError>,
    ) -> Result<(), LogFileError> {
        self.transact(Durability::Immediate, change)
    }

    fn transact(
        &self,
        durability: Durability,
        change: impl FnOnce(&WriteTransaction) -> Result<(), LogFileError>,
    ) -> Result<(), LogFileError> {
        let database = self.database();
        let mut tx = database.begin_write()?;
        tx.set_durability(durability)?;
        change(&tx)?;
        Ok(tx.commit()?)
    }

    /// One transaction. It must not begin another one: that would wait for [`Self::shrink`], which
    /// waits for the first.
    fn read<T>(
        &self,
        look: impl FnOnce(&ReadTransaction) -> Result<T, LogFileError>,
    ) -> Result<T, LogFileError> {
        let database = self.database();
        let tx = database.begin_read()?;
        look(&tx)
    }

    fn database(&self) -> RwLockReadGuard<'_, Database> {
        self.database.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn known_ends(&self) -> MutexGuard<'_, Option<Ends>> {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ends(&self) -> Result<Ends, LogFileError> {
        let mut known = self.known_ends();
        if let Some(ends) = *known {
            return Ok(ends);
        }
        Ok(*known.insert(self.read_ends()?))
    }

    fn read_ends(&self) -> Result<Ends, LogFileError> {
        self.read(|tx| {
            let compacted: Position = meta(tx, COMPACTED)?;
            let last = match tx.open_table(ENTRIES)?.last()? {
                Some((index, sealed)) => Position {
                    index: index.value(),
                    term: self.open_entry(index.value(), sealed.value())?.term(),
                },
                None => compacted,
            };
            Ok(Ends { compacted, last })
        })
    }

    fn put_snapshot(
        &self,
        tx: &WriteTransaction,
        record: &SnapshotRecord,
    ) -> Result<(), LogFileError> {
        let sealed = self.seal_snapshot(record)?;
        tx.open_table(SNAPSHOTS)?
            .insert(record.position.index, sealed.as_slice())?;
        Ok(())
    }

    fn seal_snapshot(&self, record: &SnapshotRecord) -> Result<Vec<u8>, LogFileError> {
        self.seal(&snapshot_context(record.position.index), &encode(record)?)
    }

    fn open_entry(&self, index: u64, sealed: &[u8]) -> Result<EntryRecord, LogFileError> {
        decode(&self.unseal(&entry_context(index), sealed)?)
    }

    fn seal(&self, context: &[u8], plain: &[u8]) -> Result<Vec<u8>, LogFileError> {
        self.seal.seal(context, plain).map_err(LogFileError::Seal)
    }

    fn unseal(&self, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, LogFileError> {
        self.seal.open(context, sealed).map_err(LogFileError::Seal)
    }

    fn read_entries(
        &self,
        low: u64,
        high: u64,
        max_bytes: Option<u64>,
    ) -> Result<Option<Vec<Entry>>, LogFileError> {
        self.read(|tx| {
            let table = tx.open_table(ENTRIES)?;
            let mut entries = Vec::new();
            let mut bytes = 0;
            for (expected, row) in (low..high).zip(table.range(low..high)?) {
                let (index, sealed) = row?;
                if index.value() != expected {
                    return Ok(None);
                }
                bytes += sealed.value().len() as u64;
                if !entries.is_empty() && max_bytes.is_some_and(|max| bytes > max) {
                    return Ok(Some(entries));
                }
                let entry = self.open_entry(expected, sealed.value())?;
                entries.push(entry.into_entry(expected));
            }
            Ok(Some(entries).filter(|e| !e.is_empty()))
        })
    }

    fn read_term(&self, index: u64) -> Result<Result<u64, LogError>, LogFileError> {
        let Ends { compacted, last } = self.ends()?;
        if let Some(end) = [last, compacted].into_iter().find(|end| end.index == index) {
            return Ok(Ok(end.term));
        }
        let stored = self.read(|tx| {
            if let Some(sealed) = tx.open_table(ENTRIES)?.get(index)? {
                return Ok(Some(self.open_entry(index, sealed.value())?.term()));
            }
            // A compaction may just have dropped it.
            let compacted: Position = meta(tx, COMPACTED)?;
            Ok((compacted.index == index).then_some(compacted.term))
        })?;
        Ok(stored.ok_or(match index < last.index {
            true => LogError::Compacted,
            false => LogError::Unavailable,
        }))
    }
}

/// Drops all snapshots except the newest and the last `older` ones before it.
fn drop_snapshots(tx: &WriteTransaction, older: u64) -> Result<(), LogFileError> {
    let mut snapshots = tx.open_table(SNAPSHOTS)?;
    let kept = usize::try_from(older).unwrap_or(usize::MAX);
    let indices = snapshots
        .iter()?
        .rev()
        .map(|row| row.map(|(index, _)| index.value()))
        .collect::<Result<Vec<u64>, _>>()?;
    for index in indices.into_iter().skip(kept.saturating_add(1)) {
        snapshots.remove(index)?;
    }
    Ok(())
}

/// What a snapshot holds is committed, also for a member that starts from it.
fn raise_commit(tx: &WriteTransaction, index: u64) -> Result<(), LogFileError> {
    let mut meta = tx.open_table(META)?;
    let stored = meta
        .get(HARD_STATE)?
        .map(|record| decode::<HardStateRecord>(record.value()));
    if let Some(mut hard_state) = stored.transpose()?
        && hard_state.commit < index
    {
        hard_state.commit = index;
        meta.insert(HARD_STATE, encode(&hard_state)?.as_slice())?;
    }
    Ok(())
}

fn meta<T: DeserializeOwned>(tx: &ReadTransaction, name: &'static str) -> Result<T, LogFileError> {
    let table = tx.open_table(META)?;
    let value = table
        .get(name)?
        .ok_or(LogFileError::Missing("a record is missing"))?;
    decode(value.value())
}

fn has_meta(tx: &ReadTransaction, name: &str) -> Result<bool, LogFileError> {
    match tx.open_table(META) {
        Err(TableError::TableDoesNotExist(_)) => Ok(false),
        table => Ok(table?.get(name)?.is_some()),
    }
}

fn entry_context(index: u64) -> Vec<u8> {
    [b"entry".as_slice(), &index.to_be_bytes()].concat()
}

fn snapshot_context(index: u64) -> Vec<u8> {
    [b"snapshot".as_slice(), &index.to_be_bytes()].concat()
}

fn broken(error: LogFileError) -> LogError {
    LogError::Broken(error.to_string())
}

impl LogStore for Log {
    fn restored(&self) -> Result<Restored, LogError> {
        let hard_state = self.read(|tx| meta::<HardStateRecord>(tx, HARD_STATE));
        let snapshot = self.newest_snapshot().map_err(broken)?;
        Ok(Restored {
            hard_state: hard_state.map_err(broken)?.into(),
            members: snapshot.get_metadata().get_conf_state().clone(),
        })
    }

    fn entries(&self, low: u64, high: u64, max_bytes: Option<u64>) -> Result<Vec<Entry>, LogError> {
        let entries = self.read_entries(low, high, max_bytes).map_err(broken)?;
        // Not the cached ends: a compaction may just have dropped the entries.
        let why = || match self.read_ends() {
            Ok(ends) if low <= ends.compacted.index => LogError::Compacted,
            Ok(_) => LogError::Unavailable,
            Err(error) => broken(error),
        };
        entries.ok_or_else(why)
    }

    fn term(&self, index: u64) -> Result<u64, LogError> {
        self.read_term(index).map_err(broken)?
    }

    fn first_index(&self) -> Result<u64, LogError> {
        let ends = self.ends().map_err(broken)?;
        Ok(ends.compacted.index + 1)
    }

    fn last_index(&self) -> Result<u64, LogError> {
        Ok(self.ends().map_err(broken)?.last.index)
    }

    fn snapshot(&self) -> Result<Snapshot, LogError> {
        self.newest_snapshot().map_err(broken)
    }
}
