//! What the earlier tasks of a slot mean for the placement of its next one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::filter::Obstacle;
use super::nodes::{NodeInfo, is_recent};
use super::rank::Predecessor;
use super::request::Request;
use crate::base::ids::{NodeId, ServiceId};
use crate::base::time::Timestamp;
use crate::objects::{Reason, SlotId, Task};
use crate::store::State;
use crate::store::usage::Usage;
use crate::tasks::inheritance;
use crate::tasks::task_state::{DesiredState, TaskState};

/// The tasks of a service by slot, oldest first.
pub(super) struct History(BTreeMap<SlotId, Vec<Arc<Task>>>);

impl History {
    pub(super) fn of(state: &State, service: &ServiceId) -> Self {
        let mut slots = BTreeMap::<SlotId, Vec<Arc<Task>>>::new();
        for task in state.tasks_of(Some(service)) {
            if let Some(slot) = task.slot() {
                slots
                    .entry(slot.clone())
                    .or_default()
                    .push(Arc::clone(task));
            }
        }
        for tasks in slots.values_mut() {
            Task::sort_oldest_first(tasks);
        }
        Self(slots)
    }

    /// The other tasks of a task's slot, newest first.
    pub(super) fn before<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = &'a Task> {
        let slot = task.slot().and_then(|slot| self.0.get(slot));
        let all = slot.into_iter().flatten().rev().map(AsRef::as_ref);
        all.filter(|other| other.id != task.id)
    }

    /// The task whose container `task` inherits if it runs on the same node.
    pub(super) fn donor<'a>(&'a self, state: &State, task: &'a Task) -> Option<&'a Task> {
        inheritance::donor(state.service(task.service()?)?, task, self.before(task))
    }

    /// The task that still runs, and exits before `task` starts. Both can have the same place.
    pub(super) fn yielding_to<'a>(&'a self, task: &'a Task) -> Option<&'a Task> {
        let old = self
            .before(task)
            .find(|old| old.is_wanted() && old.occupies_node());
        old.filter(|_| task.takeover() == Some(Reason::Update))
    }

    /// The task in the same slot that still uses memory on a node.
    pub(super) fn predecessor(&self, usage: &Usage, task: &Task) -> Option<Predecessor> {
        let is_beside = |old: &&Task| old.is_canary == task.is_canary;
        let mut placed = self.before(task).filter(|old| old.occupies_node());
        let old = placed.find(is_beside)?;
        let is_stopped = !old.is_wanted() || task.takeover() == Some(Reason::Update);
        Some(Predecessor {
            node: old.node.clone()?,
            demand: usage.demand(old),
            stops_first: is_stopped && task.desired == DesiredState::Ready,
        })
    }

    /// The first reason why a node cannot take `task`, even in the place of its predecessor.
    pub(super) fn obstacle(
        &self,
        request: &Request,
        task: &Task,
        info: &NodeInfo,
    ) -> Option<Obstacle> {
        self.obstacle_except((request, task), info, |_| false)
    }

    /// The first such reason that is not ignored.
    pub(super) fn obstacle_except(
        &self,
        (request, task): (&Request, &Task),
        info: &NodeInfo,
        is_ignored: impl Fn(Obstacle) -> bool,
    ) -> Option<Obstacle> {
        let old = self.yielding_to(task);
        let old = old.filter(|old| old.node.as_ref() == Some(&info.node.id));
        let freed = old.map(|old| info.without(old, request));
        let info = freed.as_ref().unwrap_or(info);
        let mut all = Obstacle::ALL.into_iter();
        all.find(|obstacle| obstacle.hinders(request, info) && !is_ignored(*obstacle))
    }

    /// The number of tasks on each node that only run until their replacements take over.
    pub(super) fn superseded(&self) -> BTreeMap<&NodeId, u64> {
        let mut counts = BTreeMap::new();
        for tasks in self.0.values() {
            let mut wanted: Vec<&Arc<Task>> =
                tasks.iter().filter(|task| task.is_wanted()).collect();
            wanted.sort_by_key(|task| !task.is_serving());
            wanted.pop();
            for node in wanted.iter().filter_map(|task| task.node.as_ref()) {
                *counts.entry(node).or_default() += 1;
            }
        }
        counts
    }

    /// The nodes that have just rejected a task's predecessors with the same spec.
    pub(super) fn rejected_by<'a>(
        &'a self,
        task: &'a Task,
        now: Timestamp,
    ) -> BTreeSet<&'a NodeId> {
        let rejected = self.before(task).filter(|old| {
            old.status.state == TaskState::Rejected
                && old.spec_version == task.spec_version
                && is_recent(old, now)
        });
        rejected.filter_map(|old| old.node.as_ref()).collect()
    }
}
