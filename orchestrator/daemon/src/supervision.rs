//! Tasks of a member that must not end by themselves.

use std::future::Future;
use std::time::Duration;

use orchd_loops::panics;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Time that the tasks have to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A failure that the running member cannot handle by itself.
#[derive(Debug)]
pub(super) enum Failure {
    /// The manager's part stops, and is started again a little later. The node's tasks continue.
    Managing {
        /// Why it cannot continue.
        reason: String,
        /// Whether it must not use its log again, which is an old copy.
        log_is_useless: bool,
    },
    /// The member stops and is started again a little later.
    Restart(String),
}

impl Failure {
    /// The manager's part must begin again from its log.
    pub fn managing(reason: String) -> Self {
        Self::Managing {
            reason,
            log_is_useless: false,
        }
    }
}

/// A failure on its way to the owner of the membership, which may be busy with a command.
#[derive(Debug)]
pub(super) struct FailureReport {
    failure: Failure,
    /// Stops the part that has failed.
    stop: CancellationToken,
}

impl FailureReport {
    /// The failure, unless the failed part has been stopped since: its successor must not be
    /// stopped for it. A useless log always counts, because the successor would use that log too.
    pub fn current(self) -> Option<Failure> {
        let is_about_the_log = match &self.failure {
            Failure::Managing { log_is_useless, .. } => *log_is_useless,
            Failure::Restart(_) => false,
        };
        (is_about_the_log || !self.stop.is_cancelled()).then_some(self.failure)
    }
}

/// Waits for tasks whose stop was requested.
pub(super) async fn end(tasks: &TaskTracker) {
    tasks.close();
    if tokio::time::timeout(STOP_TIMEOUT, tasks.wait())
        .await
        .is_err()
    {
        tracing::error!("some daemon tasks did not stop in time");
    }
}

/// Runs a task, given by its name, that must not end before `stop` is cancelled. Reports the
/// failure if it does.
pub(super) fn supervise(
    tasks: &TaskTracker,
    stop: &CancellationToken,
    failures: mpsc::Sender<FailureReport>,
    (name, failure): (&'static str, fn(String) -> Failure),
    task: impl Future<Output = anyhow::Result<()>> + Send + 'static,
) {
    let stop = stop.clone();
    tasks.spawn(async move {
        let outcome = panics::contain(task).await;
        let outcome = outcome.unwrap_or_else(|panicked| Err(panicked.into()));
        if !stop.is_cancelled() {
            let reason = match outcome {
                Ok(()) => format!("{name} ended"),
                Err(error) => format!("{name} failed: {error:#}"),
            };
            report(&failures, failure(reason), stop).await;
        }
    });
}

/// Reports a failure. `stop` is the token of the failed part.
pub(super) async fn report(
    failures: &mpsc::Sender<FailureReport>,
    failure: Failure,
    stop: CancellationToken,
) {
    if failures
        .send(FailureReport { failure, stop })
        .await
        .is_err()
    {
        tracing::debug!("a failure while orchd stops");
    }
}
