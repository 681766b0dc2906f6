//! Compacts the log on a thread of its own: encoding and writing a large state takes longer than
//! the other managers wait for a heartbeat.

use std::time::{Duration, Instant};

use orch_core::cluster::consensus::Snapshot;
use orch_core::objects::cluster::RaftSettings;
use orch_core::store::State;
use tokio::task::JoinHandle;

use super::disk_reserve::DiskReserve;
use super::growth::{self, Aim, Growth};
use super::log::{Kept, Log};
use super::{LogFileError, RaftError, record};

/// Time after which the disk's free space is read again although the log has not grown. Raft takes
/// several steps for each entry, and reading it in each one would slow down every write.
const RECHECK: Duration = Duration::from_secs(1);

/// Compacts one member's log when that is due.
pub(super) struct Compaction {
    log: Log,
    disk: DiskReserve,
    growth: Growth,
    running: Option<Running>,
    /// The applied index and the time of the last check whether a compaction is due.
    checked: Option<(u64, Instant)>,
}

/// A compaction that was begun.
struct Running {
    /// The growth of the log until then.
    before: Growth,
    outcome: JoinHandle<Result<Outcome, LogFileError>>,
}

/// The end of a compaction.
#[derive(Debug, Clone, Copy)]
struct Outcome {
    /// Index of its snapshot in the log.
    index: u64,
    bytes: usize,
    /// Whether the snapshot is on the disk. Otherwise there was no room for it.
    is_written: bool,
}

impl Compaction {
    /// For a log whose newest snapshot is `newest`.
    pub fn of(log: Log, disk: DiskReserve, newest: &Snapshot) -> Self {
        Self {
            log,
            disk,
            growth: Growth::since(newest.get_metadata().index, newest.data.len()),
            running: None,
            checked: None,
        }
    }

    /// Counts an entry that was applied.
    pub fn count(&mut self, entry: &[u8]) {
        self.growth.add(entry);
    }

    /// The leader has sent a snapshot of `bytes` bytes, which replaces the log up to `index`.
    pub fn replaced(&mut self, index: u64, bytes: usize) {
        self.growth.begin(Aim::Reuse, index);
        self.growth.measured(index, bytes);
    }

    /// Whether a compaction is running. Only one runs at a time.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the log has to be compacted now, and can be. `wanted`: a follower needs a snapshot.
    pub fn due(&mut self, applied: u64, interval: u64, wanted: bool) -> Option<Aim> {
        let is_recent = |(index, at): (u64, Instant)| index == applied && at.elapsed() < RECHECK;
        if !wanted && self.checked.is_some_and(is_recent) {
            return None;
        }
        self.checked = Some((applied, Instant::now()));
        let free = self.disk.free();
        let due = self.growth.due(applied, interval, free);
        let due = due.or(wanted.then_some(Aim::Reuse));
        // A shrink also helps without another snapshot.
        due.filter(|aim| *aim == Aim::Shrink || self.growth.has_room(free))
    }

    /// Begins a compaction. `snapshot` belongs to `state`, and lacks only its content.
    pub fn begin(&mut self, aim: Aim, settings: RaftSettings, state: State, snapshot: Snapshot) {
        let before = self.growth.clone();
        self.growth.begin(aim, snapshot.get_metadata().index);
        let (log, free) = (self.log.clone(), self.disk.free());
        let compacting = move || compact(&log, (aim, free), settings, &state, snapshot);
        self.running = Some(Running {
            before,
            outcome: tokio::task::spawn_blocking(compacting),
        });
    }

    /// Waits until the running compaction has ended, if there is one. Cancel-safe.
    pub async fn end(&mut self) -> Result<(), RaftError> {
        let Some(running) = &mut self.running else {
            return Ok(());
        };
        let outcome = (&mut running.outcome).await;
        let ended = self.running.take();
        self.checked = None;
        self.log.notice_compaction();
        let Outcome {
            index,
            bytes,
            is_written,
        } = outcome??;
        if is_written {
            self.growth.measured(index, bytes);
            tracing::info!(index, bytes, "snapshot written, log compacted");
        } else if let Some(Running { before, .. }) = ended {
            self.growth.lacked_room(&before, bytes);
            tracing::warn!(bytes, "not enough disk space for a Raft snapshot");
        }
        Ok(())
    }
}

fn compact(
    log: &Log,
    (aim, free): (Aim, Option<u64>),
    settings: RaftSettings,
    state: &State,
    mut snapshot: Snapshot,
) -> Result<Outcome, LogFileError> {
    let data = record::encode_state(state)?;
    let outcome = Outcome {
        index: snapshot.get_metadata().index,
        bytes: data.len(),
        is_written: growth::has_room(free, data.len() as u64),
    };
    if !outcome.is_written {
        if aim == Aim::Shrink {
            log.drop_before_snapshot()?;
            log.shrink()?;
        }
        return Ok(outcome);
    }
    snapshot.data = data.into();
    let entry_bytes = match aim {
        Aim::Reuse => growth::ENTRIES,
        Aim::Shrink => 0,
    };
    let kept = Kept {
        snapshots: settings.keep_old_snapshots,
        entries: settings.log_entries_for_slow_followers,
        entry_bytes,
    };
    log.compact(&snapshot, kept)?;
    if aim == Aim::Shrink {
        log.shrink()?;
    }
    Ok(outcome)
}
