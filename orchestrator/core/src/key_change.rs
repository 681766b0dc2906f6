//! When a host takes the next step in changing its key, see [`Stage`].
//!
//! The host asks the other hosts by probes through its devices. So a step depends on what their
//! kernels do, and not on what their daemons have acknowledged.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::objects::encryption::Stage;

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
