//! When reconciliation must look at services again even if nothing changes.

use std::time::Duration;

use crate::base::marks::Marks;
use crate::base::time::Timestamp;

/// Collects the times at which one service must be looked at again, and keeps the earliest.
#[derive(Debug, Default)]
pub(crate) struct Alarm {
    pub(crate) earliest: Option<Timestamp>,
}

impl Alarm {
    /// Whether `span` has passed since `start`. If not, adds the time at which it will have.
    pub(crate) fn has_elapsed(&mut self, start: Timestamp, span: Duration, now: Timestamp) -> bool {
        start
            .awaited(span, now)
            .inspect(|end| self.set(*end))
            .is_none()
    }

    /// Adds a time, which must be in the future.
    pub(crate) fn set(&mut self, at: Timestamp) {
        self.earliest = Some(self.earliest.map_or(at, |earliest| earliest.min(at)));
    }
}

/// Whether the time alone may begin something: a scheduled run, or a rebalancing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clockwork {
    Runs,
    /// For plans, which look hours ahead, and show only what follows from one change.
    Stands,
}

/// When each service or volume must be looked at again.
pub(crate) type Alarms = Marks<Timestamp>;
