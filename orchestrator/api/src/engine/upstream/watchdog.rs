//! Tells a hung engine from a busy one, for requests that can do without it.
//!
//! While such a request waits, the engine is pinged. One that answers no ping counts as hung until
//! it does, so only the first request of an outage waits for a timeout.

use std::time::Duration;

use http::Method;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Upstream, UpstreamError};

/// Interval of pings while something waits for the engine.
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// An engine that leaves a ping unanswered for this long hangs.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

impl Upstream {
    /// The output of `work`, or an error as soon as the engine is known to hang.
    pub async fn unless_hung<T>(&self, work: impl Future<Output = T>) -> Result<T, UpstreamError> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            limit = self.hangs() => Err(self.silent(limit)),
        }
    }

    /// [`unless_hung`](Self::unless_hung) with a timeout: a deadlocked engine may answer pings.
    pub async fn optional<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, UpstreamError> {
        let done = timeout(limit, self.unless_hung(work)).await;
        done.unwrap_or_else(|_| Err(self.silent(limit)))
    }

    /// An [`optional`](Self::optional) [`get`](Self::get).
    pub async fn get_unless_hung(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<Value, UpstreamError> {
        self.optional(limit, self.get(path)).await?
    }

    /// Whether the engine answers a ping.
    pub async fn is_up(&self) -> bool {
        self.unless_hung(self.ping()).await.flatten().is_ok()
    }

    /// Waits until the engine answers a ping.
    pub async fn wait_until_up(&self) {
        while !self.is_up().await {
            sleep(PING_INTERVAL).await;
        }
    }

    async fn ping(&self) -> Result<(), UpstreamError> {
        self.send(self.bare(Method::GET, "/_ping")?).await.map(drop)
    }

    fn silent(&self, limit: Duration) -> UpstreamError {
        let socket = self.name();
        UpstreamError::Silent { socket, limit }
    }

    /// Waits until the engine hangs, and returns for how long it has been silent.
    async fn hangs(&self) -> Duration {
        let mut pinged = self.pinged.subscribe();
        loop {
            let pending = *pinged.borrow_and_update();
            let Some(since) = pending else {
                sleep(PING_INTERVAL).await;
                self.start_ping();
                continue;
            };
            if timeout_at(since + PING_TIMEOUT, pinged.changed())
                .await
                .is_err()
            {
                return since.elapsed();
            }
        }
    }

    /// Pings in the background until the engine answers or dies, unless that is under way.
    fn start_ping(&self) {
        let is_first = self.pinged.send_if_modified(|since| {
            let is_first = since.is_none();
            since.get_or_insert_with(Instant::now);
            is_first
        });
        if is_first {
            let upstream = self.clone();
            tokio::spawn(async move {
                while timeout(2 * PING_TIMEOUT, upstream.ping()).await.is_err() {}
                upstream.pinged.send_replace(None);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hung_engine_is_waited_for_once_and_a_slow_one_as_long_as_it_answers_pings() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("docker.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let upstream = Upstream::new(&socket);
        assert!(!upstream.is_up().await);
        let slow_request = || upstream.unless_hung(sleep(2 * PING_INTERVAL));
        assert!(slow_request().await.is_err());

        tokio::spawn(async move { axum::serve(listener, axum::Router::new()).await });
        let mut pinged = upstream.pinged.subscribe();
        pinged.wait_for(Option::is_none).await.unwrap();
        assert!(slow_request().await.is_ok());
    }
}
