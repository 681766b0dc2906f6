//! Finds the container of a task by what a user types.

use std::sync::Arc;

use orch_project::labels::{ONE_OFF, PROJECT, RUN_NAME};

use crate::base::ids::{NodeId, TaskId};
use crate::control::{ControlError, find_task};
use crate::objects::Task;
use crate::objects::task::TaskOwner;
use crate::store::State;
use crate::tasks::task_state::TaskState;

/// Length of the ids that Docker shows. A shorter text could be the name of something else.
const SHORT_ID: usize = 12;
/// Length of an engine's ids.
const ID: usize = 64;

/// The container of a service's task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskContainer<'a> {
    /// The task.
    pub task: &'a Task,
    /// The container's id at its engine.
    pub id: &'a str,
    /// The node that has it.
    pub node: &'a NodeId,
}

impl<'a> TaskContainer<'a> {
    fn of(task: &'a Arc<Task>) -> Option<Self> {
        task.service()?;
        let id = task.status.container.as_ref()?.id.as_str();
        let node = task.node.as_ref()?;
        // A node reports the id. Any other text could be the name of another host's container.
        (id.len() == ID && is_hexadecimal(id)).then_some(Self { task, id, node })
    }

    /// The container of a service that started last, preferably on a node that can be reached. It
    /// may have exited, or not be healthy yet.
    pub fn latest_of(state: &'a State, service: &str) -> Option<Self> {
        let tasks = state.tasks_of(Some(&state.service_by_name(service)?.id));
        let started = tasks.filter(|task| task.status.state >= TaskState::Starting);
        started.filter_map(Self::of).max_by_key(|found| {
            let is_reached = state.node(found.node).is_some_and(|node| node.may_serve());
            (is_reached, found.task.meta.created_at)
        })
    }

    /// The name of the container's host.
    pub fn host(&self, state: &'a State) -> &'a str {
        state
            .node(self.node)
            .map_or(self.node.as_str(), |node| node.name())
    }

    /// A key that is largest for the container that a user most likely means.
    fn rank(&self, state: &State) -> impl Ord + use<> {
        let is_reached = state.node(self.node).is_some_and(|node| node.may_serve());
        let runs = self.task.status.state == TaskState::Running || self.task.is_fallback();
        let (is_wanted, created) = (self.task.is_wanted(), self.task.meta.created_at);
        // The replacement of a failed task has a container before it starts, but no log.
        let has_started = runs || self.task.status.state > TaskState::Running;
        (is_reached, runs, has_started, runs && is_wanted, created)
    }
}

/// The name of a task for people: `web.2`, or `agent.HOST` in a service that runs on every node.
pub fn task_name(state: &State, task: &Task) -> String {
    let TaskOwner::Service { name, slot, .. } = &task.owner else {
        return task.id.to_string();
    };
    let host = task.node.as_ref().and_then(|id| state.node(id));
    match host.filter(|_| slot.number().is_none()) {
        Some(host) => format!("{name}.{}", host.name()),
        None => format!("{name}.{slot}"),
    }
}

/// The container that `text` means in Docker's API: by its id, by its name, or as `SERVICE.SLOT`.
/// Names of services and ids of tasks do not count, because `docker inspect` asks for a container
/// first and must still find these. What `compose ps -q` and `compose run` print does count.
pub fn find_container<'a>(state: &'a State, text: &str) -> Option<TaskContainer<'a>> {
    if let Some(task) = TaskId::parse(text).ok().and_then(|id| state.task(&id)) {
        let is_of_project = task.spec.container.labels.contains_key(PROJECT);
        return is_of_project.then(|| TaskContainer::of(task)).flatten();
    } else if text.len() >= SHORT_ID && is_hexadecimal(text) {
        let holders = all(state).filter(|found| found.id.starts_with(text));
        return holders.max_by_key(|found| found.rank(state));
    }
    let (name, place) = text.split_once('.').unwrap_or((text, ""));
    let Some(service) = state.service_by_name(name) else {
        return named_one_off(state, text);
    };
    let is_whole_one_off = name == text && service.spec.labels.contains_key(ONE_OFF);
    let is_meant = |found: &TaskContainer<'_>| {
        found.task.slot().is_some_and(|slot| {
            is_whole_one_off
                || place == slot.to_string()
                || place == format!("{slot}.{}", found.task.id)
                || (slot.number().is_none() && place == found.host(state))
        })
    };
    let tasks = state.tasks_of(Some(&service.id));
    let meant = tasks.filter_map(TaskContainer::of).filter(is_meant);
    meant.max_by_key(|found| found.rank(state))
}

/// The container of `compose run --name`. Deployers choose these names, so one that two services
/// have means neither.
fn named_one_off<'a>(state: &'a State, name: &str) -> Option<TaskContainer<'a>> {
    let mut services = state.services().filter(|service| {
        let own = service.spec.labels.get(RUN_NAME);
        own.is_some_and(|own| own == name)
    });
    let (Some(service), None) = (services.next(), services.next()) else {
        return None;
    };
    let tasks = state.tasks_of(Some(&service.id));
    tasks
        .filter_map(TaskContainer::of)
        .max_by_key(|found| found.rank(state))
}

/// The container that `text` means on orchctl's command line: as in [`find_container`], or a
/// running task of a service, or a task or a container by the beginning of its id. A task on the
/// node `near` is preferred.
pub fn choose_container<'a>(
    state: &'a State,
    text: &str,
    near: &NodeId,
) -> Result<TaskContainer<'a>, ControlError> {
    if let Some(service) = state.service_by_name(text) {
        if let Some(group) = service
            .spec
            .sleep_group()
            .filter(|_| state.is_asleep(service))
        {
            return Err(ControlError::FailedPrecondition(format!(
                "service {text} is asleep: run \"orchctl stack wake {group}\""
            )));
        }
        let running = state
            .tasks_of(Some(&service.id))
            .filter(|task| task.is_active());
        let running = running.filter_map(TaskContainer::of);
        let chosen = running.max_by_key(|found| (found.node == near, found.rank(state)));
        return chosen.ok_or_else(|| {
            ControlError::FailedPrecondition(format!(
                "service {text} has no running task: see \"orchctl why {text}\""
            ))
        });
    }
    if let Some(found) = find_container(state, text) {
        return Ok(found);
    }
    let fits =
        |of: &TaskContainer<'_>| of.id.starts_with(text) || of.task.id.as_str().starts_with(text);
    let mut fitting: Vec<_> = all(state).filter(fits).collect();
    // Tasks that have inherited a container share its id.
    fitting.sort_by_key(|of| (of.id, std::cmp::Reverse(of.rank(state))));
    fitting.dedup_by_key(|of| of.id);
    match fitting[..] {
        [one] if !text.is_empty() => Ok(one),
        [] if find_task(state, text).is_ok() => Err(ControlError::FailedPrecondition(format!(
            "task {text} has no container: see \"orchctl why {text}\""
        ))),
        [] | [_] => Err(ControlError::not_found("task", text)),
        _ => Err(ControlError::Ambiguous {
            kind: "task".into(),
            name: text.to_owned(),
            matches: fitting.len(),
        }),
    }
}

fn all(state: &State) -> impl Iterator<Item = TaskContainer<'_>> {
    state.tasks().filter_map(TaskContainer::of)
}

fn is_hexadecimal(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
