//! The progress of a job.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::objects::SlotId;

/// One run of a job, and which slots of it are done. This is stored here because tasks are deleted,
/// and finished work must not be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRun {
    /// When it began.
    pub started_at: Timestamp,
    /// All numbers below this one are done.
    done_below: u64,
    /// Numbers above it that are done too.
    done: BTreeSet<u64>,
    /// The nodes that are done, if the job runs on every node.
    done_nodes: BTreeSet<NodeId>,
}

/// The runs of a scheduled job. A run begins in the same entry of the log that moves `handled` past
/// its time, so no leader can begin it again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs {
    /// All scheduled times up to this one are dealt with.
    pub handled: Timestamp,
    /// The version of the spec with which the current run began; `None` between runs. Tasks of
    /// earlier versions belong to earlier runs.
    pub current: Option<u64>,
    /// The last scheduled time without a run, if no run has begun since.
    pub left_out: Option<LeftOut>,
}

/// A scheduled time without a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// The time.
    pub at: Timestamp,
    /// Why it had no run.
    pub why: Hindrance,
}

/// Why a scheduled time had no run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hindrance {
    /// The run before still worked.
    Overlap,
    /// The swarm had no leader within the window.
    NoLeader,
    /// The job is global, and no host could take a task.
    NoHost,
    /// A restore kept its project stopped.
    Restore,
}

impl Runs {
    /// The runs of a job whose schedule holds from `now` on.
    pub fn from(now: Timestamp) -> Self {
        Self {
            handled: now,
            current: None,
            left_out: None,
        }
    }
}

impl JobRun {
    /// A run in which nothing is done yet.
    pub fn begin(now: Timestamp) -> Self {
        Self {
            started_at: now,
            done_below: 0,
            done: BTreeSet::new(),
            done_nodes: BTreeSet::new(),
        }
    }

    /// Whether this slot's task has run to its end.
    pub fn is_done(&self, slot: &SlotId) -> bool {
        match slot {
            SlotId::Number(number) => *number < self.done_below || self.done.contains(number),
            SlotId::Node(node) => self.done_nodes.contains(node),
        }
    }

    /// Records that this slot's task has run to its end.
    pub fn complete(&mut self, slot: &SlotId) {
        match slot {
            SlotId::Number(number) if *number >= self.done_below => {
                self.done.insert(*number);
                while self.done.remove(&self.done_below) {
                    self.done_below += 1;
                }
            }
            SlotId::Number(_) => {}
            SlotId::Node(node) => drop(self.done_nodes.insert(node.clone())),
        }
    }

    /// How many slots are done.
    pub fn completed(&self) -> u64 {
        self.done_below + (self.done.len() + self.done_nodes.len()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completed_job_slots_are_counted_once_in_any_order() {
        let mut run = JobRun::begin(Timestamp::default());
        for (number, completed) in [(2, 1), (0, 2), (2, 2), (1, 3), (0, 3), (4, 4)] {
            run.complete(&SlotId::Number(number));
            assert_eq!(run.completed(), completed, "after {number}");
        }
        let done = |number| run.is_done(&SlotId::Number(number));
        assert_eq!(
            [0, 1, 2, 3, 4, 5].map(done),
            [true, true, true, false, true, false]
        );
        assert_eq!((run.done_below, run.done.len()), (3, 1), "it stays small");
    }
}
