//! Which task of a Compose project inherits the container of an earlier one, and so its files.
//!
//! See docs/design/containers.md.

use orch_project::labels::PROJECT;

use crate::base::ids::TaskId;
use crate::objects::task::TaskOwner;
use crate::objects::{Reason, Service, Task, TaskSpec};
use crate::tasks::task_state::DesiredState;

impl Task {
    /// The first task that had its container.
    pub fn origin(&self) -> &TaskId {
        self.container_origin.as_ref().unwrap_or(&self.id)
    }

    /// Whether it wakes, or a later task may wake in its container.
    pub fn may_wake(&self) -> bool {
        let TaskOwner::Service { labels, .. } = &self.owner else {
            return false;
        };
        let can_sleep = labels.options().sleep.is_some();
        let is_of_project = self.spec.container.labels.contains_key(PROJECT);
        self.reason() == Some(Reason::Sleep) || (can_sleep && is_of_project)
    }

    /// Whether its node has made a container for it, or has given it one.
    pub(crate) fn has_had_container(&self) -> bool {
        self.status.container.is_some() || self.has_started()
    }

    /// Whether its container may have files that a process has written.
    fn may_have_files(&self) -> bool {
        let container = self.status.container.as_ref();
        self.has_started()
            || self.container_origin.is_some()
            || container.is_some_and(|container| container.exit_code.is_some())
    }
}

impl TaskSpec {
    /// Whether two specs differ at most in `force_update`.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let own = Self {
            force_update: other.force_update,
            ..self.clone()
        };
        own.is_equivalent(other)
    }
}

/// Whether the containers of a service outlive their tasks. Each run of a job has new ones.
pub(crate) fn keeps_containers(service: &Service) -> bool {
    service.spec.is_of_project() && !service.runs_once()
}

/// The task whose container `task` inherits if it runs on the same node. `earlier` has the other
/// tasks of its slot, the newest first.
pub(crate) fn donor<'a>(
    service: &Service,
    task: &Task,
    earlier: impl Iterator<Item = &'a Task>,
) -> Option<&'a Task> {
    let is_new_version = task.reason() == Some(Reason::Update) && service.restarted_from.is_none();
    if !keeps_containers(service) || task.is_canary || is_new_version {
        return None;
    }
    let is_alike = |old: &Task| {
        let lowest = old.spec.force_update.min(task.spec.force_update);
        match service.restarted_from {
            Some(first) if lowest >= first => old.spec.is_like(&task.spec),
            Some(_) | None => old.spec.is_equivalent(&task.spec),
        }
    };
    let (wanted, others): (Vec<_>, Vec<_>) = earlier
        .filter(|old| !old.is_canary && (old.desired != DesiredState::Remove || old.is_kept))
        .partition(|old| old.is_wanted());
    // Such a task runs until this one has a container of its own.
    if wanted.into_iter().any(is_alike) {
        return None;
    }
    // Not the newest: a version that has failed its trial may have ended beside an older one.
    let last = others.into_iter().rev().filter(|old| old.may_have_files());
    last.max_by_key(|old| (old.occupies_node(), old.status.since))
        .filter(|old| is_alike(old))
}
