//! Repeats a request until its outcome is final, or the time is up.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Repeats an attempt with a `pause` in between, until its outcome is final or `limit` has passed.
/// Returns the last outcome, and never interrupts an attempt.
pub async fn poll_until<F: Future>(
    pause: Duration,
    limit: Duration,
    attempt: impl Fn() -> F,
    is_final: impl Fn(&F::Output) -> bool,
) -> F::Output {
    let began = Instant::now();
    loop {
        let outcome = attempt().await;
        if is_final(&outcome) || began.elapsed() >= limit {
            return outcome;
        }
        sleep(pause).await;
    }
}
