//! The measured use of CPU and memory, and what follows from it for each node.
//!
//! Transactions read it beside the state. Samples are only in the leader's memory; the state has a
//! coarse peak for each service.

mod demand;
mod memory;
mod sample;

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;

pub use demand::Demand;
pub(crate) use demand::is_warm;
pub use memory::{Fit, NodeMemory};
pub use sample::{
    Fill, FullTable, LoopFault, NodeSample, PERIOD, Pressure, Refusal, Report, RouteSample,
    TaskDetails, TaskSample, Transferred, WARM_UP,
};

use crate::base::ids::{NodeId, ServiceId};
use crate::base::time::Timestamp;
use crate::objects::{Node, ServiceStats, SlotId, Task};
use crate::store::State;
use demand::capped;

/// Memory pressure, in hundredths of a percent, from which a node counts as stalling.
const STALLS: u32 = 1000;

/// The last report of each node.
pub type Reports = OrdMap<NodeId, Arc<Report>>;

/// A state with the reports of its nodes. Copies are cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    state: State,
    reports: Reports,
    /// The sum for the tasks of each node. Kept, so that placing a task need not visit all others.
    demands: OrdMap<NodeId, Demand>,
}

impl Usage {
    /// Adds up the tasks of a state.
    pub fn new(state: &State, reports: Reports) -> Self {
        let mut usage = Self {
            reports,
            ..Self::default()
        };
        usage.follow(state);
        usage
    }

    /// The state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The reports.
    pub fn reports(&self) -> &Reports {
        &self.reports
    }

    /// The last sample of a node, unless the node is lost.
    pub fn of_node(&self, node: &Node) -> Option<&NodeSample> {
        let report = self.reports.get(&node.id).filter(|_| node.may_serve());
        report.map(|report| &report.sample)
    }

    /// The last sample of a task, while it runs.
    pub fn of_task(&self, task: &Task) -> Option<&TaskSample> {
        let node = self.state.node(task.node.as_ref()?)?;
        let sample = self.of_node(node)?.tasks.get(&task.id);
        sample.filter(|_| task.occupies_node())
    }

    /// What a task counts for on its node.
    pub fn demand(&self, task: &Task) -> Demand {
        self.demand_in(&self.state, task)
    }

    fn demand_in(&self, state: &State, task: &Task) -> Demand {
        let report = task.node.as_ref().and_then(|id| self.reports.get(id));
        Demand::of(state, task, report.map(AsRef::as_ref))
    }

    /// The memory of a node.
    pub fn memory(&self, node: &Node) -> NodeMemory {
        let demand = self.demands.get(&node.id).copied().unwrap_or_default();
        let report = self.reports.get(&node.id);
        let measured = report.and_then(|report| Some((report, report.sample.memory?)));
        let Some((report, fill)) = measured.filter(|(_, fill)| fill.total > 0) else {
            return NodeMemory {
                total: capped(node.description.as_ref().map_or(0, |of| of.memory_bytes)),
                demand,
                ..NodeMemory::default()
            };
        };
        let other = Demand {
            used: report.other_memory,
            expected: report.other_memory,
            ..Demand::default()
        };
        NodeMemory {
            total: capped(fill.total),
            demand: demand + other,
            is_measured: true,
            is_stalling: report.sample.pressure.memory >= Some(STALLS),
        }
    }

    /// The bytes that the other nodes would lack for the tasks of the largest one. `None` with a
    /// single node, or while one is not measured.
    pub fn failover_shortfall(&self) -> Option<u64> {
        let open = self.state.nodes().filter(|node| node.is_open());
        let nodes = open.map(|node| {
            let tasks = self.state.tasks_on(&node.id);
            let replicas = tasks.filter(|task| matches!(task.slot(), Some(SlotId::Number(_))));
            let needed: i64 = replicas.map(|task| self.demand(task).expected).sum();
            let memory = self.memory(node);
            (memory.is_measured).then(|| (memory.total, needed, memory.free().max(0)))
        });
        let mut nodes: Vec<(i64, i64, i64)> = nodes.collect::<Option<_>>()?;
        nodes.sort_unstable();
        let (_, needed, _) = nodes.pop().filter(|_| !nodes.is_empty())?;
        let free: i64 = nodes.iter().map(|(.., free)| free).sum();
        Some((needed - free).max(0).cast_unsigned())
    }

    /// Continues with another state, in time proportional to the differences.
    pub fn follow(&mut self, state: &State) {
        let before = std::mem::replace(&mut self.state, state.clone());
        let peak = |stats: Option<&Arc<ServiceStats>>| stats.and_then(|of| of.expected_memory());
        let changed = state.changed_stats(&before);
        let changed = changed.filter(|change| peak(change.old) != peak(change.new));
        let resized: BTreeSet<&ServiceId> = changed.filter_map(|of| Some(&of.any()?.id)).collect();
        for change in state.changed_tasks(&before) {
            let service = change.any().and_then(|task| task.service());
            if service.is_some_and(|service| !resized.contains(service)) {
                self.replace(&before, change.old, change.new);
            }
        }
        for service in resized {
            for old in before.tasks_of(Some(service)) {
                self.replace(&before, Some(old), None);
            }
            for new in state.tasks_of(Some(service)) {
                self.replace(&before, None, Some(new));
            }
        }
    }

    fn replace(&mut self, before: &State, old: Option<&Arc<Task>>, new: Option<&Arc<Task>>) {
        let placed =
            |state: &State, task: &Task| Some((task.node.clone()?, self.demand_in(state, task)));
        let old = old.and_then(|task| placed(before, task));
        let new = new.and_then(|task| placed(&self.state, task));
        if old == new {
            return;
        }
        let removed = old.map(|(node, demand)| (node, Demand::default() - demand));
        for (node, difference) in removed.into_iter().chain(new) {
            let sum = self.demands.get(&node).copied().unwrap_or_default() + difference;
            self.set_demand(node, sum);
        }
    }

    fn set_demand(&mut self, node: NodeId, sum: Demand) {
        match sum == Demand::default() {
            true => self.demands.remove(&node),
            false => self.demands.insert(node, sum),
        };
    }

    /// Takes a node's sample. Ignores what it says about the tasks of other nodes.
    pub(crate) fn record(&mut self, node: &NodeId, mut sample: NodeSample, now: Timestamp) {
        // Includes tasks that have just ended: their memory is free again.
        let of_tasks = sample.tasks.values().filter_map(|task| task.memory);
        let of_tasks = capped(of_tasks.fold(0, u64::saturating_add));
        let other_memory = sample.memory.map_or(0, |of| capped(of.used) - of_tasks);
        let is_here = |task: &Arc<Task>| task.node.as_ref() == Some(node);
        (sample.tasks).retain(|id, _| self.state.task(id).is_some_and(is_here));
        let report = Report {
            at: now,
            sample,
            other_memory,
        };
        self.reports.insert(node.clone(), Arc::new(report));
        self.recount(node);
    }

    /// Forgets the reports of nodes that have stopped sending them.
    pub(crate) fn expire(&mut self, now: Timestamp) {
        for (node, report) in &self.reports.clone() {
            if !report.is_fresh(now) {
                self.reports.remove(node);
                self.recount(node);
            }
        }
    }

    fn recount(&mut self, node: &NodeId) {
        let demands = self.state.tasks_on(node).map(|task| self.demand(task));
        let sum = demands.fold(Demand::default(), |sum, demand| sum + demand);
        self.set_demand(node.clone(), sum);
    }
}
