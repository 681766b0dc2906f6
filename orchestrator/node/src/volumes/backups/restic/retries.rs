//! Follows the requests that restic repeats. Only its messages tell of them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use crate::volumes::sandbox;

/// restic waits at most 90 seconds between two attempts, and may not say that one has succeeded.
pub(super) const MAX_RETRY_DELAY: Duration = Duration::from_secs(120);

/// An attempt that has failed.
#[derive(Debug, Clone)]
pub(super) struct FailedRequest {
    /// Such as `Load(<snapshot/0123456789>, 0, 0)`.
    pub request: String,
    pub cause: String,
}

impl FailedRequest {
    pub(super) fn parse(line: &str) -> Option<Self> {
        let (request, rest) = line.split_once(" returned error, retrying after ")?;
        let (_delay, cause) = rest.split_once(": ")?;
        Some(Self {
            request: sandbox::summary(request),
            cause: sandbox::summary(cause),
        })
    }
}

impl fmt::Display for FailedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.request, self.cause)
    }
}

/// The first and the last failure of each request that may still be failing.
#[derive(Default)]
pub(super) struct Retries(BTreeMap<String, (Instant, Instant)>);

impl Retries {
    /// Notes a failure, and returns how long that request has been failing.
    pub(super) fn record(&mut self, request: String, now: Instant) -> Duration {
        self.0.retain(|_, (_, last)| now - *last < MAX_RETRY_DELAY);
        let (first, last) = self.0.entry(request).or_insert((now, now));
        *last = now;
        now - *first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_failures_of_one_request_add_up() {
        let (mut retries, start) = (Retries::default(), Instant::now());
        for (request, second, failing) in [("a", 0, 0), ("b", 20, 0), ("a", 30, 30), ("a", 900, 0)]
        {
            let now = start + Duration::from_secs(second);
            assert_eq!(retries.record(request.to_owned(), now).as_secs(), failing);
        }
    }
}
