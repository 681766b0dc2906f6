//! The shared tick of periodic work.
//!
//! Waking a thread costs more than most rounds do. So all periods count from one moment, and an
//! idle daemon does its rounds together, at most once a second.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The next multiple of `period`, which is at most `period` from now.
pub fn next(period: Duration) -> Instant {
    let (epoch, now) = (*EPOCH, Instant::now());
    now + remaining(now - epoch, period)
}

/// Waits until [`next`].
pub async fn wait(period: Duration) {
    tokio::time::sleep_until(next(period)).await;
}

fn remaining(elapsed: Duration, period: Duration) -> Duration {
    let past = elapsed.as_nanos().checked_rem(period.as_nanos());
    period - Duration::from_nanos_u128(past.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_of_different_periods_meet_however_long_they_took() {
        let millis = Duration::from_millis;
        for (now, period) in [(9_003, 1_000), (8_000, 2_000), (5_700, 5_000), (1, 10_000)] {
            assert_eq!(
                millis(now) + remaining(millis(now), millis(period)),
                millis(10_000)
            );
        }
    }
}
