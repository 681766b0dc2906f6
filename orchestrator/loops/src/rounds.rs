//! Records what a loop is doing.
//!
//! From outside, a loop that waits for its next event looks like one that hangs. So a loop marks
//! the work between two waits as a *round*. One that blocks its thread is noticed without a mark.

use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread;
use std::time::Duration;

use crate::panics::{self, Panicked};
use crate::status::{Entry, ROUND_LIMIT};

tokio::task_local! {
    /// The innermost loop that is being polled.
    static CURRENT: Entry;
}

/// A round of the current loop, which ends when this is dropped. It has no effect outside a loop.
#[must_use = "the round ends when this is dropped"]
pub struct Round(Option<(Entry, u64)>);

impl Round {
    /// Begins a round that hangs if it takes ten minutes.
    pub fn begin() -> Self {
        Self::with_limit(ROUND_LIMIT)
    }

    /// Begins a round that may take any time: it grows with users' data, or waits for others.
    pub fn begin_long() -> Self {
        Self::with_limit(Duration::MAX)
    }

    fn with_limit(limit: Duration) -> Self {
        let opened = CURRENT.try_with(|entry| {
            let mut record = entry.lock();
            record.marks_rounds = true;
            (entry.clone(), record.open(limit))
        });
        Self(opened.ok())
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        let Some((entry, id)) = &self.0 else { return };
        let mut record = entry.lock();
        let ended = record.close(*id);
        if !thread::panicking() {
            record.last_round = ended;
        }
    }
}

/// Runs `work` as a round: see [`Round::begin`].
pub async fn round<T>(work: impl Future<Output = T>) -> T {
    let _round = Round::begin();
    work.await
}

/// Runs `work` as a round without a time limit: see [`Round::begin_long`].
pub async fn long_round<T>(work: impl Future<Output = T>) -> T {
    let _round = Round::begin_long();
    work.await
}

/// One running loop.
struct Instance(Entry);

impl Instance {
    fn new(name: &'static str) -> Self {
        let entry = Entry::named(name);
        entry.lock().instances += 1;
        Self(entry)
    }

    /// Runs code of the loop that does not wait. A panic is recorded, and continues.
    fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let id = self.0.lock().open(ROUND_LIMIT);
        let outcome = CURRENT.sync_scope(self.0.clone(), || catch_unwind(AssertUnwindSafe(work)));
        self.leave(id, outcome.is_err());
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn leave(&self, id: u64, has_panicked: bool) {
        let mut record = self.0.lock();
        let ended = record.close(id);
        if has_panicked {
            record.note_panic();
        } else if !record.marks_rounds {
            record.last_round = ended;
        }
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.0.lock().instances -= 1;
    }
}

/// Gives `work` a status, but does not restart it. A panic reaches the caller, which must.
pub fn observe<F: Future>(name: &'static str, work: F) -> impl Future<Output = F::Output> {
    // Loops are large, and each wrapper would hold another copy.
    let mut work = Box::pin(work);
    async move {
        let instance = Instance::new(name);
        if cfg!(debug_assertions) {
            inject_fault(name, &instance).await;
        }
        poll_fn(|context| instance.enter(|| work.as_mut().poll(context))).await
    }
}

/// Runs one round of a loop on a thread that may block.
///
/// # Errors
///
/// When it panics.
pub fn observe_now<T>(name: &'static str, work: impl FnOnce() -> T) -> Result<T, Panicked> {
    panics::contain_now(|| Instance::new(name).enter(work))
}

/// No known input breaks a loop, so tests of debug builds name those that should panic or hang.
async fn inject_fault(name: &str, instance: &Instance) {
    let is_in = |variable| {
        std::env::var(variable).is_ok_and(|names| names.split(',').any(|named| named == name))
    };
    if is_in("ORCHD_BROKEN_LOOP") {
        instance.enter::<()>(|| panic!("ORCHD_BROKEN_LOOP names this loop"));
    }
    if is_in("ORCHD_HUNG_LOOP") {
        let _round = instance.enter(|| Round::with_limit(Duration::ZERO));
        pending::<()>().await;
    }
}
