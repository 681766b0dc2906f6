//! Limits the log lines about DNS queries that network policy refuses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_secs(600);
/// The names of one service that are logged in a period.
const NAMES: usize = 20;

/// The names that were logged in the current period, by service.
#[derive(Default)]
pub struct Refusals {
    since: Option<Instant>,
    logged: BTreeMap<String, BTreeSet<String>>,
}

impl Refusals {
    /// Notes a refusal, and returns whether to log it.
    pub fn admit(&mut self, service: &str, name: &str, now: Instant) -> bool {
        if self.since.is_none_or(|since| now - since >= PERIOD) {
            self.since = Some(now);
            self.logged.clear();
        }
        let names = self.logged.entry(service.to_owned()).or_default();
        names.len() < NAMES && names.insert(name.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_logged_once_in_a_period_and_a_flood_hides_no_other_service() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        let flood = (0..1000).filter(|number| refusals.admit("bot", &number.to_string(), now));
        assert_eq!(flood.count(), NAMES);
        let logged = [now, now, now + PERIOD].map(|time| refusals.admit("web", "a.test", time));
        assert_eq!(logged, [true, false, true]);
    }
}
