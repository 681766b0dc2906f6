//! Limits on the streams that a manager carries. They do not count among the API's connections.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::ApiError;

/// The slots for one kind of stream. Clones share them.
#[derive(Clone)]
pub struct Quota {
    free: Arc<Semaphore>,
    limit: usize,
    noun: &'static str,
}

impl Quota {
    /// For exec and attach on other nodes.
    pub fn of_shells() -> Self {
        Self::new(200, "remote shells")
    }

    /// For `orchctl forward`. A browser would use up the shells.
    pub fn of_forwards() -> Self {
        Self::new(2000, "forwarded connections")
    }

    fn new(limit: usize, noun: &'static str) -> Self {
        let free = Arc::new(Semaphore::new(limit));
        Self { free, limit, noun }
    }

    /// The number of open streams.
    pub fn count(&self) -> usize {
        self.limit - self.free.available_permits()
    }

    pub fn take(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        Arc::clone(&self.free).try_acquire_owned().map_err(|_| {
            ApiError::unavailable(format!(
                "this manager has reached its limit of {} {}: close one, or use another manager",
                self.limit, self.noun
            ))
        })
    }
}
