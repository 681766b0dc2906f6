//! What the cluster remembers about the tasks of a service after they are gone.

use serde::{Deserialize, Serialize};

use crate::ids::ServiceId;
use crate::objects::Meta;
use crate::time::Timestamp;

/// A service's statistics. They are not part of the service, so that its version and its events
/// show only what clients know. Level 4.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStats {
    /// The service.
    pub id: ServiceId,
    /// Versions and times.
    pub meta: Meta,
    /// The most bytes of memory that one task has used recently, rounded up.
    pub peak_memory: Option<u64>,
    /// Tasks that have ended by themselves, and were replaced.
    pub restarts: u64,
    /// Tasks that the kernel's OOM killer has ended.
    pub oom_kills: u64,
    /// When a run of the job last completed all its tasks.
    pub last_success: Option<Timestamp>,
}

impl ServiceStats {
    /// The statistics of a new service.
    pub fn new(id: ServiceId) -> Self {
        Self {
            id,
            meta: Meta::default(),
            peak_memory: None,
            restarts: 0,
            oom_kills: 0,
            last_success: None,
        }
    }
}
