//! Stopping a container: its stop signal, its grace period, SIGKILL.
//!
//! A program may take a second signal as an order to end at once. So when a container is stopped
//! again, for instance by a restarted orchd, it only gets the rest of its grace period.

use std::collections::HashMap;
use std::str::FromStr as _;
use std::time::{Duration, SystemTime};

use bollard::models::EventMessage;
use bollard::query_parameters::{
    EventsOptionsBuilder, InspectContainerOptions, KillContainerOptions, StopContainerOptions,
    StopContainerOptionsBuilder, WaitContainerOptions,
};
use futures_util::StreamExt as _;
use nix::sys::signal::Signal;

use super::container::grace_seconds;
use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError};

/// Time between the stop signal and SIGKILL when the spec names none, on engines without an option
/// for it (`default-stop-timeout`, since 29.7).
pub(super) const DEFAULT_GRACE: Duration = Duration::from_secs(10);
/// The longest value of that option that counts here. The engine does not report the value.
const LONGEST_DEFAULT: Duration = Duration::from_secs(3600);
/// The minor version of the API since which a stop can name its signal.
const NAMED_SIGNAL: u16 = 42;
/// Does nothing to a process that runs.
const NO_SIGNAL: &str = "SIGCONT";

impl Engine {
    /// Stops a container: its stop signal, then SIGKILL after `grace`, or else after the period
    /// that it was created with. A container that does not run or does not exist is fine.
    pub async fn stop_container(
        &self,
        id: &str,
        grace: Option<Duration>,
    ) -> Result<(), EngineError> {
        let known = match grace {
            Some(grace) => Some(grace),
            None => self.is_before(NAMED_SIGNAL).await?.then_some(DEFAULT_GRACE),
        };
        let longest = known.unwrap_or(LONGEST_DEFAULT);
        let docker = self.docker(longest.saturating_add(CALL_TIMEOUT))?;
        let is_stopping = self.is_stopping_for(id, longest).await?;
        let stopped = match (is_stopping, known) {
            (Some(passed), Some(grace)) => {
                let mut end = docker.wait_container(id, None::<WaitContainerOptions>);
                let left = grace.saturating_sub(passed);
                // The library reports an exit code as an error, which does not matter here.
                if tokio::time::timeout(left, end.next()).await.is_ok() {
                    return Ok(());
                }
                docker
                    .kill_container(id, None::<KillContainerOptions>)
                    .await
            }
            // The engine still counts the time since the first signal. If it was restarted since,
            // this lets it begin again.
            (Some(_), None) => {
                let options = StopContainerOptionsBuilder::new().signal(NO_SIGNAL).build();
                docker.stop_container(id, Some(options)).await.map(drop)
            }
            (None, _) => {
                let seconds = |grace| i32::try_from(grace_seconds(grace)).unwrap_or(i32::MAX);
                let options = StopContainerOptions {
                    t: grace.map(seconds),
                    signal: None,
                };
                docker.stop_container(id, Some(options)).await.map(drop)
            }
        };
        found(stopped.map_err(self.error())).map(drop)
    }

    /// Sends SIGKILL. A container that does not run or does not exist is fine.
    pub async fn kill_container(&self, id: &str) -> Result<(), EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let killed = docker.kill_container(id, None::<KillContainerOptions>);
        match killed.await.map_err(self.error()) {
            Err(EngineError::Conflict(_)) => Ok(()),
            result => found(result).map(drop),
        }
    }

    /// How long ago a container got its stop signal, if it is still in its grace period and has not
    /// started again since. The engine remembers its last 256 events.
    pub(super) async fn is_stopping_for(
        &self,
        id: &str,
        grace: Duration,
    ) -> Result<Option<Duration>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let seen = docker.inspect_container(id, None::<InspectContainerOptions>);
        let Some(container) = found(seen.await.map_err(self.error()))? else {
            return Ok(None);
        };
        let signal = container.config.and_then(|config| config.stop_signal);
        let Some(signal) = stop_signal(signal.as_deref()) else {
            return Ok(None);
        };
        let now = SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let filters = HashMap::from([
            ("type", vec!["container"]),
            ("event", vec!["kill", "start"]),
            ("container", vec![id]),
        ]);
        let time = |at: Duration| format!("{}.{:09}", at.as_secs(), at.subsec_nanos());
        let options = EventsOptionsBuilder::new()
            .since(&time(now.saturating_sub(grace)))
            .until(&time(now))
            .filters(&filters)
            .build();
        let mut events = docker.events(Some(options));
        let mut first = None;
        while let Some(event) = events.next().await {
            let event = event.map_err(self.error())?;
            first = after(first, &event, signal);
        }
        Ok(first.map(|at| now.saturating_sub(at)))
    }
}

/// When a container that runs got that signal first, given what was known before this event.
fn after(first: Option<Duration>, event: &EventMessage, signal: i32) -> Option<Duration> {
    match event.action.as_deref() {
        Some("start") => None,
        _ => first.or(sent(event, signal)),
    }
}

/// When a container got that signal, since 1970, if this event reports it.
fn sent(event: &EventMessage, signal: i32) -> Option<Duration> {
    let attributes = event.actor.as_ref()?.attributes.as_ref()?;
    let reported: i32 = attributes.get("signal")?.parse().ok()?;
    let at = Duration::from_nanos(event.time_nano?.try_into().ok()?);
    (reported == signal).then_some(at)
}

