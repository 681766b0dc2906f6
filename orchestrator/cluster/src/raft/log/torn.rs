//! The log on a disk that loses power, where data that was not synced is lost or written in part.
//! Each batch must be there completely or not at all, and durable data must stay.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use orch_core::cluster::consensus::{Batch, HardState, Member, Settings};
use orch_core::store::Entropy;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use redb::{BackendError, StorageBackend};

use super::*;
use crate::raft::record;

/// Bytes that a disk writes as a unit.
const SECTOR: usize = 512;
const POWER_CUTS: u64 = 200;

/// A file on a simulated disk, shared by the log and the test.
#[derive(Debug, Clone, Default)]
struct Disk(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    synced: Vec<u8>,
    /// As the running process sees it.
    seen: Vec<u8>,
    unsynced: Vec<(usize, Vec<u8>)>,
    /// Operations until the power fails. After that, all of them fail.
    left: Option<u64>,
    /// Whether every write fails, as on a full file system that copies on write.
    is_full: bool,
    syncs: usize,
    synced_bytes: usize,
}

impl Disk {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The content, for an operation that changes it. Fails without power.
    fn powered(&self) -> io::Result<MutexGuard<'_, Content>> {
        let mut content = self.content();
        match &mut content.left {
            Some(0) => return Err(io::Error::other("the power is gone")),
            Some(left) => *left -= 1,
            None => {}
        }
        Ok(content)
    }

    /// The disk after the power is back.
    fn restart(&self, dice: &mut StdRng) -> Self {
        let mut content = self.content();
        let mut found = content.synced.clone();
        // The part of the unsynced data that was written: nothing, half or all.
        let written = f64::from(dice.random_range(0..=2)) / 2.0;
        if dice.random_bool(written) {
            found.resize(content.seen.len(), 0);
        }
        for (offset, data) in std::mem::take(&mut content.unsynced) {
            let sectors = data.chunks(SECTOR).enumerate();
            for (number, sector) in sectors.filter(|_| dice.random_bool(written)) {
                let start = offset + number * SECTOR;
                if let Some(there) = found.get_mut(start..start + sector.len()) {
                    there.copy_from_slice(sector);
                }
            }
        }
        Self(Arc::new(Mutex::new(Content {
            synced: found.clone(),
            seen: found,
            ..Content::default()
        })))
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.content().seen.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let start = offset as usize;
        let content = self.content();
        let there = content.seen.get(start..start + out.len());
        out.copy_from_slice(there.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.powered()?.seen.resize(len as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut content = self.powered()?;
        content.synced = content.seen.clone();
        content.syncs += 1;
        for (_, data) in std::mem::take(&mut content.unsynced) {
            content.synced_bytes += data.len();
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut content = self.powered()?;
        if content.is_full {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        let start = offset as usize;
        content.seen[start..start + data.len()].copy_from_slice(data);
        content.unsynced.push((start, data.to_vec()));
        Ok(())
    }
}

/// What a log should hold: term and data of each entry, and the hard state.
#[derive(Debug, Clone, Default, PartialEq)]
struct Held {
    entries: BTreeMap<u64, (u64, Vec<u8>)>,
    hard_state: HardState,
}

impl Held {
    fn of(log: &Log) -> Self {
        let (first, last) = (log.first_index().unwrap(), log.last_index().unwrap());
        let entries = match first <= last {
            true => log.entries(first, last + 1, None).unwrap(),
            false => Vec::new(),
        };
        let entries = entries
            .into_iter()
            .map(|e| (e.index, (e.term, e.data.to_vec())));
        Self {
            entries: entries.collect(),
            hard_state: log.restored().unwrap().hard_state,
        }
    }

    /// The expected content after a batch.
    fn with(&self, batch: &Batch) -> Self {
        let mut held = self.clone();
        if let Some(first) = batch.entries.first() {
            held.entries.split_off(&first.index);
        }
        let new = batch
            .entries
            .iter()
            .map(|e| (e.index, (e.term, e.data.to_vec())));
        held.entries.extend(new);
        held.hard_state = batch.hard_state.clone().unwrap_or(held.hard_state);
        held
    }

    /// Some entries at the end. In a new term, they may replace the last ones.
    fn next_batch(&self, dice: &mut StdRng) -> Batch {
        let last = self.entries.keys().last().copied().unwrap_or(1);
        let HardState {
            mut term, mut vote, ..
        } = self.hard_state;
        let mut first = last + 1;
        if dice.random_bool(0.3) {
            first = dice.random_range(last.saturating_sub(3).max(2)..=first);
            (term, vote) = (term + 1, dice.random());
        }
        let entries = (first..first + dice.random_range(1..5)).map(|index| Entry {
            index,
            term,
            data: vec![dice.random(); dice.random_range(0..5000)].into(),
            ..Entry::default()
        });
        Batch {
            snapshot: None,
            entries: entries.collect(),
            hard_state: Some(HardState {
                term,
                vote,
                commit: first - 1,
                ..HardState::default()
            }),
        }
    }
}

/// The two files of a log.
#[derive(Default)]
pub(super) struct Files {
    database: Disk,
    journal: Disk,
}

impl Files {
    /// With a new log.
    pub fn found(seal: &Seal) -> (Self, Log) {
        let files = Self::default();
        let log = files.open(seal);
        let state = record::encode(&orch_core::store::State::default()).unwrap();
        log.start_over(1, &record::founding_snapshot(1, state))
            .unwrap();
        (files, log)
    }

    pub fn set_full(&self, is_full: bool) {
        self.database.content().is_full = is_full;
        self.journal.content().is_full = is_full;
    }

    pub fn open(&self, seal: &Seal) -> Log {
        let journal = Journal::on(self.journal.clone()).unwrap();
        Log::on(self.database.clone(), journal, seal).unwrap()
    }

    /// Cuts the power, so that closing a log writes nothing. Returns the files after it is back.
    pub fn restart(&self, dice: &mut StdRng) -> Self {
        let [database, journal] = [&self.database, &self.journal].map(|file| {
            file.content().left = Some(0);
            file.restart(dice)
        });
        Self { database, journal }
    }
}

#[test]
fn log_batch_is_written_completely_or_not_at_all_at_a_power_cut() {
    let dir = tempfile::tempdir().unwrap();
    let seal = orchd_trust::fixtures::seal(dir.path());
    let mut dice = StdRng::seed_from_u64(1);
    let (mut files, mut log) = Files::found(&seal);
    let mut held = Held::of(&log);
    let (mut kept, mut lost) = (0, 0);
    for _ in 0..POWER_CUTS {
        files.database.content().left = Some(dice.random_range(0..60));
        files.journal.content().left = Some(dice.random_range(0..10));
        let undecided = loop {
            let batch = held.next_batch(&mut dice);
            let after = held.with(&batch);
            if log.persist_with_journal(&batch).is_err() {
                break after;
            }
            held = after;
        };
        files = files.restart(&mut dice);
        log = files.open(&seal);
        let found = Held::of(&log);
        if found == undecided {
            kept += 1;
            held = undecided;
        } else {
            lost += 1;
            assert!(found == held, "neither before nor after a batch");
        }
    }
    assert!(
        kept > 0 && lost > 0,
        "{kept} kept, {lost} lost: no power cut was in time"
    );
}

#[test]
fn member_starts_after_a_power_cut_during_a_compaction() {
    const LAST: u64 = 600;
    let dir = tempfile::tempdir().unwrap();
    let seal = orchd_trust::fixtures::seal(dir.path());
    let mut dice = StdRng::seed_from_u64(1);
    let (full, log) = Files::found(&seal);
    let entries = (2..=LAST).map(|index| Entry {
        index,
        term: 1,
        ..Entry::default()
    });
    let batch = Batch {
        entries: entries.collect(),
        ..Batch::default()
    };
    log.persist(&batch).unwrap();
    let mut snapshot = log.newest_snapshot().unwrap();
    snapshot.mut_metadata().index = LAST;
    drop(log);
    let kept = Kept {
        snapshots: 0,
        entries: 3,
        entry_bytes: u64::MAX,
    };
    let mut found = BTreeSet::new();
    for _ in 0..POWER_CUTS {
        let files = full.restart(&mut dice);
        let log = files.open(&seal);
        files.database.content().left = Some(dice.random_range(0..120));
        let compacted = log.compact(&snapshot, kept).and_then(|()| log.shrink());
        drop((log, compacted));
        let log = files.restart(&mut dice).open(&seal);
        let applied = log.newest_snapshot().unwrap().get_metadata().index;
        let settings = Settings {
            id: 1,
            applied,
            committed: None,
        };
        let member = Member::start(log.clone(), settings, Entropy::from_seed(1)).unwrap();
        assert!(member.committed() >= applied);
        found.insert((applied, log.first_index().unwrap()));
    }
    let between = [(1, 2), (LAST, 2), (LAST, 258), (LAST, 514), (LAST, 598)];
    assert_eq!(found, BTreeSet::from(between));
}

/// What a member writes for the entry of a small change.
fn small_write(index: u64) -> Batch {
    let entry = Entry {
        index,
        term: 1,
        data: vec![7; 1500].into(),
        ..Entry::default()
    };
    Batch {
        snapshot: None,
        entries: vec![entry],
        hard_state: Some(HardState {
            term: 1,
            commit: index - 1,
            ..HardState::default()
        }),
    }
}

#[test]
fn sequential_writes_cost_one_sync_and_under_two_blocks_each_and_survive_a_power_cut() {
    // The journal fills twice.
    const WRITES: usize = 600;
    let dir = tempfile::tempdir().unwrap();
    let seal = orchd_trust::fixtures::seal(dir.path());
    let (files, log) = Files::found(&seal);
    let total = |count: fn(&Content) -> usize| {
        count(&files.database.content()) + count(&files.journal.content())
    };
    let (syncs, bytes) = (total(|c| c.syncs), total(|c| c.synced_bytes));
    for index in (2..).take(WRITES) {
        log.persist_with_journal(&small_write(index)).unwrap();
    }
    let syncs = total(|c| c.syncs) - syncs;
    let bytes = (total(|c| c.synced_bytes) - bytes) / WRITES;
    // The database also syncs whenever its file doubles.
    assert!((WRITES..WRITES + 10).contains(&syncs), "{syncs} syncs");
    assert!(bytes < 2 * journal::BLOCK, "{bytes} bytes for each write");
    let held = Held::of(&log);
    let mut dice = StdRng::seed_from_u64(1);
    let files = files.restart(&mut dice);
    let log = files.open(&seal);
    assert!(Held::of(&log) == held);
    // This overwrites a record that was replayed.
    let next = small_write(WRITES as u64 + 2);
    log.persist_with_journal(&next).unwrap();
    assert!(Held::of(&files.restart(&mut dice).open(&seal)) == held.with(&next));
}

#[test]
fn closed_log_is_complete_without_its_journal_and_can_shrink_before() {
    let dir = tempfile::tempdir().unwrap();
    let seal = orchd_trust::fixtures::seal(dir.path());
    let (mut files, log) = Files::found(&seal);
    log.persist_with_journal(&small_write(2)).unwrap();
    log.shrink().unwrap();
    log.persist_with_journal(&small_write(3)).unwrap();
    let held = Held::of(&log);
    drop(log);
    files.journal = Disk::default();
    let files = files.restart(&mut StdRng::seed_from_u64(1));
    assert!(Held::of(&files.open(&seal)) == held);
}
