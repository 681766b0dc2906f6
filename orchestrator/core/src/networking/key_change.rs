//! When a host takes the next step in changing its key, see [`Stage`], and when its clock makes a
//! change necessary.
//!
//! The host asks the other hosts by probes through its devices. So a step depends on what their
//! kernels do, and not on what their daemons have acknowledged.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::base::time::Timestamp;
use crate::objects::encryption::Stage;

/// A clock that was set back by at most this time catches up before a host counts as unreached.
const SMALL_STEP: Duration = Duration::from_secs(5);
/// A [`LatestTime`] is saved whenever it has advanced by this time. So after a restart, a smaller
/// step back may go unnoticed, and greetings fail until the clock has caught up.
const SAVING_PERIOD: Duration = Duration::from_secs(120);

/// The latest time that a host's wall clock has shown since the host got its key.
///
/// A WireGuard greeting has the time of its sender. The receiver takes it for a replay unless it is
/// later than all earlier ones with that key (WireGuard's paper, section 5.1). So a host whose
/// clock was set back needs a new key.
#[derive(Debug, Clone, Copy)]
pub struct LatestTime {
    shown: Timestamp,
    saved: Timestamp,
}

impl LatestTime {
    /// Begins with the time that was saved with the key.
    pub fn new(saved: Timestamp) -> Self {
        let shown = saved;
        Self { shown, saved }
    }

    /// Takes a reading of the clock. Returns the time to save with the key, if that is due.
    pub fn note(&mut self, now: Timestamp) -> Option<Timestamp> {
        self.shown = self.shown.max(now);
        let is_due = now.since(self.saved) >= SAVING_PERIOD;
        if is_due {
            self.saved = now;
        }
        is_due.then_some(now)
    }

    /// Whether other hosts would take a greeting at `now` for a replay.
    pub fn is_ahead_of(&self, now: Timestamp) -> bool {
        self.shown.since(now) > SMALL_STEP
    }
}

/// A kind of probe from this host to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Question {
    /// Whether it leaves by the detour, and not by the main device.
    pub by_detour: bool,
    /// Whether only hosts answer that send their own packets to this device.
    pub asks_for_use: bool,
}

impl Stage {
    /// Two questions. The stage is over when every host that answers the first one also answers the
    /// second one. Hosts that answer neither are cut off anyway, and do not hold up the change.
    pub fn questions(self) -> [Question; 2] {
        let by = |by_detour, asks_for_use| Question {
            by_detour,
            asks_for_use,
        };
        let in_use = self.uses_detour();
        match self {
            Self::OfferingDetour | Self::OfferingMain => [by(in_use, false), by(!in_use, false)],
            Self::LeavingMain | Self::LeavingDetour => [by(in_use, false), by(in_use, true)],
        }
    }

    /// The stage after this one; `None` if the change is then complete.
    pub fn next(self) -> Option<Self> {
        match self {
            Self::OfferingDetour => Some(Self::LeavingMain),
            Self::LeavingMain => Some(Self::OfferingMain),
            Self::OfferingMain => Some(Self::LeavingDetour),
            Self::LeavingDetour => None,
        }
    }
}

/// What a host does after it has asked the two [`Stage::questions`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// It asks again later.
    Wait,
    /// It goes to the next stage.
    Advance,
    /// It changes the key without a detour, which may lose a few packets. A firewall that does not
    /// let answers in to the detour's port must not prevent the change.
    SkipDetour,
}

/// Decides on the next step. `behind` are the hosts that answered the first question and not the
/// second one, and `down` those whose daemons are down. Such a host cannot learn a new key, so the
/// change waits for it without a limit: its tasks would be cut off. It waits for other hosts only
/// until it `is_overdue`, because no other host can change its key meanwhile.
pub fn progress(
    stage: Stage,
    behind: &BTreeSet<IpAddr>,
    down: &BTreeSet<IpAddr>,
    is_overdue: bool,
) -> Progress {
    let gives_up = is_overdue && behind.is_disjoint(down);
    match (behind.is_empty(), gives_up) {
        (false, false) => Progress::Wait,
        (false, true) if stage == Stage::OfferingDetour => Progress::SkipDetour,
        (false, true) | (true, _) => Progress::Advance,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn clock_counts_as_set_back_until_it_has_nearly_caught_up() {
        let mut latest = LatestTime::new(at(1000));
        for (seconds, is_set_back) in [
            (900, true),
            (1060, false),
            (1030, true),
            (1054, true),
            (1055, false),
            (9000, false),
            (1100, true),
        ] {
            latest.note(at(seconds));
            assert_eq!(latest.is_ahead_of(at(seconds)), is_set_back, "{seconds}");
        }
    }

    #[test]
    fn latest_time_is_saved_after_a_period_or_a_step_forward_but_not_after_a_step_back() {
        let mut latest = LatestTime::new(at(1000));
        let saved = [1119, 1120, 1150, 9000, 1300].map(|seconds| latest.note(at(seconds)));
        assert_eq!(saved, [None, Some(at(1120)), None, Some(at(9000)), None]);
    }

    #[test]
    fn device_carries_packets_only_after_all_hosts_have_answered_through_it() {
        let mut stage = Stage::OfferingDetour;
        while let Some(next) = stage.next() {
            let [_, proven] = stage.questions();
            assert_eq!(proven.by_detour, next.uses_detour() || proven.asks_for_use);
            stage = next;
        }
    }

    #[test]
    fn device_is_given_up_only_after_all_hosts_send_to_the_other_one() {
        for (stage, by_detour) in [(Stage::LeavingMain, true), (Stage::LeavingDetour, false)] {
            let [_, proven] = stage.questions();
            assert!(proven.asks_for_use && proven.by_detour == by_detour);
        }
    }

    #[test]
    fn detour_is_skipped_after_a_time_but_never_for_a_host_whose_daemon_is_down() {
        let (none, one) = (BTreeSet::new(), BTreeSet::from([[192, 0, 2, 1].into()]));
        for (stage, behind, down, is_overdue, expected) in [
            (Stage::OfferingDetour, &none, &one, false, Progress::Advance),
            (Stage::OfferingDetour, &one, &none, false, Progress::Wait),
            (
                Stage::OfferingDetour,
                &one,
                &none,
                true,
                Progress::SkipDetour,
            ),
            (Stage::OfferingDetour, &one, &one, true, Progress::Wait),
            (Stage::OfferingMain, &one, &none, true, Progress::Advance),
        ] {
            assert_eq!(progress(stage, behind, down, is_overdue), expected);
        }
    }
}
