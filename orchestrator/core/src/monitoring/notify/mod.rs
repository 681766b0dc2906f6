//! Decides when a receiver gets which message.
//!
//! A message is the difference between the problems and what the receiver was told, so nothing
//! queues up while it is away. What it was told is stored, and the timers are not.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::time::Timestamp;
use crate::monitoring::problems::{Problem, ProblemKey, Severity, Subject};
use crate::objects::Receiver;
use crate::objects::receiver::{Delivery, Format, Incident};
use crate::store::Tx;

/// A problem has ended when it was absent for this long. By then, a new leader has heard from all
/// nodes.
const QUIET: Duration = Duration::from_mins(1);
/// How long news waits for more news.
const GROUP_WAIT: Duration = Duration::from_secs(10);
/// A receiver gets at most this many messages in [`RATE_WINDOW`].
const RATE: usize = 5;
const RATE_WINDOW: Duration = Duration::from_mins(10);
/// Beyond the rate, a new critical problem waits only this long after the last message.
const CRITICAL_PAUSE: Duration = Duration::from_mins(1);
/// Time between the requests of a periodic format.
const PERIOD: Duration = Duration::from_mins(1);
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_mins(5);
const LONGEST_RETRY_AFTER: Duration = Duration::from_hours(1);
/// Failures in a row from which a receiver counts as failing.
const FAILURES: u32 = 3;
/// Bounds the stored record. Further problems wait for room; warnings get only half of it.
const MAX_TRACKED: usize = 1000;

/// A problem in a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    /// The problem as it was last seen.
    pub problem: Problem,
    /// When it was first seen.
    pub since: Timestamp,
    /// When it was last seen.
    pub seen_at: Timestamp,
}

/// What to send. Each list has the critical problems first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// Problems that the receiver does not know yet.
    pub started: Vec<Alert>,
    /// Those that it knows.
    pub ongoing: Vec<Alert>,
    /// Those that have ended, even if it has missed their beginning.
    pub resolved: Vec<Alert>,
}

/// Why a message has not arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// For users. It has no part of the URL.
    pub error: String,
    /// The pause that the receiver has asked for.
    pub retry_after: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    InGrace,
    Unannounced,
    Announced,
}

/// The leader's state for one receiver.
#[derive(Debug)]
pub struct Outbox {
    name: String,
    format: Format,
    tracked: BTreeMap<ProblemKey, (Phase, Alert)>,
    sent_at: Vec<Timestamp>,
    error: Option<String>,
    news_since: Option<Timestamp>,
    attempted_at: Option<Timestamp>,
    failures: u32,
    /// The pause after the last attempt; zero unless that has failed.
    backoff: Duration,
}

/// Also true if the clock was set back to before `start`.
fn has_passed(span: Duration, start: Timestamp, now: Timestamp) -> bool {
    start.awaited(span, now).is_none()
}

impl Outbox {
    /// Continues where the previous leader has stopped.
    pub fn resume(receiver: &Receiver, now: Timestamp) -> Self {
        let tracked = receiver.delivery.incidents.iter().map(|incident| {
            let key = &incident.key;
            let problem = Problem {
                key: key.clone(),
                ..Problem::new(key.kind, "", "")
            };
            let phase = if incident.is_announced {
                Phase::Announced
            } else {
                Phase::Unannounced
            };
            (
                key.clone(),
                (
                    phase,
                    Alert {
                        problem,
                        since: incident.since,
                        seen_at: now,
                    },
                ),
            )
        });
        Self {
            name: receiver.name.clone(),
            format: receiver.format,
            tracked: tracked.collect(),
            sent_at: receiver.delivery.sent_at.clone(),
            error: receiver.delivery.error.clone(),
            news_since: None,
            attempted_at: None,
            failures: 0,
            backoff: Duration::ZERO,
        }
    }

    /// Takes the current problems, and returns the message that is due.
    pub fn poll(&mut self, problems: &[Problem], now: Timestamp) -> Option<Message> {
        if self.format != Format::Heartbeat {
            self.track(problems, now);
        }
        let message = self.message(now);
        self.news_since = message.has_news().then(|| self.news_since.unwrap_or(now));
        let is_periodic = self.format.is_periodic();
        if !is_periodic && !message.has_news() {
            // Nothing is undelivered, and no request would show that the receiver is back.
            self.error = None;
        }
        let has_paused = |span| self.attempted_at.is_none_or(|at| has_passed(span, at, now));
        let is_news_due = self.is_within_rate(&message, now)
            && self
                .news_since
                .is_some_and(|since| has_passed(GROUP_WAIT, since, now));
        let is_repeat_due = is_periodic && (self.failures > 0 || has_paused(PERIOD));
        (has_paused(self.backoff) && (is_news_due || is_repeat_due)).then_some(message)
    }

