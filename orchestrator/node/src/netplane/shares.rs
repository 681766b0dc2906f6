//! Keeps the shares of the connection table, beside the data plane's owner: counting a full table
//! must not delay a container.

use std::time::Duration;

use orch_dataplane::{Error, FlowShares};
use tokio::task::spawn_blocking;

use super::every;

/// Time between two calls, as [`FlowShares::keep`] wants it.
const PERIOD: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn keep(mut shares: FlowShares) {
    let mut period = every(PERIOD);
    let mut fault = None;
    loop {
        let kept = spawn_blocking(move || {
            let kept = shares.keep();
            (shares, kept)
        });
        let Ok((back, kept)) = kept.await else {
            tracing::error!("connection table quotas are no longer enforced");
            return;
        };
        shares = back;
        note(&mut fault, kept);
        period.tick().await;
    }
}

/// Logs each error once.
fn note(fault: &mut Option<String>, kept: Result<(), Error>) {
    let error = kept.err().map(|error| error.to_string());
    if let Some(error) = error.as_ref().filter(|_| error != *fault) {
        tracing::warn!(error, "cannot update connection table quotas; will retry");
    }
    *fault = error;
}
