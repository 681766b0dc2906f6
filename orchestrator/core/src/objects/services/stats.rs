//! What the cluster remembers about the tasks of a service after they are gone.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::ServiceId;
use crate::base::time::Timestamp;
use crate::objects::Meta;

/// A service's statistics. They are not part of the service, so that its version and its events
/// show only what clients know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStats {
    /// The service.
    pub id: ServiceId,
    /// Versions and times.
    pub meta: Meta,
    /// The most bytes of memory that one task has used recently, rounded up.
    pub peak_memory: Option<u64>,
    /// The peak of the same service in other stacks, until one of its own tasks has warmed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_memory: Option<u64>,
    /// Tasks that have ended by themselves, and were replaced.
    pub restarts: u64,
    /// Tasks that the kernel's OOM killer has ended.
    pub oom_kills: u64,
    /// When a run of the job last completed all its tasks.
    pub last_success: Option<Timestamp>,
    /// The last series of crashes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crashes: Option<Crashes>,
}

impl ServiceStats {
    /// The statistics of a new service.
    pub fn new(id: ServiceId) -> Self {
        Self {
            id,
            meta: Meta::default(),
            peak_memory: None,
            estimated_memory: None,
            restarts: 0,
            oom_kills: 0,
            last_success: None,
            crashes: None,
        }
    }

    /// The bytes that a new task is expected to use. A first sample is often far below the peak.
    pub fn expected_memory(&self) -> Option<u64> {
        self.peak_memory.max(self.estimated_memory)
    }
}

/// Crashes of a service's tasks, each within ten minutes of the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crashes {
    /// Their number. Replicas that crash together count once.
    pub count: u64,
    /// The time of the first one.
    pub first: Timestamp,
    /// The time of the last one that has counted.
    pub last: Timestamp,
    /// The service's `spec_version` at the last one. Tasks of later versions may have the fix.
    pub spec_version: u64,
}

impl Crashes {
    /// Crashes within this time may have one passing cause, such as a database that starts.
    pub(crate) const BURST: Duration = Duration::from_mins(1);

    /// Whether another crash would belong to this series.
    pub(crate) fn is_recent(&self, now: Timestamp) -> bool {
        // A follower's clock may be a little behind the leader's.
        now.since(self.last).max(self.last.since(now)) < Duration::from_mins(10)
    }

    /// Whether the service keeps crashing.
    pub(crate) fn is_loop(&self, now: Timestamp) -> bool {
        self.count >= 3 && self.last.since(self.first) >= Self::BURST && self.is_recent(now)
    }
}
