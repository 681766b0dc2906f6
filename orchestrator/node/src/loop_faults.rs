//! What the leader learns of this daemon's background loops.

use std::time::Duration;

use orch_core::cluster::fitness::HostFault;
use orch_core::usage::LoopFault;
use orchd_loops::Statuses;

/// The fault of a node on which a loop of the agent hangs or keeps panicking.
pub(crate) fn host_fault(statuses: &Statuses) -> Option<HostFault> {
    let mut vital = statuses.iter().filter(|(_, status)| status.is_vital);
    vital.find_map(|(name, status)| {
        if status.hangs {
            let cause = format!("internal error: the loop \"{name}\" hangs");
            return Some(HostFault {
                cause,
                // Running tasks may be well, so they get the whole failover delay.
                age: Duration::ZERO,
            });
        }
        let age = status.failing_for?;
        let cause = format!("internal error: the loop \"{name}\" keeps failing");
        Some(HostFault { cause, age })
    })
}

/// The loops that hang or have panicked.
pub(crate) fn all(statuses: &Statuses) -> Vec<LoopFault> {
    let faulty = statuses.iter().filter(|(_, status)| !status.is_healthy());
    Vec::from_iter(faulty.map(|(name, status)| LoopFault {
        name: (*name).to_owned(),
        hangs: status.hangs,
    }))
}
