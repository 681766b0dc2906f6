//! Periodic work on the connection table, beside the data plane's owner: reading a full table must
//! not delay a container.

use std::time::Duration;

use orch_dataplane::{Error, FlowShares, Targets};
use orchd_loops::observe_now;
use tokio::task::spawn_blocking;

use super::every;

/// Time between two calls, as [`FlowShares::keep`] wants it.
const SHARES_PERIOD: Duration = Duration::from_secs(1);

/// Runs until it is dropped, or one of its parts has panicked.
pub(super) async fn run(mut shares: FlowShares, mut targets: Targets) {
    let (share, correct) = (move || shares.keep(), move || targets.correct(Targets::now));
    tokio::select! {
        () = repeat("update the connection table's quotas", SHARES_PERIOD, share) => {}
        () = repeat("correct the connection counts", Targets::PERIOD, correct) => {}
    }
}

/// Calls the blocking `work` once in each period, and logs each error once.
async fn repeat(
    action: &str,
    period: Duration,
    mut work: impl FnMut() -> Result<(), Error> + Send + 'static,
) {
    let mut period = every(period);
    let mut logged = None;
    loop {
        let round = move || (observe_now("connection table", &mut work), work);
        let Ok((Ok(result), back)) = spawn_blocking(round).await else {
            tracing::error!("cannot {action} any more");
            return;
        };
        work = back;
        let error = result.err().map(|error| error.to_string());
        if let Some(error) = error.as_ref().filter(|_| error != logged) {
            tracing::warn!(error, "cannot {action}; will retry");
        }
        logged = error;
        period.tick().await;
    }
}
