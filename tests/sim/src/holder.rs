//! The leases of one host, as in `agent::leases` of the daemon, and their deadlines in its data
//! plane.

use std::collections::BTreeMap;

use orch_core::base::ids::TaskId;
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::Assignment;
use orch_core::volumes::lease::{Fence, Renewal};

#[derive(Debug, Default)]
pub(super) struct Holder {
    /// By how many percent its clock is faster than those of the managers.
    pub drift: i64,
    /// The daemon's last renewal.
    pub renewal: Renewal,
    /// The tag of the renewal that the daemon waits for, and when it was requested.
    pub request: Option<(u64, Timestamp)>,
    /// When the daemon asks again.
    pub due: Timestamp,
    /// These outlast the daemon.
    deadlines: BTreeMap<TaskId, Timestamp>,
}

impl Holder {
    /// The time on the host's clock.
    pub(super) fn clock(&self, now: Timestamp) -> Timestamp {
        Timestamp::from_nanos(now.as_nanos() / 100 * 100_u64.saturating_add_signed(self.drift))
    }

    /// Gives the data plane the deadlines that follow from the last renewal.
    pub(super) fn enforce(&mut self, assignment: &Assignment) {
        for task in &assignment.tasks {
            let fence = self.renewal.fence(&assignment.volumes, task);
            if let Some(deadline) = Fence::deadline(fence, self.deadlines.remove(&task.id)) {
                self.deadlines.insert(task.id.clone(), deadline);
            }
        }
    }

    /// Whether the data plane drops a task's packets.
    pub(super) fn silences(&self, task: &TaskId, now: Timestamp) -> bool {
        self.deadlines
            .get(task)
            .is_some_and(|deadline| *deadline <= self.clock(now))
    }
}
