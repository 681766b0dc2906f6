//! Derives the timers of TCP connections inside the cluster from the round trips to the other
//! nodes. Pure. The reasons for each value are in `docs/design/tcp-timers.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use orch_ebpf_common::Timers;

/// The shortest time until a SYN is repeated, and Linux's own.
const SHORTEST_SYN: Duration = Duration::from_millis(20);
const LINUX_SYN: Duration = Duration::from_secs(1);
/// A SYN is repeated after this many of the longest round trip.
const ROUND_TRIPS: u32 = 4;
/// A connect tries at least this long, and less than twice as long.
const CONNECT_TIME: Duration = Duration::from_secs(90);
const DELAYED_ACK: Duration = Duration::from_millis(10);
/// How long a round trip is valid, and how many nodes are probed at once.
const VALID: Duration = Duration::from_secs(30);
const PROBED: usize = 64;

/// The round trip to each node that has answered a probe.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    measured: BTreeMap<IpAddr, Measurement>,
}

#[derive(Debug)]
struct Measurement {
    round_trip: Duration,
    at: Instant,
}

impl RoundTrips {
    /// Those of the `nodes` that need a probe: first the unknown ones, then the longest unprobed.
    pub fn due(&self, nodes: &BTreeSet<IpAddr>, now: Instant) -> BTreeSet<IpAddr> {
        let measured_at = |node: &&IpAddr| self.measured.get(*node).map(|it| it.at);
        let mut due = Vec::from_iter(nodes);
        due.retain(|node| measured_at(node).is_none_or(|at| now >= at + VALID));
        due.sort_by_key(measured_at);
        due.into_iter().take(PROBED).copied().collect()
    }

    /// Records the answers to a probe. A silent node keeps its last round trip, because the timers
    /// are needed most when it has just failed.
    pub fn record(&mut self, answers: &BTreeMap<IpAddr, Duration>, at: Instant) {
        for (&node, &round_trip) in answers {
            self.measured.insert(node, Measurement { round_trip, at });
        }
    }

    /// Forgets all nodes but these.
    pub fn retain(&mut self, nodes: &BTreeSet<IpAddr>) {
        self.measured.retain(|node, _| nodes.contains(node));
    }

    /// The longest round trip to one of the `nodes`; `None` if there are some, but none is known.
    pub fn longest(&self, nodes: &BTreeSet<IpAddr>) -> Option<Duration> {
        let known = nodes.iter().filter_map(|node| self.measured.get(node));
        let longest = known.map(|measurement| measurement.round_trip).max();
        longest.or(nodes.is_empty().then_some(Duration::ZERO))
    }
}

/// The timers for a kernel whose clock has this `tick`. A SYN keeps Linux's timer while the longest
/// round trip is unknown, or if that timer is as good.
pub(crate) fn timers(longest: Option<Duration>, tick: Duration) -> Timers {
    let narrow = |number: u128| u16::try_from(number).unwrap_or(u16::MAX);
    // The kernel refuses less than two ticks.
    let delayed_ack = DELAYED_ACK.max(2 * tick);
    let mut timers = Timers {
        rto_min: narrow(2 * delayed_ack.as_millis()),
        delayed_ack_max: narrow(delayed_ack.as_millis()),
        ..Timers::default()
    };
    let syn = longest.map(|round_trip| (ROUND_TRIPS * round_trip).max(SHORTEST_SYN));
    if let Some(syn) = syn.filter(|syn| *syn < LINUX_SYN) {
        timers.syn_ticks = narrow(syn.as_nanos().div_ceil(tick.as_nanos()));
        // The kernel doubles the timer each time, and waits once more after the last retry.
        let first = tick * u32::from(timers.syn_ticks);
        while first * ((2 << timers.syn_retries) - 1) < CONNECT_TIME {
            timers.syn_retries += 1;
        }
    }
    timers
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn nodes(numbers: impl IntoIterator<Item = u8>) -> BTreeSet<IpAddr> {
        BTreeSet::from_iter(numbers.into_iter().map(|it| IpAddr::from([192, 0, 2, it])))
    }

    #[test]
    fn syn_waits_four_round_trips_and_a_connect_about_two_minutes_with_every_clock() {
        for tick in [ms(1), Duration::from_nanos(3_333_333), ms(4), ms(10)] {
            for (round_trip, least) in [(0, 20), (5, 20), (80, 320), (249, 996)] {
                let timers = timers(Some(ms(round_trip)), tick);
                let first = tick * u32::from(timers.syn_ticks);
                assert!(ms(least) <= first && first < ms(least) + tick, "{first:?}");
                let waits = (0..=timers.syn_retries).map(|retry| first * (1 << retry));
                let total = waits.sum::<Duration>().as_secs();
                assert!((90..182).contains(&total), "{total} s");
                assert!(ms(timers.delayed_ack_max.into()) >= 2 * tick);
                assert!(timers.rto_min >= 2 * timers.delayed_ack_max);
            }
        }
    }

    #[test]
    fn syn_keeps_linuxs_timer_for_an_unknown_or_a_long_round_trip() {
        for longest in [None, Some(ms(250))] {
            let timers = timers(longest, ms(4));
            assert_eq!((timers.syn_ticks, timers.rto_min), (0, 20));
        }
    }

    #[test]
    fn all_of_200_nodes_are_probed_in_turn_and_a_silent_one_keeps_its_round_trip() {
        let (all, began) = (nodes(0..200), Instant::now());
        let mut round_trips = RoundTrips::default();
        assert_eq!(round_trips.longest(&all), None);
        assert_eq!(round_trips.longest(&nodes([])), Some(Duration::ZERO));
        for expected in [64, 64, 64, 8, 0] {
            let due = round_trips.due(&all, began);
            assert_eq!(due.len(), expected);
            round_trips.record(&due.into_iter().map(|it| (it, ms(3))).collect(), began);
        }
        assert_eq!(round_trips.due(&all, began + VALID).len(), 64);
        round_trips.record(&BTreeMap::new(), began + VALID);
        assert_eq!(round_trips.longest(&all), Some(ms(3)));
    }
}
