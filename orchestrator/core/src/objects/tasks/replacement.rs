//! What a task replaces, and why.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::base::ids::TaskId;
use crate::objects::Task;

/// The origin of a task that is not the first of its slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The task that it replaces, if the slot still had one.
    pub task: Option<TaskId>,
    /// Why.
    pub reason: Reason,
}

/// Why a task is replaced. If several reasons apply at once, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reason {
    /// A user's command starts or restarts the slot.
    Command,
    /// Its group falls asleep, or wakes.
    Sleep,
    /// The task has ended, or its node was removed.
    Restart,
    /// It is a sidecar, and the task that it has joined has ended or is being stopped.
    Owner,
    /// Its node no longer meets its constraints, or was drained before the task ran.
    Eviction,
    /// The slot's volumes are moved, or need their tasks stopped for another reason.
    Move,
    /// Its node is lost or unfit. The replacement is canceled if that node recovers first.
    Failover,
    /// Its spec is outdated.
    Update,
    /// It runs on a drained node.
    Drain,
    /// Another node is a better place for it.
    Rebalance,
    /// An update tries its new spec beside the task.
    Canary,
    /// Only a newer orchd knows it.
    #[serde(other)]
    Other,
}

impl Task {
    /// Why it replaces another task; `None` if it is the first of its slot.
    pub fn reason(&self) -> Option<Reason> {
        self.replaces.as_ref().map(|replacement| replacement.reason)
    }

    /// The same, if it [takes over](Self::takes_over).
    pub fn takeover(&self) -> Option<Reason> {
        if self.takes_over { self.reason() } else { None }
    }

    /// Sorts the tasks of a slot by creation time, but puts each after the one that it replaces,
    /// because the leader's clock may have been set back in between.
    pub(crate) fn sort_oldest_first<T: Deref<Target = Self> + Clone>(tasks: &mut Vec<T>) {
        if tasks.len() < 2 {
            return;
        }
        let mut by_time = std::mem::take(tasks);
        let age = |task: &Self| (task.meta.created_at, task.is_successor());
        by_time.sort_by(|a, b| (age(a), &a.id).cmp(&(age(b), &b.id)));
        let mut remaining = BTreeMap::from_iter(by_time.iter().map(|task| (&task.id, task)));
        for last in &by_time {
            let start = tasks.len();
            let mut next = Some(&last.id);
            while let Some(task) = next.and_then(|id| remaining.remove(id)) {
                tasks.push(T::clone(task));
                next = task.replaces.as_ref().and_then(|old| old.task.as_ref());
            }
            tasks[start..].reverse();
        }
    }
}
