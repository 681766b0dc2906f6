//! The limit on remote shells.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::ApiError;

/// Streams of exec and attach to other hosts that a manager carries at the same time. They do not
/// count among the API's connections.
const SHELLS: usize = 200;

/// The places for shells. Clones share them.
#[derive(Clone)]
pub struct Shells(Arc<Semaphore>);

impl Default for Shells {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SHELLS)))
    }
}

impl Shells {
    /// The number of open shells.
    pub fn count(&self) -> usize {
        SHELLS - self.0.available_permits()
    }

    pub fn take(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        Arc::clone(&self.0).try_acquire_owned().map_err(|_| {
            ApiError::unavailable(format!(
                "this manager has reached its limit of {SHELLS} remote shells: close one, or use \
                 another manager"
            ))
        })
    }
}
