//! Which running hosts the encrypted tunnel does not reach, when a host tests that again, and which
//! peers it resets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// A host counts as unreached after this time without an answer. WireGuard repeats a lost greeting
/// after 5 s.
const DOUBT: Duration = Duration::from_secs(6);
/// Pause between two tests while a host is in doubt.
const IN_DOUBT: Duration = Duration::from_millis(300);
/// Pause between two tests while a host is unreached, or no test can be made.
pub const WHILE_FAILING: Duration = Duration::from_secs(5);
/// Pause between two tests while all hosts are reached.
const WHILE_WORKING: Duration = Duration::from_secs(30);
/// For how long an open port is not tested again. Each stage of each host's key change causes a
/// test.
const STAYS_OPEN: Duration = Duration::from_secs(25);
/// Least time between two resets of one peer, even if its host has answered meanwhile. A reset
/// ends the peer's session, and an overloaded tunnel may seem silent again and again.
const BETWEEN_RESETS: Duration = Duration::from_secs(30);

/// The result of one test of all other hosts.
#[derive(Debug, Clone, Default)]
pub struct Test {
    /// The hosts that answered through the plain tunnel.
    pub present: BTreeSet<IpAddr>,
    /// The hosts that the managers count as down, or that cannot encrypt.
    pub down: BTreeSet<IpAddr>,
    /// The hosts that have published their keys.
    pub with_keys: BTreeSet<IpAddr>,
    /// The hosts that were asked through the encrypted tunnel.
    pub asked: BTreeSet<IpAddr>,
    /// Those of them that answered.
    pub answering: BTreeSet<IpAddr>,
    /// Those of them whose port was closed.
    pub closed: BTreeSet<IpAddr>,
}

/// The results of the tests so far. Times count from any fixed moment.
#[derive(Debug, Default)]
pub struct Reach {
    /// Since when each host has been silent, or its port closed.
    failing: BTreeMap<IpAddr, Duration>,
    /// When the port of each host was found open.
    open: BTreeMap<IpAddr, Duration>,
    /// When each peer was reset, if that was within [`BETWEEN_RESETS`].
    last_reset: BTreeMap<IpAddr, Duration>,
    /// When the first test began.
    began: Option<Duration>,
    /// The hosts that are not reached; `None` until a test has left no doubt.
    pub unreached: Option<BTreeSet<IpAddr>>,
    /// The hosts whose port was closed in that test.
    pub closed: BTreeSet<IpAddr>,
}

impl Reach {
    /// Whether the port of a host was found open so recently that a test leaves it out.
    pub fn is_open(&self, host: &IpAddr, now: Duration) -> bool {
        let is_recent = |found: &Duration| now.saturating_sub(*found) < STAYS_OPEN;
        self.open.get(host).is_some_and(is_recent)
    }

    /// Takes the result of a test that began at `now`. Returns the pause until the next test.
    pub fn note(&mut self, test: &Test, now: Duration) -> Duration {
        let found = |host: &IpAddr| match self.is_open(host, now) {
            true => (*host, self.open[host]),
            false => (*host, now),
        };
        self.open = test.asked.difference(&test.closed).map(found).collect();
        // A firewall may close the ports of both tunnels, so the managers' view counts too.
        let running = &test.present | &(&test.asked - &test.down);
        let silent = &(&test.asked - &test.answering) & &running;
        let closed = &test.closed & &running;
        let since = |host: &IpAddr| (*host, self.failing.get(host).copied().unwrap_or(now));
        self.failing = silent.union(&closed).map(since).collect();

        let is_recent = |since: &Duration| now.saturating_sub(*since) < DOUBT;
        // The first result waits for the keys of all hosts. A network would otherwise be switched
        // before the port of such a host was tested.
        let is_early = is_recent(self.began.get_or_insert(now))
            && self.unreached.is_none()
            && !test.present.is_subset(&test.with_keys);
        if is_early || self.failing.values().any(is_recent) {
            return IN_DOUBT;
        }
        (self.unreached, self.closed) = (Some(silent), closed);
        match self.failing.is_empty() {
            true => WHILE_WORKING,
            false => WHILE_FAILING,
        }
    }