    fn is_within_rate(&self, message: &Message, now: Timestamp) -> bool {
        let sent_within = |span| {
            let times = self.sent_at.iter();
            times.filter(|at| !has_passed(span, **at, now)).count()
        };
        let is_critical = |alert: &Alert| alert.problem.key.kind.severity() == Severity::Critical;
        sent_within(RATE_WINDOW) < RATE
            || (message.started.iter().any(is_critical) && sent_within(CRITICAL_PAUSE) == 0)
    }

    fn track(&mut self, problems: &[Problem], now: Timestamp) {
        for problem in problems {
            let key = &problem.key;
            let room = match key.kind.severity() {
                Severity::Critical => MAX_TRACKED,
                Severity::Warning => MAX_TRACKED / 2,
            };
            // Another leader's clock may have been ahead.
            let began = problem.occurred_at.map_or(now, |at| at.max(now));
            let (mut phase, since) = match self.tracked.get(key) {
                Some((_, alert)) if problem.occurred_at > Some(alert.since) => {
                    (Phase::InGrace, began)
                }
                Some((phase, alert)) => (*phase, alert.since),
                None if key.is_about(Subject::Receiver, &self.name) => continue,
                None if self.tracked.len() >= room => continue,
                None => (Phase::InGrace, began),
            };
            if phase == Phase::InGrace && has_passed(problem.grace, since, now) {
                phase = Phase::Unannounced;
            }
            let alert = Alert {
                problem: problem.clone(),
                since,
                seen_at: now,
            };
            self.tracked.insert(key.clone(), (phase, alert));
        }
        self.tracked.retain(|key, (phase, alert)| match phase {
            Phase::InGrace => alert.seen_at == now,
            Phase::Announced if key.kind.is_event() => !has_passed(QUIET, alert.seen_at, now),
            Phase::Announced | Phase::Unannounced => true,
        });
    }

    fn message(&self, now: Timestamp) -> Message {
        let mut tracked = Vec::from_iter(self.tracked.values());
        tracked.sort_by_key(|(_, alert)| alert.problem.key.kind.severity());
        let mut message = Message::default();
        for (phase, alert) in tracked {
            let list = match phase {
                Phase::InGrace => continue,
                Phase::Unannounced if alert.problem.key.kind.is_event() => &mut message.started,
                _ if has_passed(QUIET, alert.seen_at, now) => &mut message.resolved,
                Phase::Unannounced => &mut message.started,
                Phase::Announced => &mut message.ongoing,
            };
            list.push(alert.clone());
        }
        message
    }

    /// The receiver has accepted the message of the last poll.
    pub fn delivered(&mut self, message: &Message, now: Timestamp) {
        for alert in &message.started {
            self.tracked
                .insert(alert.problem.key.clone(), (Phase::Announced, alert.clone()));
        }
        for alert in &message.resolved {
            self.tracked.remove(&alert.problem.key);
        }
        if message.has_news() {
            self.sent_at.push(now);
            self.sent_at
                .drain(..self.sent_at.len().saturating_sub(RATE));
        }
        (self.attempted_at, self.news_since) = (Some(now), None);
        (self.failures, self.backoff, self.error) = (0, Duration::ZERO, None);
    }

    /// The message of the last poll has not arrived.
    pub fn failed(&mut self, failure: Failure, now: Timestamp) {
        let longest = if self.format.is_periodic() {
            PERIOD
        } else {
            LONGEST_RETRY
        };
        let asked = failure.retry_after.min(LONGEST_RETRY_AFTER);
        self.backoff = (self.backoff * 2).clamp(FIRST_RETRY, longest).max(asked);
        self.attempted_at = Some(now);
        self.failures += 1;
        // Later errors may differ each time, and must not cause writes.
        if self.failures >= FAILURES && self.error.is_none() {
            self.error = Some(failure.error);
        }
    }

    /// What the next leader has to know.
    pub fn delivery(&self) -> Delivery {
        let lasting = self
            .tracked
            .values()
            .filter(|(phase, _)| *phase != Phase::InGrace);
        let incidents = lasting.map(|(phase, alert)| Incident {
            key: alert.problem.key.clone(),
            since: alert.since,
            is_announced: *phase == Phase::Announced,
        });
        Delivery {
            incidents: incidents.collect(),
            sent_at: self.sent_at.clone(),
            error: self.error.clone(),
        }
    }
}

impl Message {
    fn has_news(&self) -> bool {
        !self.started.is_empty() || !self.resolved.is_empty()
    }
}

/// Stores a receiver's delivery, unless it was removed, or replaced by one of the same name.
pub fn record(tx: &mut Tx<'_>, receiver: Receiver) {
    let stored = tx.receiver(&receiver.name).map(|stored| stored.meta);
    if let Some(meta) = stored.filter(|meta| meta.created_at == receiver.meta.created_at) {
        tx.put(Receiver { meta, ..receiver });
    }
}
