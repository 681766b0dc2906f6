//! What a member keeps on its host's disk.

use std::path::Path;

use orch_core::store::State;
use orchd_trust::seal::Seal;
use tokio::sync::watch;

use super::disk_reserve::DiskReserve;
use super::log::Log;
use super::progress::Progress;
use super::slow_writes::SlowWrites;
use super::{LogFileError, record};

/// A member's folder, opened by this process, and the state that was read from it.
pub struct Storage {
    pub(super) log: Log,
    pub(super) progress: Progress,
    pub(super) slow_writes: SlowWrites,
    pub(super) state: watch::Sender<State>,
    /// Whether only a newer orchd can read the newest snapshot.
    pub(super) outdated: bool,
    /// The free space that changes need.
    pub disk_reserve: DiskReserve,
}

impl Storage {
    /// Opens the folder `dir`, which holds a log.
    pub fn open(dir: &Path, seal: &Seal) -> Result<Self, LogFileError> {
        Self::of(Log::open(dir, seal)?, dir)
    }

    pub(super) fn of(log: Log, dir: &Path) -> Result<Self, LogFileError> {
        let (state, outdated) = match record::decode_state(&log.newest_snapshot()?.data) {
            Ok(state) => (state, false),
            // The member keeps its log and its vote until orchd is upgraded.
            Err(LogFileError::Newer(_)) => (State::default(), true),
            Err(error) => return Err(error),
        };
        Ok(Self {
            log,
            outdated,
            state: watch::Sender::new(state),
            progress: Progress::open(dir).map_err(|e| LogFileError::io(dir, e))?,
            disk_reserve: DiskReserve::of(dir),
            slow_writes: SlowWrites::new(dir),
        })
    }

    /// Follows the state: first that of the newest snapshot, then what the running member applies.
    pub fn state(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    /// Raft id of the member that the folder belongs to.
    pub fn member(&self) -> Result<u64, LogFileError> {
        self.log.member()
    }
}
