//! Passes the engine's calls on to orchd, for a limited time.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, StatusCode, header};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use crate::protocol::CONTENT_TYPE;
use crate::systemd;

/// How long the parts of a call may take.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Time that an orchd has to start or to restart. Calls wait for it, but only once: when it has
    /// not come back by then, they are refused at once until it does.
    pub restart: Duration,
    /// Time after which an orchd that is busy with a call has to answer another, trivial one, as
    /// quickly.
    pub sign_of_life: Duration,
    /// Time that a call may take. orchd itself needs at most 10 s for its own start and 10 s for
    /// the managers.
    pub call: Duration,
    /// After a call that took longer than `call`, other calls wait only for a sign of life, for
    /// this time. If no call has tried orchd for this time, it gets the full time to restart again.
    pub pause: Duration,
}

/// An engine with a few containers on cluster networks must be able to stop and start within 30 s.
impl Default for Limits {
    fn default() -> Self {
        Self {
            restart: Duration::from_secs(5),
            sign_of_life: Duration::from_secs(3),
            call: Duration::from_secs(22),
            pause: Duration::from_secs(30),
        }
    }
}

/// Pause before the next attempt to reach an orchd that restarts.
const RETRY: Duration = Duration::from_millis(50);
/// Time that an orchd that did not answer has for a sign of life.
const BRIEF: Duration = Duration::from_millis(200);
/// Time in which systemd has to name the reason why orchd is down. It is short, because the engine
/// waits meanwhile, but longer than the second between two starts of orchd.
const SEARCH_LIMIT: Duration = Duration::from_millis(1500);
/// A call that orchd answers at once.
const PROBE: &str = "/Plugin.Activate";

/// Why orchd does not answer a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// It does not run, for this reason.
    Down(String),
    /// It runs and answers nothing.
    Silent,
    /// It answers, but not this call.
    Stuck,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "containers cannot join cluster networks on this host while orchd is unavailable: ",
        )?;
        match self {
            Self::Down(reason) => f.write_str(reason),
            Self::Silent => f.write_str(systemd::HANGS),
            Self::Stuck => {
                f.write_str("it has not finished an earlier call; see `journalctl -u orchd`")
            }
        }
    }
}

/// What earlier calls have shown.
#[derive(Debug, Clone)]
enum Known {
    Answers,
    Down {
        since: Instant,
        /// When it was tried last.
        tried: Instant,
        /// Why, and when that was found.
        reason: Option<(Instant, String)>,
    },
    Silent,
    StuckUntil(Instant),
}

impl Known {
    /// Since when orchd is down, and why. What was found longer ago than `pause` does not count: it
    /// may have been back since.
    fn outage(self, now: Instant, pause: Duration) -> (Instant, Option<(Instant, String)>) {
        match self {
            Self::Down {
                since,
                tried,
                reason,
            } if now - tried < pause => (since, reason),
            Self::Answers | Self::Down { .. } | Self::Silent | Self::StuckUntil(_) => (now, None),
        }
    }
}

/// The way to orchd.
#[derive(Debug)]
pub struct Relay {
    socket: PathBuf,
    limits: Limits,
    known: Mutex<Known>,
}

impl Relay {
    /// The orchd that listens at `socket`. It need not run yet.
    pub fn new(socket: PathBuf, limits: Limits) -> Self {
        Self {
            socket,
            limits,
            known: Mutex::new(Known::Answers),
        }
    }

    /// Passes a call on, and returns orchd's answer as it is.
    ///
    /// # Errors
    ///
    /// When orchd does not answer in time.
    pub async fn call(&self, path: &str, body: &Bytes) -> Result<(StatusCode, Bytes), Fault> {
        if matches!(self.known(), Known::Silent) && !self.lives(BRIEF).await {
            return Err(Fault::Silent);
        }
        let attempt = self.attempt(path, body, self.is_stuck());
        let answered = match timeout(self.limits.call, attempt).await {
            Ok(answered) => answered,
            Err(_) => Err(Fault::Stuck),
        };
        match &answered {
            // Another call may still hang, and the next ones like it.
            Ok(_) | Err(Fault::Stuck) if self.is_stuck() => {}
            Ok(_) => self.learn(Known::Answers),
            Err(Fault::Silent) => self.learn(Known::Silent),
            Err(Fault::Stuck) => {
                self.learn(Known::StuckUntil(Instant::now() + self.limits.pause));
            }
            // Noted when it was found.
            Err(Fault::Down(_)) => {}
        }
        answered
    }

