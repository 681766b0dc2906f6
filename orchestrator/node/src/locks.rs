//! Lets only one of the tasks that need the same thing work on it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One permit for each key. A permit can move to a blocking thread, which may outlive its task.
#[derive(Debug, Clone)]
pub(crate) struct Locks<K>(Arc<Mutex<BTreeMap<K, Weak<Semaphore>>>>);

impl<K> Default for Locks<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Ord> Locks<K> {
    pub(crate) async fn acquire(&self, key: K) -> io::Result<OwnedSemaphorePermit> {
        self.semaphore(key)
            .acquire_owned()
            .await
            .map_err(io::Error::other)
    }

    pub(crate) fn try_acquire(&self, key: K) -> Option<OwnedSemaphorePermit> {
        self.semaphore(key).try_acquire_owned().ok()
    }

    fn semaphore(&self, key: K) -> Arc<Semaphore> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, semaphore| semaphore.strong_count() > 0);
        all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(1));
            all.insert(key, Arc::downgrade(&semaphore));
            semaphore
        })
    }
}
