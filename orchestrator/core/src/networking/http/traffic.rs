//! The requests and errors of each route.
//!
//! A node turns its proxies' counters into the history of five minutes, and sends all of that with
//! each sample. So the leader keeps no history, and an election loses none.

use std::collections::{BTreeMap, VecDeque};
use std::ops::AddAssign;
use std::time::Duration;

use crate::usage::{PERIOD, Reports, RouteSample};

/// Limits a node's sample. The routes with the most errors, and then requests, come first.
const MAX_ROUTES: usize = 1000;
/// An interval is bad if one of this many requests fails. That includes one broken task of three.
const BAD_SHARE: u64 = 4;
/// A failure lasts if its bad intervals span this many.
const LASTING_INTERVALS: usize = 4;
/// Fewer errors say little about a site.
const MIN_ERRORS: u64 = 5;

/// A number of responses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// All of them.
    pub requests: u64,
    /// Those with a 5xx status.
    pub errors: u64,
    /// Those that the client gave up before any response. Only a proxy's counters have these.
    pub abandoned: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.abandoned = self.abandoned.saturating_add(other.abandoned);
    }
}

impl Counts {
    /// `None` if the counters were reset in between.
    fn since(self, earlier: Self) -> Option<Self> {
        Some(Self {
            requests: self.requests.checked_sub(earlier.requests)?,
            errors: self.errors.checked_sub(earlier.errors)?,
            abandoned: self.abandoned.checked_sub(earlier.abandoned)?,
        })
    }

    /// Visitors leave a healthy site too, so that is an error only if no request has succeeded.
    fn with_hangs_as_errors(mut self) -> Self {
        if self.errors.saturating_add(self.abandoned) >= self.requests {
            self.errors = self.requests;
        }
        self
    }
}

/// The responses of one proxy, by location.
pub type Counters = BTreeMap<String, Counts>;

impl RouteSample {
    fn intervals(&self) -> impl Iterator<Item = Counts> {
        let pairs = self.requests.into_iter().zip(self.errors);
        pairs.map(|(requests, errors)| Counts {
            requests,
            errors,
            abandoned: 0,
        })
    }

    fn count(&mut self, interval: usize, counts: Counts) {
        self.requests[interval] = self.requests[interval].saturating_add(counts.requests);
        self.errors[interval] = self.errors[interval].saturating_add(counts.errors);
    }

    /// The sum of its five minutes.
    pub fn total(&self) -> Counts {
        let mut total = Counts::default();
        self.intervals().for_each(|counts| total += counts);
        total
    }

    /// The intervals since the last good one, the latest first, with their indexes. Those without
    /// requests are neither good nor bad.
    fn bad_intervals(&self) -> impl Iterator<Item = (usize, Counts)> {
        let all = self.intervals().enumerate();
        all.filter(|(_, counts)| counts.requests > 0)
            .take_while(|(_, counts)| counts.errors >= counts.requests.div_ceil(BAD_SHARE))
    }

    /// Whether its latest requests have failed.
    pub(crate) fn ends_badly(&self) -> bool {
        self.bad_intervals().next().is_some()
    }

    /// Their responses, if they show a lasting failure, and one of them is within `uptime`.
    pub(crate) fn failure(&self, uptime: Duration) -> Option<Counts> {
        let (mut sum, mut latest, mut span) = (Counts::default(), None, 0);
        for (index, counts) in self.bad_intervals() {
            sum += counts;
            span = index + 1 - *latest.get_or_insert(index);
        }
        let is_current = latest? < interval_at(uptime);
        (is_current && span >= LASTING_INTERVALS && sum.errors >= MIN_ERRORS).then_some(sum)
    }
}

fn interval_at(age: Duration) -> usize {
    (age.as_secs() / RouteSample::INTERVAL.as_secs()) as usize
}

/// The sum of all nodes for a location. `None` if no proxy has metrics.
pub fn of_route(reports: &Reports, location: &str) -> Option<RouteSample> {
    let mut sum = None::<RouteSample>;
    for routes in reports
        .values()
        .filter_map(|report| report.sample.routes.as_ref())
    {
        let sum = sum.get_or_insert_default();
        let intervals = routes
            .get(location)
            .into_iter()
            .flat_map(RouteSample::intervals);
        for (index, counts) in intervals.enumerate() {
            sum.count(index, counts);
        }
    }
    sum
}

/// What a node remembers of its proxies' counters. Times are those of a monotonic clock.
#[derive(Debug, Default)]
pub struct History {
    /// The last reading of each proxy, by container.
    readings: BTreeMap<String, Counters>,
    /// What each reading has added, the oldest first.
    increases: VecDeque<(Duration, Counters)>,
}

impl History {
    /// Takes a reading of each running proxy, or `None` if that has failed. A proxy's first reading
    /// adds nothing, because its requests may be of any age.
    pub fn record(&mut self, readings: BTreeMap<String, Option<Counters>>, now: Duration) {
        self.readings
            .retain(|proxy, _| readings.contains_key(proxy));
        for (proxy, counters) in readings {
            let Some(counters) = counters else { continue };
            let earlier = self.readings.get(&proxy).unwrap_or(&counters);
            let increases = counters.iter().filter_map(|(location, &counts)| {
                let before = earlier.get(location).copied().unwrap_or_default();
                let increase = counts
                    .since(before)
                    .unwrap_or(counts)
                    .with_hangs_as_errors();
                (increase.requests > 0).then(|| (location.clone(), increase))
            });
            self.increases.push_back((now, increases.collect()));
            self.readings.insert(proxy, counters);
        }
        self.increases
            .retain(|(at, _)| Self::interval(*at, now).is_some());
    }

    /// A reading has the requests of the period before it, so the middle of that decides.
    fn interval(at: Duration, now: Duration) -> Option<usize> {
        let index = interval_at(now.saturating_sub(at) + PERIOD / 2);
        (index < RouteSample::INTERVALS).then_some(index)
    }

    /// The routes with recent requests. `None` without a recent reading.
    pub fn sample(&self, now: Duration) -> Option<BTreeMap<String, RouteSample>> {
        let mut routes = None::<BTreeMap<&String, RouteSample>>;
        for (at, increases) in &self.increases {
            let Some(index) = Self::interval(*at, now) else {
                continue;
            };
            let routes = routes.get_or_insert_default();
            for (location, counts) in increases {
                routes.entry(location).or_default().count(index, *counts);
            }
        }
        let mut routes = Vec::from_iter(routes?);
        routes.sort_by_cached_key(|(_, route)| (route.total().errors, route.total().requests));
        let busiest = routes.into_iter().rev().take(MAX_ROUTES);
        Some(
            busiest
                .map(|(location, route)| (location.clone(), route))
                .collect(),
        )
    }
}