    /// Passes on a call whose answer is not needed. It does not wait for an orchd that is down, and
    /// only once for one that hangs: a live restore makes such a call for each endpoint.
    pub async fn notify(&self, path: &str, body: &Bytes) {
        if matches!(self.known(), Known::Silent) {
            return;
        }
        let fault = tokio::select! {
            _ = self.exchange(path, body) => return,
            fault = self.lose_patience(true) => fault,
        };
        if fault == Fault::Silent {
            self.learn(Known::Silent);
        }
    }

    fn known(&self) -> Known {
        let known = self.known.lock();
        known.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn learn(&self, latest: Known) {
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = latest;
    }

    /// Whether a call has taken too long lately.
    fn is_stuck(&self) -> bool {
        matches!(self.known(), Known::StuckUntil(end) if Instant::now() < end)
    }

    /// Waits for the answer as long as orchd lives or may come back; in a hurry, only until it has
    /// answered another call first.
    async fn attempt(
        &self,
        path: &str,
        body: &Bytes,
        hurry: bool,
    ) -> Result<(StatusCode, Bytes), Fault> {
        loop {
            let answer = tokio::select! {
                answer = self.exchange(path, body) => answer,
                fault = self.lose_patience(hurry) => return Err(fault),
            };
            // A call whose connection broke is repeated: orchd takes each of them twice.
            match answer {
                Ok(answer) => return Ok(answer),
                Err(error) if is_silence(&error) => return Err(Fault::Silent),
                Err(_) => self.wait_for_restart().await?,
            }
        }
    }

    /// Returns when orchd shows no sign of life, and in a hurry also when it does.
    async fn lose_patience(&self, hurry: bool) -> Fault {
        loop {
            sleep(self.limits.sign_of_life).await;
            if !self.lives(self.limits.sign_of_life).await {
                return Fault::Silent;
            }
            if hurry {
                return Fault::Stuck;
            }
        }
    }

    /// Whether orchd answers anything in time. One that is down is not silent.
    pub(crate) async fn lives(&self, limit: Duration) -> bool {
        match timeout(limit, self.exchange(PROBE, &Bytes::new())).await {
            Ok(Err(error)) => !is_silence(&error),
            Ok(Ok(_)) => true,
            Err(_) => false,
        }
    }

    /// Waits a moment, unless orchd has been away for too long.
    async fn wait_for_restart(&self) -> Result<(), Fault> {
        let now = Instant::now();
        let (since, reason) = self.known().outage(now, self.limits.pause);
        let down = |reason| Known::Down {
            since,
            tried: now,
            reason,
        };
        self.learn(down(reason.clone()));
        if now - since < self.limits.restart {
            sleep(RETRY).await;
            return Ok(());
        }
        if let Some((found, reason)) = reason
            && now - found < self.limits.restart
        {
            return Err(Fault::Down(reason));
        }
        let reason = systemd::why_orchd_is_down(SEARCH_LIMIT).await;
        self.learn(down(Some((now, reason.clone()))));
        Err(Fault::Down(reason))
    }

    /// Sends a call once.
    pub(crate) async fn exchange(
        &self,
        path: &str,
        body: &Bytes,
    ) -> io::Result<(StatusCode, Bytes)> {
        let stream = UnixStream::connect(&self.socket).await?;
        let request = Request::post(path)
            .header(header::HOST, "orchd")
            .header(header::CONTENT_TYPE, CONTENT_TYPE)
            .body(Full::new(body.clone()))
            .map_err(io::Error::other)?;
        let answer = orch_http::exchange(stream, request).await;
        let (head, body) = answer.map_err(io::Error::other)?.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?;
        Ok((head.status, body.to_bytes()))
    }
}

/// Whether a process has the socket and does not take its clients: their queue is full.
fn is_silence(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_of_orchd_counts_as_new_if_the_last_failed_call_is_days_ago() {
        let (pause, monday) = (Duration::from_secs(30), Instant::now());
        let tried = monday + Duration::from_secs(60);
        let known = Known::Down {
            since: monday,
            tried,
            reason: None,
        };
        let soon = tried + Duration::from_secs(29);
        assert_eq!(known.clone().outage(soon, pause), (monday, None));
        let friday = tried + Duration::from_secs(4 * 24 * 3600);
        assert_eq!(known.outage(friday, pause), (friday, None));
    }
}
