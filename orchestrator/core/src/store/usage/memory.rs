//! How full a node's memory is, and whether another task fits.

use super::Demand;

/// Percent of a measured node that tasks may be expected to fill. The rest is for the kernel.
const FULL: i64 = 95;
/// Percent of use from which a node is under pressure.
const PRESSURE: i64 = 90;
/// The same if its processes stall for memory. Stalls alone may come from a task at its own limit.
const STALLING: i64 = 75;
/// Percent of use up to which a move may fill a node. Below [`PRESSURE`], so nothing moves back.
const MOVE_TARGET: i64 = 85;
/// Nodes whose free memory differs by less than this percentage are equally free.
const TOLERANCE: i64 = 5;
/// What a new task of unknown size counts for, but at most a tenth of its node.
const GUESS: i64 = 256 << 20;

/// How well a task fits on a node; the lowest is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    /// There is room.
    Good,
    /// The node is under pressure, or would be nearly full.
    Tight,
    /// This percentage of the node's memory is missing.
    Short(i64),
}

/// The memory of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeMemory {
    /// Its capacity in bytes; 0 if that is unknown.
    pub total: i64,
    /// Its tasks, and everything else that it runs.
    pub demand: Demand,
    /// Whether the node has reported its use.
    pub is_measured: bool,
    /// Whether its processes wait for memory.
    pub is_stalling: bool,
}

impl NodeMemory {
    /// Bytes that are neither used, reserved nor expected to be used. May be negative.
    pub fn free(&self) -> i64 {
        self.total - self.demand.expected.max(self.demand.reserved)
    }

    /// [`Self::free`], if new tasks without a peak used their limits or a guessed amount.
    pub(crate) fn likely_free(&self) -> i64 {
        self.free() - self.demand.possible - self.demand.unknown * self.guess()
    }

    /// Whether another task fits well, even if those without a peak use a guessed amount. Only
    /// samples replace a guess, so a node without them makes none.
    pub(crate) fn admits(&self, mut task: Demand) -> bool {
        if self.is_measured {
            let all = self.demand + task;
            task.expected += all.unknown * self.guess() + all.possible.min(self.guess());
        }
        self.fit(task) == Fit::Good
    }

    fn guess(&self) -> i64 {
        GUESS.min(self.total / 10)
    }

    /// Whether it is about to run out of memory.
    pub fn is_under_pressure(&self) -> bool {
        let threshold = if self.is_stalling { STALLING } else { PRESSURE };
        self.is_measured && self.demand.used >= self.percent(threshold)
    }

    /// How well another task fits.
    pub fn fit(&self, task: Demand) -> Fit {
        let left = self.with(task).free();
        if left < 0 && self.total > 0 {
            Fit::Short(left.saturating_mul(-100) / self.total)
        } else if self.is_under_pressure() || (self.is_measured && left < self.percent(100 - FULL))
        {
            Fit::Tight
        } else {
            Fit::Good
        }
    }

    /// Whether a running task may be moved here.
    pub(crate) fn has_room_for_move(&self, task: Demand) -> bool {
        let is_calm = !self.is_measured || self.with(task).demand.used <= self.percent(MOVE_TARGET);
        is_calm && self.fit(task) == Fit::Good
    }

    /// The least difference in free bytes that counts.
    pub(crate) fn tolerance(&self) -> i64 {
        self.percent(TOLERANCE).max(1)
    }

    /// The node with another task.
    #[must_use]
    pub fn with(mut self, task: Demand) -> Self {
        self.demand = self.demand + task;
        self
    }

    /// The node without one of its tasks.
    #[must_use]
    pub(crate) fn without(mut self, task: Demand) -> Self {
        self.demand = self.demand - task;
        self
    }

    fn percent(&self, percent: i64) -> i64 {
        self.total * percent / 100
    }
}
