//! Which of the nodes that can run a task is preferred.

use std::collections::BTreeMap;

use super::nodes::NodeInfo;
use super::request::Request;
use crate::base::ids::NodeId;
use crate::store::usage::{Demand, Fit, NodeMemory};

/// The rank of a node: the lowest is preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Whether tasks of this spec have failed there recently.
    pub failing: bool,
    /// How the task's expected memory fits.
    pub fit: Fit,
    /// Tasks of the service there.
    pub of_service: u64,
    /// Volumes of the task that do not exist there: it would get new ones, which are empty.
    missing_volumes: usize,
    /// Whether the limit of a task without a peak is more than the node has free.
    is_below_limit: bool,
    /// See [`Scale::fullness`].
    pub fullness: i64,
    /// All tasks there.
    tasks: u64,
    /// The index of the node.
    pub index: usize,
}

/// Compares free memory in coarse steps, so that noise in the samples decides nothing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scale {
    most_free: i64,
    step: i64,
}

impl Scale {
    pub(super) fn of(nodes: impl Iterator<Item = NodeMemory> + Clone) -> Self {
        let known = nodes.filter(|memory| memory.total > 0);
        Self {
            most_free: (known.clone().map(|of| of.likely_free()).max()).unwrap_or(0),
            step: known.map(|of| of.tolerance()).min().unwrap_or(1),
        }
    }

    /// By how many steps a node has less free memory than the best one.
    pub(super) fn fullness(&self, node: &NodeMemory) -> i64 {
        (self.most_free - node.likely_free()) / self.step
    }
}

/// The task in the same slot that a new task replaces.
#[derive(Debug, Clone)]
pub(super) struct Predecessor {
    pub node: NodeId,
    pub demand: Demand,
    /// Whether it exits before the new task starts.
    pub stops_first: bool,
}

/// Ranks nodes for the tasks of one request.
pub(super) struct Ranking<'a> {
    request: &'a Request,
    /// The number of tasks on each node that only run until their replacements take over.
    superseded: &'a BTreeMap<&'a NodeId, u64>,
    predecessor: Option<Predecessor>,
    scale: Scale,
    /// The fewest volumes of the task that a candidate has.
    fewest_volumes: usize,
}

impl<'a> Ranking<'a> {
    /// A ranking of the `candidates`, each of which can run the task.
    pub(super) fn new<'b>(
        (request, superseded): (&'a Request, &'a BTreeMap<&'a NodeId, u64>),
        predecessor: Option<Predecessor>,
        candidates: impl Iterator<Item = &'b NodeInfo> + Clone,
    ) -> Self {
        let volumes = candidates.clone().map(|info| info.volumes(request).count());
        let after = |info: &NodeInfo| memory(predecessor.as_ref(), info).1;
        Self {
            scale: Scale::of(candidates.map(after)),
            fewest_volumes: volumes.min().unwrap_or(0),
            request,
            superseded,
            predecessor,
        }
    }

    /// The rank of the candidate with this index.
    pub(super) fn rank(&self, info: &NodeInfo, index: usize) -> Rank {
        let (request, demand) = (self.request, self.request.demand);
        let leaving = self.superseded.get(&info.node.id).copied().unwrap_or(0);
        let (at_start, after) = memory(self.predecessor.as_ref(), info);
        let volumes = info.volumes(request).count();
        Rank {
            failing: info.is_failing(request),
            // Data comes before memory.
            fit: match volumes > self.fewest_volumes {
                true => Fit::Good,
                false => at_start.fit(demand),
            },
            of_service: info.tasks_of(&request.service).saturating_sub(leaving),
            missing_volumes: request.volumes.len() - volumes,
            is_below_limit: demand.possible > 0 && after.with(demand).likely_free() < 0,
            fullness: self.scale.fullness(&after),
            tasks: info.tasks.saturating_sub(leaving),
            index,
        }
    }
}

/// A node's memory when the new task starts, and after its predecessor has exited.
fn memory(predecessor: Option<&Predecessor>, info: &NodeInfo) -> (NodeMemory, NodeMemory) {
    let Some(old) = predecessor.filter(|old| old.node == info.node.id) else {
        return (info.memory, info.memory);
    };
    let after = info.memory.without(old.demand);
    (if old.stops_first { after } else { info.memory }, after)
}
