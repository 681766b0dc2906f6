//! When the leader works on a certificate, and what it records about that.
//!
//! The limits are those of Let's Encrypt: <https://letsencrypt.org/docs/rate-limits/>.

use std::ops::Range;
use std::time::Duration;

use super::certificates::{source, wanted};
use crate::base::refusal::ControlError;
use crate::base::time::Timestamp;
use crate::objects::http::certificate::{Failure, Issued, Issuer, Leaf, Order, Source};
use crate::objects::{Certificate, HostName};
use crate::store::{State, Tx};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
/// The CA allows a name five failed validations in an hour. One is left for other clients.
const REJECTIONS_PER_HOUR: usize = 4;
/// Characters of a CA's or a hook's message that are stored.
const MAX_MESSAGE: usize = 800;

/// Work on one certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// The certificate.
    pub name: HostName,
    /// How it is obtained.
    pub issuer: Issuer,
    /// From where.
    pub source: Source,
    /// What to do.
    pub action: Action,
}

/// What a [`Job`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Get the next certificate.
    Issue,
    /// Ask the CA when to renew the current one (RFC 9773).
    CheckRenewal,
}

/// What a job has achieved.
#[derive(Debug)]
pub enum Progress {
    /// The CA has accepted an order.
    Ordered(Order),
    /// There is a new certificate.
    Issued(Leaf),
    /// The CA suggests to renew in this window, if it has responded, and to ask again later.
    Advised(Option<Range<Timestamp>>, Duration),
    /// The CA offers no renewal information.
    NoAdvice,
    /// It has failed for this reason.
    Failed(Setback, String),
}

/// The kind of a failure, which decides when the next attempt comes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setback {
    /// The leader's own request for the name did not reach the proxy. That only delays the order,
    /// because many routers cannot reach their own public address.
    NameUnreachable,
    /// Nothing was refused: the CA is down, for example. The order continues.
    Interrupted,
    /// The order is over.
    Rejected {
        /// Whether the leader's own request had failed too.
        awaits_name: bool,
    },
    /// The CA asks to wait for this long.
    RateLimited(Duration),
    /// A secret's certificate becomes valid after this time.
    NotYetValid(Duration),
}

/// The next job of each certificate, with its time.
pub fn schedule(state: &State, now: Timestamp) -> Vec<(Timestamp, Job)> {
    let mut certificates = wanted(state);
    certificates.retain(|certificate| {
        certificate.issuer != Issuer::Http || state.proxy_network().is_some()
    });
    let next = |certificate: &Certificate| {
        let source = source(state, &certificate.issuer).ok()?;
        let (time, action) = next_action(certificate, &source, now)?;
        let (name, issuer) = (certificate.name.clone(), certificate.issuer.clone());
        Some((
            time,
            Job {
                name,
                issuer,
                source,
                action,
            },
        ))
    };
    certificates.into_iter().filter_map(next).collect()
}

fn next_action(
    certificate: &Certificate,
    source: &Source,
    now: Timestamp,
) -> Option<(Timestamp, Action)> {
    let issued = certificate
        .issued
        .as_ref()
        .filter(|issued| issued.source == *source);
    let mut time = issued.map_or(Some(now), |issued| issued.renew_at)?;
    let check_at = issued.and_then(|issued| issued.check_at);
    if let Some(check_at) = check_at.filter(|check_at| now.max(*check_at) < time) {
        return Some((check_at, Action::CheckRenewal));
    }
    let failure = certificate
        .failure
        .as_ref()
        .filter(|failure| failure.source == *source);
    // With `awaits_name`, the job itself waits, and watches the name meanwhile.
    if let Some(failure) = failure.filter(|failure| !failure.awaits_name) {
        time = time.max(failure.retry_at);
    }
    if let (Source::Acme(_), Some(oldest)) =
        (source, certificate.rejections.get(REJECTIONS_PER_HOUR - 1))
    {
        time = time.max(*oldest + HOUR);
    }
    Some((time, Action::Issue))
}