/// The number of the signal that stops a container with this configuration; `None` if there is no
/// such signal.
pub(super) fn stop_signal(configured: Option<&str>) -> Option<i32> {
    number(
        configured
            .filter(|signal| !signal.is_empty())
            .unwrap_or("SIGTERM"),
    )
}

/// The number of a signal as users write it: `SIGTERM`, `TERM`, `15` or `SIGRTMIN+3`.
fn number(signal: &str) -> Option<i32> {
    // The engine's numbers of the first and the last real-time signal (moby/sys, package `signal`).
    const MIN: i32 = 34;
    const MAX: i32 = 64;
    let name = signal.to_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    let distance = |text: &str| match text {
        "" => Some(0),
        text => text.parse::<i32>().ok(),
    };
    if let Some(above) = name.strip_prefix("RTMIN") {
        return Some(MIN + distance(above)?);
    }
    if let Some(below) = name.strip_prefix("RTMAX") {
        return Some(MAX + distance(below)?);
    }
    let by_name = || Signal::from_str(&format!("SIG{name}")).ok();
    name.parse().ok().or_else(|| Some(by_name()? as i32))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::http::Uri;
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;

    /// The calls for ending a container that an engine gets from orchd, when the container got
    /// SIGQUIT this long ago.
    async fn calls(grace: Option<Duration>, passed: Duration, ends: bool) -> Vec<String> {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("docker.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let calls = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&calls);
        let at = SystemTime::now() - passed;
        let at = at.duration_since(SystemTime::UNIX_EPOCH).unwrap();
        let answer = async move |uri: Uri| {
            let call = uri.path().rsplit('/').next().unwrap_or_default();
            match call {
                "json" => Json(json!({ "Config": { "StopSignal": "SIGQUIT" } })),
                "events" => {
                    let event = |signal: i32| {
                        json!({
                            "Action": "kill",
                            "Actor": { "Attributes": { "signal": signal.to_string() } },
                            "timeNano": u64::try_from(at.as_nanos()).unwrap(),
                        })
                    };
                    // An engine returns no events from before the requested time.
                    let is_old = passed > grace.unwrap_or(LONGEST_DEFAULT);
                    Json(if is_old { event(1) } else { event(3) })
                }
                "wait" if !ends => std::future::pending().await,
                "_ping" => Json(json!("OK")),
                "version" => Json(json!({ "ApiVersion": "1.53" })),
                _ => {
                    let query = uri
                        .query()
                        .filter(|query| !query.is_empty())
                        .map_or(String::new(), |query| format!("?{query}"));
                    recorded.lock().unwrap().push(format!("{call}{query}"));
                    Json(json!({ "StatusCode": 0 }))
                }
            }
        };
        let app = Router::new().fallback(answer);
        let serving = tokio::spawn(async move { axum::serve(listener, app).await });
        let stopped = Engine::new(&socket).stop_container("c", grace).await;
        serving.abort();
        stopped.unwrap();
        calls.lock().unwrap().clone()
    }

    const GRACE: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn second_stop_in_the_grace_period_sends_no_second_signal_but_kills_at_its_end() {
        let grace = Some(GRACE);
        assert_eq!(calls(grace, GRACE * 2, true).await, ["stop?t=20"]);
        assert_eq!(calls(grace, GRACE / 2, true).await, ["wait"]);
        let nearly = GRACE - Duration::from_millis(100);
        assert_eq!(calls(grace, nearly, false).await, ["kill"]);
    }

    #[tokio::test]
    async fn second_stop_with_the_engines_default_grace_period_sends_no_second_stop_signal() {
        assert_eq!(calls(None, LONGEST_DEFAULT * 2, true).await, ["stop"]);
        // The engine's default grace period is 10 s, which have passed, but an option of the engine
        // may have set a longer one.
        let second = calls(None, GRACE, true).await;
        assert_eq!(second, ["stop?signal=SIGCONT"]);
    }

    #[test]
    fn container_that_started_again_after_a_stop_signal_does_not_count_as_stopping() {
        let event = |action: &str, at: u64| -> EventMessage {
            let attributes = json!({ "Attributes": { "signal": "15" } });
            let event = json!({ "Action": action, "Actor": attributes, "timeNano": at });
            serde_json::from_value(event).unwrap()
        };
        let stopping = |events: &[EventMessage]| {
            let events = events.iter();
            events.fold(None, |first, event| after(first, event, 15))
        };
        let restart = [event("kill", 1), event("start", 2)];
        assert_eq!(stopping(&restart), None);
        let [kill, start] = restart;
        let again = [kill, start, event("kill", 3), event("kill", 4)];
        assert_eq!(stopping(&again), Some(Duration::from_nanos(3)));
    }

    #[test]
    fn signals_are_known_by_name_and_number() {
        let signals = ["SIGTERM", "term", "15", "SIGRTMIN+3", "RTMAX-1", "no"];
        let numbers = [Some(15), Some(15), Some(15), Some(37), Some(63), None];
        assert_eq!(signals.map(number), numbers);
        assert_eq!([None, Some("")].map(stop_signal), [Some(15), Some(15)]);
    }
}