    /// The hosts whose peers must be reset after the test that was noted at `now`. They stay
    /// silent although their port is open, so WireGuard may have learned something wrong about
    /// them, such as an address that is gone.
    pub fn take_resets(&mut self, now: Duration) -> BTreeSet<IpAddr> {
        let is_paused = |at: &Duration| now.saturating_sub(*at) < BETWEEN_RESETS;
        self.last_reset.retain(|_, at| is_paused(at));
        let failing = self.failing.iter();
        let due: BTreeSet<IpAddr> = failing
            .filter(|(_, since)| now.saturating_sub(**since) >= DOUBT)
            .map(|(host, _)| *host)
            .filter(|host| self.open.contains_key(host) && !self.last_reset.contains_key(host))
            .collect();
        self.last_reset.extend(due.iter().map(|host| (*host, now)));
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    fn working() -> Test {
        let one = BTreeSet::from([HOST]);
        Test {
            present: one.clone(),
            down: BTreeSet::new(),
            with_keys: one.clone(),
            asked: one.clone(),
            answering: one,
            closed: BTreeSet::new(),
        }
    }

    fn silent() -> Test {
        Test {
            answering: BTreeSet::new(),
            ..working()
        }
    }

    #[test]
    fn first_result_waits_for_the_keys_of_all_hosts_but_not_for_ever() {
        let without_keys = Test {
            present: [HOST].into(),
            ..Test::default()
        };
        let mut reach = Reach::default();
        assert_eq!(reach.note(&without_keys, Duration::ZERO), IN_DOUBT);
        assert_eq!(reach.unreached, None);
        reach.note(&without_keys, DOUBT);
        assert_eq!(reach.unreached, Some(BTreeSet::new()));
    }

    #[test]
    fn host_counts_as_unreached_only_after_a_greeting_was_repeated() {
        let mut reach = Reach::default();
        for (seconds, test, unreached) in [
            (0, silent(), None),
            (5, silent(), None),
            (6, silent(), Some(1)),
            (7, working(), Some(0)),
            (8, silent(), Some(0)),
        ] {
            reach.note(&test, Duration::from_secs(seconds));
            let count = reach.unreached.as_ref().map(BTreeSet::len);
            assert_eq!(count, unreached, "{seconds}");
        }
    }

    #[test]
    fn host_that_answers_through_neither_tunnel_is_reported_if_it_is_not_down() {
        let behind_firewall = Test {
            present: BTreeSet::new(),
            closed: [HOST].into(),
            ..silent()
        };
        let mut reach = Reach::default();
        reach.note(&behind_firewall, Duration::ZERO);
        reach.note(&behind_firewall, DOUBT);
        assert_eq!(reach.unreached, Some([HOST].into()));
        assert_eq!(reach.closed, [HOST].into());
    }

    #[test]
    fn host_that_is_down_and_answers_through_neither_tunnel_is_not_reported() {
        let absent = Test {
            present: BTreeSet::new(),
            down: [HOST].into(),
            closed: [HOST].into(),
            ..silent()
        };
        let mut reach = Reach::default();
        assert_eq!(reach.note(&absent, Duration::ZERO), WHILE_WORKING);
        assert_eq!(reach.unreached, Some(BTreeSet::new()));
        assert_eq!(reach.closed, BTreeSet::new());
    }

    /// The seconds at which the peer is reset, if every second has a test with this result.
    fn resets(test: &Test) -> Vec<u64> {
        let mut reach = Reach::default();
        let is_reset = |seconds: &u64| {
            let now = Duration::from_secs(*seconds);
            reach.note(test, now);
            reach.take_resets(now).contains(&HOST)
        };
        (0..70).filter(is_reset).collect()
    }

    #[test]
    fn peer_is_reset_with_pauses_while_its_host_is_silent_behind_an_open_port() {
        assert_eq!(resets(&silent()), [6, 36, 66]);
        assert_eq!(resets(&working()), [0; 0]);
        for test in [silent(), working()] {
            let closed = [HOST].into();
            assert_eq!(resets(&Test { closed, ..test }), [0; 0]);
        }
    }

    #[test]
    fn peer_is_not_reset_sooner_because_its_host_has_answered_once() {
        let mut reach = Reach::default();
        for (seconds, test, is_reset) in [
            (0, silent(), false),
            (6, silent(), true),
            (7, working(), false),
            (8, silent(), false),
            (14, silent(), false),
            (36, silent(), true),
        ] {
            let now = Duration::from_secs(seconds);
            reach.note(&test, now);
            let resets = reach.take_resets(now);
            assert_eq!(resets.contains(&HOST), is_reset, "{seconds}");
        }
    }

    #[test]
    fn open_port_is_tested_again_after_a_time_even_if_tests_left_it_out() {
        let mut reach = Reach::default();
        reach.note(&working(), Duration::ZERO);
        assert!(reach.is_open(&HOST, STAYS_OPEN / 2));
        reach.note(&working(), STAYS_OPEN / 2);
        assert!(!reach.is_open(&HOST, STAYS_OPEN));
    }
}
