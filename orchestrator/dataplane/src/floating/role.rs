//! When this node answers and announces a floating IP with ARP. Pure: time is an input.

use std::time::{Duration, Instant};

/// Time that a planned move leaves to the other nodes to hand over their connections, before the
/// address is announced.
pub(super) const HANDOVER: Duration = Duration::from_millis(300);
/// Announcements are frequent for this long after a change, because some get lost.
const BURST: Duration = Duration::from_secs(5);
const FREQUENT: Duration = Duration::from_millis(1100);
/// Time between announcements otherwise. Switches forget an address sooner than routers.
pub(super) const RARE: Duration = Duration::from_secs(30);
/// Time between probes for a duplicate while there is one, or while the node has no session.
const DOUBTFUL: Duration = Duration::from_secs(3);

/// What this node does for a floating IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It only serves the packets that reach it.
    Standby,
    /// It is the holder, but stays silent until a probe shows that no other machine answers.
    Probing,
    /// It answers, and announces from `next` on, frequently until `burst`.
    Holding { next: Instant, burst: Instant },
    /// It answers until its successor does.
    Leaving,
}

/// What has happened to a floating IP or to its interface.
#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// This node is not the holder, or has no carrier.
    NotHolder {
        /// Whether it has a carrier, and its successor does not answer yet.
        is_awaiting: bool,
    },
    /// The leader has just given it an address that is known to be the cluster's.
    Appointed {
        /// Whether the previous holder still serves.
        is_planned: bool,
    },
    /// It is the holder as far as it knows.
    Holder {
        /// Whether clients may have missed its announcements.
        must_repeat: bool,
    },
    /// A probe has found no duplicate.
    Unique,
    /// A probe has found one, and no leader confirms this node.
    Contested,
}

impl Role {
    pub fn holding(next: Instant) -> Self {
        let burst = next + BURST;
        Self::Holding { next, burst }
    }

    pub fn after(self, event: Event, now: Instant) -> Self {
        let is_holding = matches!(self, Self::Holding { .. });
        match event {
            Event::NotHolder { is_awaiting: true } if self.answers() => Self::Leaving,
            Event::NotHolder { .. } => Self::Standby,
            Event::Appointed { is_planned: true } => Self::holding(now + HANDOVER),
            Event::Appointed { is_planned: false } => Self::holding(now),
            Event::Holder { must_repeat: true } if is_holding => Self::holding(now),
            // After a boot or without a carrier, it may have been replaced.
            Event::Holder { .. } if !is_holding => Self::Probing,
            Event::Unique if self == Self::Probing => Self::holding(now),
            Event::Contested if is_holding => Self::Probing,
            Event::Holder { .. } | Event::Unique | Event::Contested => self,
        }
    }

    pub fn answers(self) -> bool {
        matches!(self, Self::Holding { .. } | Self::Leaving)
    }

    pub fn announces_at(self) -> Option<Instant> {
        match self {
            Self::Holding { next, .. } => Some(next),
            Self::Standby | Self::Probing | Self::Leaving => None,
        }
    }

    /// Whether an announcement is due; if so, plans the next. While a node `is_missing`, they stay
    /// frequent, because that node may still answer in a partition that can heal at any time.
    pub fn take_announcement(&mut self, is_missing: bool, now: Instant) -> bool {
        match self {
            Self::Holding { next, burst } if *next <= now => {
                *next = now
                    + if is_missing || now < *burst {
                        FREQUENT
                    } else {
                        RARE
                    };
                true
            }
            Self::Holding { .. } | Self::Standby | Self::Probing | Self::Leaving => false,
        }
    }

    /// The time between probes for a duplicate; `None` if it sends none.
    pub fn probe_period(self, is_doubtful: bool) -> Option<Duration> {
        match self {
            Self::Holding { .. } if !is_doubtful => Some(RARE),
            Self::Holding { .. } | Self::Probing => Some(DOUBTFUL),
            Self::Standby | Self::Leaving => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holder_that_had_no_carrier_probes_before_it_answers_again() {
        let now = Instant::now();
        let unplugged = Role::holding(now).after(Event::NotHolder { is_awaiting: false }, now);
        let back = unplugged.after(Event::Holder { must_repeat: true }, now);
        assert!(!unplugged.answers() && !back.answers());
        assert!(back.after(Event::Unique, now).answers());
        assert!(
            !back
                .after(Event::NotHolder { is_awaiting: true }, now)
                .answers()
        );
    }

    #[test]
    fn announcements_become_rare_unless_a_node_is_missing() {
        let count = |is_missing| {
            let start = Instant::now();
            let mut role = Role::holding(start);
            let moments = (0..600).map(|tenth| start + Duration::from_millis(100) * tenth);
            moments
                .filter(|now| role.take_announcement(is_missing, *now))
                .count()
        };
        assert_eq!((count(false), count(true)), (7, 55));
    }
}
