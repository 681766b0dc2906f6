//! Makes raft's batches durable: with a sync of the database, or with one of the journal.
//!
//! The journal takes only entries that extend the log within a term. Votes, snapshots and replaced
//! entries go to the database, whose sync also covers all earlier batches.

use std::sync::{MutexGuard, PoisonError};

use orch_core::cluster::consensus::Batch;
use redb::{Durability, WriteTransaction};
use serde::{Deserialize, Serialize};

use super::journal::{self, Journal};
use super::{COMPACTED, ENTRIES, HARD_STATE, Log, META, SNAPSHOTS, entry_context, has_meta, meta};
use crate::raft::LogFileError;
use crate::raft::record::{EntryRecord, HardStateRecord, Position, SnapshotRecord, decode, encode};

/// A record of the journal.
#[derive(Serialize, Deserialize)]
struct Appended {
    entries: Vec<EntryRecord>,
    commit: u64,
}

/// The log that a record extends. The record is sealed with it, so that a stale one cannot be
/// opened.
struct Base {
    member: u64,
    last: Position,
    hard_state: HardStateRecord,
}

impl Base {
    /// Omits the commit index, which a compaction may raise at any time.
    fn context(&self) -> Vec<u8> {
        let HardStateRecord { term, vote, .. } = self.hard_state;
        let numbers = [self.member, term, vote, self.last.index, self.last.term];
        [b"journal", numbers.map(u64::to_be_bytes).as_flattened()].concat()
    }

    /// `None` if the batch does more than extend this log.
    fn record_of(&self, batch: &Batch) -> Option<Appended> {
        let (first, next) = (batch.entries.first()?, batch.hard_state.as_ref()?);
        let extends = batch.snapshot.is_none()
            && first.index == self.last.index + 1
            && (next.term, next.vote) == (self.hard_state.term, self.hard_state.vote);
        extends.then(|| Appended {
            entries: batch.entries.iter().map(EntryRecord::from).collect(),
            commit: next.commit,
        })
    }

    fn batch_of(&self, Appended { entries, commit }: Appended) -> Batch {
        let indexed = entries.into_iter().zip(self.last.index + 1..);
        let entries = indexed.map(|(entry, index)| entry.into_entry(index));
        let hard_state = HardStateRecord {
            commit,
            ..self.hard_state
        };
        Batch {
            snapshot: None,
            entries: entries.collect(),
            hard_state: Some(hard_state.into()),
        }
    }
}

impl Log {
    /// Makes a batch durable in the database, where every release finds it.
    pub fn persist(&self, batch: &Batch) -> Result<(), LogFileError> {
        self.commit(batch, Durability::Immediate)?;
        self.journal().rewind();
        self.flush()
    }

    /// Makes a batch durable, usually by writing one block.
    pub fn persist_with_journal(&self, batch: &Batch) -> Result<(), LogFileError> {
        let base = self.base()?;
        if let Some(record) = base.record_of(batch) {
            let sealed = self.seal(&base.context(), &encode(&record)?)?;
            // The records in the journal are needed until the database has synced them.
            if self.backlog.flush()? && self.journal().append(&sealed)? {
                return self.commit(batch, Durability::None);
            }
        }
        self.persist(batch)
    }

    /// Moves the batches that only the journal has to the database.
    pub(super) fn replay_journal(&self) -> Result<(), LogFileError> {
        let content = self.journal().read()?;
        let mut has_replayed = false;
        for sealed in journal::candidates(&content) {
            let base = self.base()?;
            if let Ok(plain) = self.unseal(&base.context(), sealed) {
                self.commit(&base.batch_of(decode(&plain)?), Durability::None)?;
                has_replayed = true;
            }
        }
        if has_replayed {
            self.commit(&Batch::default(), Durability::Immediate)?;
        }
        Ok(())
    }

    /// Renames a record of [`META`] durably, if it exists.
    pub(super) fn rename_record(&self, from: &str, to: &str) -> Result<(), LogFileError> {
        if !self.read(|tx| has_meta(tx, from))? {
            return Ok(());
        }
        self.write(|tx| {
            let mut table = tx.open_table(META)?;
            let value = table.remove(from)?.map(|value| value.value().to_vec());
            if let Some(value) = value {
                table.insert(to, value.as_slice())?;
            }
            Ok(())
        })
    }

    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn base(&self) -> Result<Base, LogFileError> {
        let (member, last) = (self.member()?, self.ends()?.last);
        self.read(|tx| {
            Ok(Base {
                member,
                last,
                hard_state: meta(tx, HARD_STATE)?,
            })
        })
    }

    fn commit(&self, batch: &Batch, durability: Durability) -> Result<(), LogFileError> {
        self.transact(durability, |tx| self.put_batch(tx, batch))?;
        *self.known_ends() = None;
        Ok(())
    }

    fn put_batch(&self, tx: &WriteTransaction, batch: &Batch) -> Result<(), LogFileError> {
        if let Some(snapshot) = &batch.snapshot {
            let record = SnapshotRecord::from(snapshot);
            tx.delete_table(ENTRIES)?;
            tx.delete_table(SNAPSHOTS)?;
            let position = encode(&record.position)?;
            tx.open_table(META)?
                .insert(COMPACTED, position.as_slice())?;
            self.put_snapshot(tx, &record)?;
        }
        let mut entries = tx.open_table(ENTRIES)?;
        if let Some(first) = batch.entries.first() {
            entries.retain_in(first.index.., |_, _| false)?;
        }
        for entry in &batch.entries {
            let plain = encode(&EntryRecord::from(entry))?;
            let sealed = self.seal(&entry_context(entry.index), &plain)?;
            entries.insert(entry.index, sealed.as_slice())?;
        }
        if let Some(state) = &batch.hard_state {
            let record = encode(&HardStateRecord::from(state))?;
            tx.open_table(META)?.insert(HARD_STATE, record.as_slice())?;
        }
        Ok(())
    }
}
