//! Limits a panic to the request, query, task or operation that has caused it, and reports it.

use std::panic::{self, AssertUnwindSafe};
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt as _;

/// The work has panicked. The log has the place and the message, which may quote a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("internal error in orchd: its log has the details; please report them")]
pub struct Panicked;

/// The panics of this process.
#[derive(Debug, Clone, Default)]
pub struct Panics {
    /// How many there were.
    pub count: u64,
    /// The place of the last one in the source code.
    pub last: String,
}

fn recorded() -> MutexGuard<'static, Panics> {
    static PANICS: Mutex<Panics> = Mutex::new(Panics {
        count: 0,
        last: String::new(),
    });
    PANICS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Logs and counts every panic from now on, on whichever thread.
pub fn report() {
    panic::set_hook(Box::new(|info| {
        let place = info.location().map(ToString::to_string).unwrap_or_default();
        let backtrace = std::backtrace::Backtrace::capture();
        let cause = info.payload_as_str().unwrap_or_default();
        tracing::error!(cause, %backtrace, "panicked at {place}");
        let mut panics = recorded();
        panics.count += 1;
        panics.last = place;
    }));
}

/// The panics since [`report`].
pub fn so_far() -> Panics {
    recorded().clone()
}

/// Runs `work`. After a panic, the caller must not rely on what it was changing.
///
/// # Errors
///
/// When it panics.
pub async fn contain<T>(work: impl Future<Output = T>) -> Result<T, Panicked> {
    let outcome = AssertUnwindSafe(work).catch_unwind().await;
    outcome.map_err(|_| Panicked)
}

/// Like [`contain`], for work that does not wait.
///
/// # Errors
///
/// When it panics.
pub fn contain_now<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    panic::catch_unwind(AssertUnwindSafe(work)).map_err(|_| Panicked)
}
