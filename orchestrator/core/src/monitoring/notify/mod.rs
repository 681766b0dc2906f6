//! Decides when a receiver gets which message.
//!
//! A message is the difference between the problems and what the receiver was told, so nothing
//! queues up while it is away. What it was told is stored, and the timers are not.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::base::time::Timestamp;
use crate::monitoring::problems::{Findings, Problem, ProblemKey, Severity, Subject};
use crate::objects::Receiver;
use crate::objects::receiver::{Delivery, Format, Incident};
use crate::store::Tx;

/// A problem has ended when it was absent for this long. By then, a new leader has heard from all
/// nodes.
const QUIET: Duration = Duration::from_mins(1);
/// An outage continues through a pause of this length, as while a broken task runs again.
const OUTAGE_GAP: Duration = Duration::from_secs(30);
/// How long news waits for more news.
const GROUP_WAIT: Duration = Duration::from_secs(10);
/// A receiver gets at most this many messages in [`RATE_WINDOW`].
const RATE: usize = 5;
const RATE_WINDOW: Duration = Duration::from_mins(10);
/// Beyond the rate, news of a critical problem waits only this long after the last message.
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
    /// In grace again, before the receiver has learned of its earlier end.
    Relapsed,
    Unannounced,
    Announced,
}

/// What the problems have in common by which one service fails its clients now.
struct Outage {
    since: Timestamp,
    is_announced: bool,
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
                outage: incident.outage.clone(),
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
    pub fn poll(&mut self, findings: &Findings, now: Timestamp) -> Option<Message> {
        if self.format != Format::Heartbeat {
            self.prolong(findings, now);
            self.track(&findings.problems, now);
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
        let mut changed = message.started.iter().chain(&message.resolved);
        sent_within(RATE_WINDOW) < RATE
            || (changed.any(is_critical) && sent_within(CRITICAL_PAUSE) == 0)
    }

    /// Notes which problems go on. An outage does so in any of its forms, and until its service has
    /// shown that it serves.
    fn prolong(&mut self, findings: &Findings, now: Timestamp) {
        let present = BTreeSet::from_iter(findings.problems.iter().map(|it| &it.key));
        let outages = findings.problems.iter().filter_map(|it| it.outage.as_ref());
        let failing = BTreeSet::from_iter(outages.chain(&findings.unproven));
        for (key, (phase, alert)) in &mut self.tracked {
            let outage = alert.problem.outage.as_ref();
            if !present.contains(key) && !outage.is_some_and(|it| failing.contains(it)) {
                continue;
            }
            if *phase == Phase::Announced && has_passed(QUIET, alert.seen_at, now) {
                (*phase, alert.since) = (Phase::Relapsed, now);
            }
            alert.seen_at = now;
        }
    }

    fn track(&mut self, problems: &[Problem], now: Timestamp) {
        let mut outages = BTreeMap::<String, Outage>::new();
        for (phase, alert) in self.tracked.values().filter(|(_, it)| it.seen_at == now) {
            if let Some(service) = &alert.problem.outage {
                let outage = outages.entry(service.clone()).or_insert(Outage {
                    since: alert.since,
                    is_announced: false,
                });
                outage.since = outage.since.min(alert.since);
                outage.is_announced |= *phase == Phase::Announced;
            }
        }
        for problem in problems {
            let key = &problem.key;
            let room = match key.kind.severity() {
                Severity::Critical => MAX_TRACKED,
                Severity::Warning => MAX_TRACKED / 2,
            };
            let outage = problem.outage.as_ref().and_then(|it| outages.get(it));
            // Another leader's clock may have been ahead.
            let began = problem.occurred_at.map_or(now, |at| at.max(now));
            let (mut phase, since) = match self.tracked.get(key) {
                Some((_, alert)) if problem.occurred_at > Some(alert.since) => {
                    (Phase::InGrace, began)
                }
                Some((phase, alert)) => (*phase, alert.since),
                None if key.is_about(Subject::Receiver, &self.name) => continue,
                None if self.tracked.len() >= room => continue,
                None => (Phase::InGrace, outage.map_or(began, |it| it.since)),
            };
            let is_in_grace = matches!(phase, Phase::InGrace | Phase::Relapsed);
            if outage.is_some_and(|it| it.is_announced) {
                phase = Phase::Announced;
            } else if is_in_grace && has_passed(problem.grace, since, now) {
                phase = Phase::Unannounced;
            }
            let alert = Alert {
                problem: problem.clone(),
                since,
                seen_at: now,
            };
            self.tracked.insert(key.clone(), (phase, alert));
        }
        self.tracked.retain(|key, (phase, alert)| {
            let is_paused = key.kind.is_outage() && !has_passed(OUTAGE_GAP, alert.seen_at, now);
            let goes_on = alert.seen_at == now || is_paused;
            if *phase == Phase::Relapsed && !goes_on {
                *phase = Phase::Announced;
            }
            match phase {
                Phase::InGrace => goes_on,
                Phase::Announced if key.kind.is_event() => !has_passed(QUIET, alert.seen_at, now),
                Phase::Announced | Phase::Relapsed | Phase::Unannounced => true,
            }
        });
    }

    fn message(&self, now: Timestamp) -> Message {
        let mut tracked = Vec::from_iter(self.tracked.values());
        tracked.sort_by_key(|(_, alert)| alert.problem.key.kind.severity());
        let mut message = Message::default();
        for (phase, alert) in tracked {
            let list = match phase {
                Phase::InGrace | Phase::Relapsed => continue,
                // Alertmanager takes an alert that is not repeated for resolved.
                Phase::Announced
                    if alert.problem.key.kind.is_event() && !self.format.is_periodic() =>
                {
                    continue;
                }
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
            outage: alert.problem.outage.clone(),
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

/// Sorts the alerts of a list by their causes, so that people get one entry for each.
pub fn by_cause(alerts: &[Alert]) -> Vec<Vec<&Alert>> {
    let mut nodes = BTreeMap::new();
    for problem in alerts.iter().map(|alert| &alert.problem) {
        nodes.extend(problem.outage.as_ref().zip(problem.lost_node.as_ref()));
    }
    let cause_of = |problem: &Problem| {
        let service = problem.outage.as_ref().or_else(|| {
            (problem.key.kind.subject() == Subject::Service).then_some(&problem.key.object)
        });
        let node = problem
            .lost_node
            .as_ref()
            .or_else(|| nodes.get(service?).copied());
        let of_node = node.map(|name| (Subject::Node, name.clone()));
        of_node.or_else(|| Some((Subject::Service, service?.clone())))
    };
    let (mut causes, mut groups) = (Vec::new(), Vec::<Vec<_>>::new());
    for alert in alerts {
        let cause = cause_of(&alert.problem);
        if let Some(index) = causes.iter().position(|it| cause.is_some() && *it == cause) {
            groups[index].push(alert);
        } else {
            causes.push(cause);
            groups.push(vec![alert]);
        }
    }
    groups
}

/// Stores a receiver's delivery, unless it was removed, or replaced by one of the same name.
pub fn record(tx: &mut Tx<'_>, receiver: Receiver) {
    let stored = tx.receiver(&receiver.name).map(|stored| stored.meta);
    if let Some(meta) = stored.filter(|meta| meta.created_at == receiver.meta.created_at) {
        tx.put(Receiver { meta, ..receiver });
    }
}
