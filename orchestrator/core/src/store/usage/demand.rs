//! How much memory a task counts for on its node.

use std::ops::{Add, Sub};

use super::sample::{Report, WARM_UP};
use crate::base::ids::ServiceId;
use crate::objects::{Task, TaskSpec};
use crate::store::State;
use crate::tasks::task_state::DesiredState;

/// Converts bytes for arithmetic. The cap of 16 TiB lets half a million of them be added.
pub(super) fn capped(bytes: u64) -> i64 {
    bytes.min(1 << 44).cast_signed()
}

/// The memory of a task, or the sum for several. All but the last field are bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Demand {
    /// What was measured.
    pub used: i64,
    /// What is reserved.
    pub reserved: i64,
    /// The larger of both. Until a task has warmed up, also its service's peak.
    pub expected: i64,
    /// What the limits of new tasks allow beyond that, while their service has no peak.
    pub possible: i64,
    /// New tasks about which nothing is known.
    pub unknown: i64,
}

impl Demand {
    /// The demand of a task that has not run yet.
    pub fn of_new(state: &State, service: &ServiceId, spec: &TaskSpec) -> Self {
        let reserved = capped(spec.resources.reservations.memory_bytes);
        let limit = Some(capped(spec.resources.limits.memory_bytes)).filter(|limit| *limit > 0);
        let peak = state.stats_of(service).and_then(|of| of.expected_memory());
        let peak = peak.map(|peak| capped(peak).min(limit.unwrap_or(i64::MAX)));
        let limit = limit.filter(|_| peak.is_none());
        Self {
            used: 0,
            reserved,
            expected: reserved.max(peak.unwrap_or(0)),
            possible: limit.map_or(0, |limit| (limit - reserved).max(0)),
            unknown: (peak.is_none() && limit.is_none() && reserved == 0).into(),
        }
    }

    /// The demand of a task on its node, whose last report is `report`.
    pub(super) fn of(state: &State, task: &Task, report: Option<&Report>) -> Self {
        let is_waiting_in_place = task.replaces_in_place && task.desired == DesiredState::Ready;
        let service = task.service();
        let Some(service) = service.filter(|_| task.occupies_node() && !is_waiting_in_place) else {
            return Self::default();
        };
        let sample = report.and_then(|report| report.sample.tasks.get(&task.id));
        let used = sample.and_then(|sample| sample.memory).map(capped);
        let has_warmed_up = sample.and(report).is_some_and(|of| is_warm(task, of));
        if task.is_wanted() && !has_warmed_up {
            let (new, used) = (Self::of_new(state, service, &task.spec), used.unwrap_or(0));
            let beyond = (used - new.expected).max(0);
            return Self {
                used,
                expected: new.expected + beyond,
                possible: (new.possible - beyond).max(0),
                ..new
            };
        }
        let reserved = capped(task.spec.resources.reservations.memory_bytes);
        Self {
            used: used.unwrap_or(0),
            reserved,
            // The use of a task that cannot be measured is part of its node's other memory.
            expected: used.map_or(0, |used| used.max(reserved)),
            ..Self::default()
        }
    }

    fn combine(self, other: Self, sign: i64) -> Self {
        Self {
            used: self.used + sign * other.used,
            reserved: self.reserved + sign * other.reserved,
            expected: self.expected + sign * other.expected,
            possible: self.possible + sign * other.possible,
            unknown: self.unknown + sign * other.unknown,
        }
    }
}

/// Whether a task had warmed up when a report arrived.
pub(crate) fn is_warm(task: &Task, report: &Report) -> bool {
    let since = task.running_since;
    since.is_some_and(|since| since.awaited(WARM_UP, report.at).is_none())
}

impl Add for Demand {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, 1)
    }
}

impl Sub for Demand {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, -1)
    }
}