/// Records a job's progress. Fails if the certificate was removed or has another source by now.
pub fn record(tx: &mut Tx<'_>, job: &Job, progress: Progress) -> Result<(), ControlError> {
    let is_current = source(tx, &job.issuer).as_ref() == Ok(&job.source);
    let found = tx
        .certificate(&job.name)
        .filter(|found| is_current && found.issuer == job.issuer);
    let mut certificate = Certificate::clone(found.ok_or(ControlError::OutOfSequence)?);
    let (now, random) = (tx.now(), tx.random() as u64);
    match (progress, &mut certificate.issued) {
        (Progress::Ordered(order), _) => certificate.order = Some(order),
        (Progress::Issued(leaf), current) => {
            *current = Some(issued(leaf, &job.source, now));
            (certificate.order, certificate.failure) = (None, None);
        }
        (Progress::Advised(window, delay), Some(issued)) => {
            issued.check_at = Some(now + delay.clamp(MINUTE, 24 * HOUR));
            if let Some(window) = window {
                follow_advice(issued, &window, random);
            }
        }
        (Progress::NoAdvice, Some(issued)) => issued.check_at = None,
        (Progress::Advised(..) | Progress::NoAdvice, None) => {}
        (Progress::Failed(setback, message), _) => {
            fail(&mut certificate, job, setback, &message, now)
        }
    }
    tx.put(certificate);
    Ok(())
}

/// Renewal is at two thirds of the lifetime. Both times count from now at the earliest, so that
/// neither a wrong clock nor wrong advice makes the leader order in a loop.
fn issued(leaf: Leaf, source: &Source, now: Timestamp) -> Issued {
    let lifetime = leaf.not_after.since(leaf.not_before);
    let earliest = now + (lifetime / 6).clamp(Duration::from_secs(1), 6 * HOUR);
    let renew_at = leaf.not_after.before(lifetime / 3).max(earliest);
    Issued {
        name_check: None,
        renew_at: (!matches!(source, Source::Secret(_))).then_some(renew_at),
        check_at: matches!(source, Source::Acme(_)).then_some(earliest),
        source: source.clone(),
        is_expired: leaf.not_after <= now,
        leaf,
    }
}

/// Chooses a random time in the window, which spreads the CA's load, but leaves time for failures.
fn follow_advice(issued: &mut Issued, window: &Range<Timestamp>, random: u64) {
    if window.is_empty() || issued.renew_at.is_some_and(|time| window.contains(&time)) {
        return;
    }
    let offset = random % (window.end.as_nanos() - window.start.as_nanos());
    let leaf = &issued.leaf;
    let latest = leaf
        .not_after
        .before(leaf.not_after.since(leaf.not_before) / 6);
    issued.renew_at = Some((window.start + Duration::from_nanos(offset)).min(latest));
}

fn fail(certificate: &mut Certificate, job: &Job, setback: Setback, message: &str, now: Timestamp) {
    let earlier = certificate
        .failure
        .take()
        .filter(|failure| failure.source == job.source);
    let count = earlier.map_or(0, |failure| failure.count);
    let backoff = |first: Duration, factor: u32| first.saturating_mul(factor.saturating_pow(count));
    let (delay, awaits_name) = match setback {
        Setback::NameUnreachable => (MINUTE, true),
        Setback::Interrupted => (backoff(Duration::from_secs(2), 2).min(15 * MINUTE), false),
        Setback::NotYetValid(delay) => (delay, false),
        Setback::RateLimited(delay) => (delay.clamp(MINUTE, 7 * 24 * HOUR), false),
        Setback::Rejected { awaits_name } => {
            certificate.order = None;
            certificate.rejections.insert(0, now);
            certificate.rejections.truncate(REJECTIONS_PER_HOUR);
            // The first retry is early: the CA's request may just have met a failing node.
            (
                backoff(Duration::from_secs(15), 4).min(6 * HOUR),
                awaits_name,
            )
        }
    };
    let message = message.replace(char::is_control, " ");
    certificate.failure = Some(Failure {
        source: job.source.clone(),
        message: message.chars().take(MAX_MESSAGE).collect(),
        count: count.saturating_add(1),
        retry_at: now + delay,
        awaits_name,
    });
}
