//! The data of a simulated manager: its disk, its clock, and its process while that runs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use orch_core::base::time::Timestamp;
use orch_core::cluster::consensus::Batch;
use orch_core::cluster::lead::Moment;

use super::disk::Disk;
use super::process::Process;

/// A manager. A demoted one is gone for good: its id is never used again.
pub(super) struct Manager {
    /// The manager's id in the raft group.
    pub id: u64,
    /// The version of the cluster's state when the manager joined. If an assignment of this version
    /// or a newer one does not name the manager's id, the manager is no longer a member.
    pub since: u64,
    /// Index of the manager's host.
    pub host: usize,
    pub disk: Disk,
    pub process: Option<Process>,
    /// Number of times that the manager's process has started. Events for an earlier process are
    /// ignored.
    pub life: u64,
    /// The batch that is being written to the disk.
    pub unsynced: Option<Batch>,
    /// The manager's process is paused until this time. Events for the process wait until then.
    pub paused_until: Option<Timestamp>,
    /// Whether the manager's disk is slow: during faults, a write then takes up to 1.5 s.
    pub slow: bool,
    pub gone: bool,
    /// Length of the manager's tick. It differs between managers, because their clocks drift.
    pub tick: Duration,
    /// How far the manager's wall clock is always behind.
    pub late: Duration,
    /// Seconds by which a fault has set the manager's wall clock wrong, in addition to `late`.
    pub set_by: i64,
    /// The last time at which the leader could reach the manager. While there is no leader, contact
    /// with any other manager counts too.
    pub seen: Timestamp,
    /// When the manager's process last received a raft message, by the id of its sender.
    pub last_message_from: BTreeMap<u64, Timestamp>,
    /// Whether an event that sends changed assignments to the nodes is already scheduled.
    pub send_scheduled: bool,
    /// During this time, the manager's process ends soon after each start.
    pub crash_loop: Option<Range<Timestamp>>,
}

impl Manager {
    /// The current time for this manager: its wall clock, which may be wrong, and a steady clock
    /// that is always right.
    pub(super) fn moment(&self, now: Timestamp) -> Moment {
        let late = now.as_nanos().saturating_sub(self.late.as_nanos() as u64);
        let wall = Timestamp::from_nanos(late.saturating_add_signed(self.set_by * 1_000_000_000));
        Moment { wall, steady: now }
    }

    /// Whether the manager's process runs and is still the one with this number.
    pub(super) fn lives(&self, life: u64) -> bool {
        self.life == life && self.process.is_some()
    }
}
