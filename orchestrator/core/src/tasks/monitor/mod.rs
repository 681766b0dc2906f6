//! What a leader decides from samples: the peaks to store, and the nodes to relieve.

mod peaks;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::store::Tx;
use crate::store::usage::Usage;
use crate::tasks::orchestrate::rebalance;
use peaks::Peaks;

/// Least time between two reviews, each of which writes one log entry at most.
const REVIEW: Duration = Duration::from_secs(15);
/// Time for which a node must be under pressure before a task leaves it.
const LASTING: Duration = Duration::from_secs(120);

/// What a leader remembers of past samples. All its times are on the steady clock.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    peaks: Peaks,
    /// Replaces [`LASTING`].
    pub relief_delay: Option<Duration>,
    /// Since when each node has been under pressure.
    pressed: BTreeMap<NodeId, Timestamp>,
    next_review: Timestamp,
    /// Samples cause reviews, so a leader without any has nothing to do.
    is_due: bool,
}

impl Monitor {
    /// Notes the report that `usage` has just got from a node.
    pub(crate) fn observe(&mut self, usage: &Usage, node: &NodeId, now: Timestamp) {
        let state = usage.state();
        let Some((node, report)) = state.node(node).zip(usage.reports().get(node)) else {
            return;
        };
        self.peaks.observe(state, report, now);
        if usage.memory(node).is_under_pressure() {
            self.pressed.entry(node.id.clone()).or_insert(now);
        } else {
            self.pressed.remove(&node.id);
        }
        self.is_due |= now >= self.next_review;
    }

    /// Whether [`Self::review`] should be called.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Stores peaks, and begins at most one move.
    pub(crate) fn review(&mut self, tx: &mut Tx<'_>, now: Timestamp) {
        (self.is_due, self.next_review) = (false, now + REVIEW);
        self.peaks.store(tx, now);
        let usage = tx.usage();
        self.pressed
            .retain(|id, _| usage.reports().contains_key(id));
        let delay = self.relief_delay.unwrap_or(LASTING);
        for (node, since) in &mut self.pressed {
            if now.since(*since) >= delay && rebalance::relieve(tx, node) {
                // The next task leaves only if the pressure lasts without this one.
                *since = now;
                return;
            }
        }
    }
}
