//! The tasks of a project that are going to leave a drained node, and how soon.

use orch_project::Names;
use orch_project::graph::Graph;

use super::{options, stops_first};
use crate::base::ids::NodeId;
use crate::objects::operation::{OperationKind, Phase};
use crate::objects::{Cause, Operation, Service, Task};
use crate::store::State;
use crate::tasks::orchestrate::predicates::{is_drained, is_working, node_of, replacement};
use crate::tasks::orchestrate::slots::{Slots, should_restart};
use crate::tasks::task_state::TaskState;
use crate::volumes::volume_binding::{Binding, Group, may_stop, other_slot_is_moving};

/// How something that is waited for gets on. The later ones are given more time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pace {
    /// It probably needs a person.
    Stalled,
    InProgress,
    /// A transfer or a job comes first, which may take any time.
    Unlimited,
}

/// A project on one node, as one of its services sees it.
pub(super) struct Project<'a> {
    pub state: &'a State,
    pub node: &'a NodeId,
    pub graph: Graph,
    /// The name of that service.
    pub own: &'a str,
    name: &'a str,
}

impl<'a> Project<'a> {
    /// `None` unless the task's service has declared dependencies or dependents.
    pub(super) fn of(state: &'a State, task: &Task, node: &'a NodeId) -> Option<Self> {
        let service = state.service(task.service()?)?;
        let stack = state.project_of(service)?;
        let project = Self {
            state,
            node,
            graph: stack.record.declared_graph(),
            own: &service.spec.name,
            name: &stack.name,
        };
        project.is_ordered(project.own).then_some(project)
    }

    /// The same for a task that runs on a drained node.
    pub(super) fn around(state: &'a State, task: &'a Task) -> Option<Self> {
        if !runs_in_drain(state, task) {
            return None;
        }
        Self::of(state, task, task.node.as_ref()?)
    }

    fn is_ordered(&self, service: &str) -> bool {
        self.graph.direct(service).next().is_some()
            || self
                .graph
                .0
                .values()
                .any(|needed| needed.contains_key(service))
    }

    /// The services that have dependencies or dependents.
    pub(super) fn services(&self) -> impl Iterator<Item = &'a Service> {
        let services = self.state.stack_services(self.name).map(AsRef::as_ref);
        services.filter(|service: &&Service| self.is_ordered(&service.spec.name))
    }

    pub(super) fn service(&self, name: &str) -> Option<&'a Service> {
        self.state.stack_service(self.name, name).map(AsRef::as_ref)
    }

    /// The tasks of a service on the node that have not ended.
    pub(super) fn tasks(&self, service: &str) -> Vec<&'a Task> {
        let services = self.service(service).into_iter();
        let tasks = services.flat_map(|service| self.state.tasks_of(Some(&service.id)));
        let here =
            tasks.filter(|task| task.occupies_node() && task.node.as_ref() == Some(self.node));
        here.map(AsRef::as_ref).collect()
    }

    /// How a service leaves the node; `None` if it has left, or stays.
    pub(super) fn departure(&self, service: &str) -> Option<Pace> {
        self.tasks(service)
            .into_iter()
            .filter_map(|task| departure(self.state, task))
            .max()
    }

    /// The nearest dependencies that have yet to leave.
    pub(super) fn leaving_dependencies(&self) -> Names {
        let is_leaving = |name: &str| self.departure(name).is_some();
        self.graph
            .starts_after(self.own, &is_leaving)
            .into_keys()
            .collect()
    }

    /// A service that keeps running while its volumes are copied.
    pub(super) fn copying(&self) -> Option<&'a str> {
        let mut names = self.services().map(|service| service.spec.name.as_str());
        names.find(|name| self.departure(name) == Some(Pace::Unlimited))
    }

    /// The moves of its volumes from the node.
    pub(super) fn moves(&self) -> impl Iterator<Item = &'a Operation> {
        let state = self.state;
        self.services()
            .flat_map(move |service| {
                state
                    .group_of(service)
                    .map(|member| &member.id)
                    .chain([&service.id])
            })
            .flat_map(move |id| state.volumes_of(id))
            .filter_map(move |volume| state.operation(volume.operation.as_ref()?))
            .filter(|operation| {
                operation.kind() == OperationKind::Move
                    && operation.source.as_ref() == Some(self.node)
            })
            .map(AsRef::as_ref)
    }
}

/// Whether a task has a process on a drained node that is able to stop it.
pub(super) fn runs_in_drain(state: &State, task: &Task) -> bool {
    matches!(task.status.state, TaskState::Starting | TaskState::Running)
        && is_drained(state, task)
        && node_of(state, task).is_some_and(|node| is_working(node))
}

/// How a task leaves its node, apart from the order; `None` if no drain is going to stop it.
pub(super) fn departure(state: &State, task: &Task) -> Option<Pace> {
    if !runs_in_drain(state, task) {
        return None;
    } else if !task.is_wanted() {
        return Some(Pace::InProgress);
    }
    let binding = Binding::of(state, task);
    if binding.keeps(task) {
        // A move lets a job finish.
        return if task.runs_once {
            None
        } else {
            of_volumes(state, &binding)
        };
    }
    let is_paced = task.status.state == TaskState::Running && task.slot()?.number().is_some();
    let has_limit = options(state, task).max_unavailable.is_some();
    if !is_paced || (stops_first(state, task) && !has_limit) {
        return Some(Pace::InProgress);
    }
    let slots = Slots::by_service(state.tasks_of(task.service())).remove(task.service()?)?;
    let slot = slots.0.get(task.slot()?)?;
    let has_no_room = |task: &Task| task.status.cause == Some(Cause::Unschedulable);
    let is_stalled = match replacement(state, slot) {
        Some(new) => has_no_room(new),
        None if !stops_first(state, task) && !should_restart(slot.newest()?, slot) => return None,
        None => {
            has_limit
                && slots
                    .0
                    .values()
                    .flat_map(|slot| slot.wanted())
                    .any(|new| has_no_room(new))
        }
    };
    Some(if is_stalled {
        Pace::Stalled
    } else {
        Pace::InProgress
    })
}

/// How the volumes that keep a task leave; `None` if their move has failed or cannot begin.
fn of_volumes(state: &State, binding: &Binding) -> Option<Pace> {
    let group = Group::of(state, binding.volumes().iter().map(|volume| &volume.name));
    let is_copying = if let Some(own) = binding
        .operation()
        .filter(|operation| operation.kind() == OperationKind::Move)
    {
        let tasks = Vec::from_iter(group.tasks(state).into_iter().cloned());
        own.phase == Phase::Preparing
            || (own.phase == Phase::Prepared && !may_stop(state, own, &tasks))
    } else if group.volumes().any(|volume| volume.is_queued) && binding.obstacle(state).is_none() {
        // The move of another replica may itself wait for the order.
        group.volumes().all(|volume| volume.is_present()) && !other_slot_is_moving(state, &group)
    } else {
        return None;
    };
    Some(if is_copying {
        Pace::Unlimited
    } else {
        Pace::InProgress
    })
}
