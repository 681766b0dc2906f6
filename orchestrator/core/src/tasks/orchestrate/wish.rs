//! What the modules that have a reason to replace a task ask of [`super::replace`].

use std::sync::Arc;

use crate::base::ids::{NodeId, TaskId};
use crate::base::time::Timestamp;
use crate::objects::{Reason, Task};
use crate::tasks::task_state::DesiredState;

/// One module's wish for a slot. A module whose request was carried out wishes to keep it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wish {
    /// It has no reason for a change.
    Keep,
    /// This task may not be sent off its node yet.
    Hold(TaskId),
    /// A task should stop, or get a successor, or both.
    Replace(Request),
}

/// The next step of a replacement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Request {
    pub reason: Reason,
    /// The task that is replaced.
    pub old: Option<TaskId>,
    /// The tasks that stop at once, and whether they stay in the slot's history.
    pub stop: Vec<(TaskId, DesiredState)>,
    /// `None` if there is one already, or the restart policy allows none.
    pub successor: Option<Successor>,
}

/// A task to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Successor {
    /// It starts from this time on, after the stopped tasks have exited. Those that are still
    /// wanted stop once it serves.
    After(Timestamp),
    /// The same, but the wanted tasks stop as soon as it is prepared.
    TakesOver(Timestamp, Reason),
    /// As [`Self::After`], but with the spec of this task.
    Like(Timestamp, Arc<Task>),
    /// It starts at once, on this node.
    On(NodeId),
    /// It starts at once with the service's new spec, outside the slot.
    Canary,
}

impl Request {
    /// A request that does nothing yet.
    pub(super) fn new(reason: Reason, old: Option<&Arc<Task>>) -> Self {
        Self {
            reason,
            old: old.map(|task| task.id.clone()),
            stop: Vec::new(),
            successor: None,
        }
    }

    /// Adds tasks that stop at once.
    pub(super) fn stopping<'a>(
        mut self,
        tasks: impl IntoIterator<Item = &'a Arc<Task>>,
        desired: DesiredState,
    ) -> Self {
        let tasks = tasks.into_iter().filter(|task| task.desired < desired);
        self.stop
            .extend(tasks.map(|task| (task.id.clone(), desired)));
        self
    }

    pub(super) fn with(self, successor: Option<Successor>) -> Self {
        Self { successor, ..self }
    }
}

impl From<Request> for Wish {
    fn from(request: Request) -> Self {
        match request.stop.is_empty() && request.successor.is_none() {
            true => Self::Keep,
            false => Self::Replace(request),
        }
    }
}

/// The request to carry out first. Of equal reasons, that is the earlier one.
pub(super) fn rank(wishes: &[Wish]) -> Option<Request> {
    let is_held = |request: &Request| {
        matches!(request.reason, Reason::Eviction | Reason::Drain)
            && request
                .old
                .clone()
                .is_some_and(|old| wishes.contains(&Wish::Hold(old)))
    };
    let requests = wishes.iter().filter_map(|wish| match wish {
        Wish::Replace(request) => Some(request),
        Wish::Keep | Wish::Hold(_) => None,
    });
    requests
        .filter(|request| !is_held(request))
        .min_by_key(|request| request.reason)
        .cloned()
}
