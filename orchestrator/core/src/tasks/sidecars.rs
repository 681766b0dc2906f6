//! Which task of its owner a sidecar joins, and when it may start and must end.
//!
//! See docs/design/sidecars.md.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_project::graph::Condition;

use crate::base::ids::NodeId;
use crate::objects::options::hooks::Phase;
use crate::objects::task::container_name;
use crate::objects::{Cause, Joined, Service, Task, TaskSpec};
use crate::store::State;
use crate::tasks::task_state::TaskState;

/// Sorts each sidecar after its owners, which have fewer owners themselves.
pub(crate) fn rank(state: &State, service: &Service) -> usize {
    state.owners_of(&service.spec).len()
}

/// Whether a task has its namespaces or is going to, and is meant to keep them.
fn is_joinable(task: &Task) -> bool {
    task.is_wanted() && task.occupies_node()
}

/// The tasks that a sidecar can join under this name.
fn candidates<'a>(
    state: &'a State,
    sidecar: &Service,
    name: &str,
) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
    let owner = state.owner(&sidecar.spec, name).into_iter();
    owner
        .flat_map(|owner| state.tasks_of(Some(&owner.id)))
        .filter(|task| is_joinable(task) && !task.is_canary)
}

/// For each owner in a sidecar's `spec`, the nodes on which it can be joined.
pub(crate) fn owner_nodes(
    state: &State,
    sidecar: &Service,
    spec: &TaskSpec,
) -> BTreeMap<String, BTreeSet<NodeId>> {
    let owners = spec.owners().into_iter().map(|name| {
        let nodes = candidates(state, sidecar, name).filter_map(|task| task.node.clone());
        (name.clone(), nodes.collect())
    });
    owners.collect()
}

/// The tasks that a task joins on a node. As in Docker Compose, that is an owner's first replica.
/// Of the tasks of that slot, it is the one that is furthest along.
pub(crate) fn choose(state: &State, task: &Task, node: &NodeId) -> BTreeMap<String, Joined> {
    let chosen = task.spec.owners().into_iter().filter_map(|name| {
        let owner = candidates(state, state.service(task.service()?)?, name)
            .filter(|owner| owner.node.as_ref() == Some(node))
            .min_by_key(|owner| (owner.slot(), std::cmp::Reverse(owner.status.state)))?;
        let joined = Joined {
            task: owner.id.clone(),
            container: container_name(owner)?,
        };
        Some((name.clone(), joined))
    });
    chosen.collect()
}

/// Whether one of the tasks that a task has joined has ended, or is being stopped.
pub(crate) fn has_lost_owner(state: &State, task: &Task) -> bool {
    let mut owners = task.joined.values().map(|joined| state.task(&joined.task));
    owners.any(|owner| owner.is_none_or(|owner| !is_joinable(owner)))
}

/// Whether a task has joined `owner`, directly or through other sidecars.
pub(crate) fn has_joined(state: &State, task: &Task, owner: &Task) -> bool {
    let mut joined = task
        .joined
        .values()
        .filter_map(|joined| state.task(&joined.task));
    joined.any(|other| other.id == owner.id || has_joined(state, other, owner))
}

/// Whether a prepared task must not start yet, because of its owner. `condition: service_healthy`
/// counts for each start, since a VPN's check usually says that its tunnel is up.
pub(crate) fn holds_start(state: &State, task: &Task) -> bool {
    let is_unplaced = task.joined.is_empty() && !task.spec.owners().is_empty();
    is_unplaced || awaited_hooks(state, task).is_some() || awaited_health(state, task).is_some()
}

/// An owner whose `post_start` hooks have not succeeded. They may set up its routes or firewall.
fn awaited_hooks<'a>(state: &State, task: &'a Task) -> Option<&'a String> {
    task.joined.iter().find_map(|(name, joined)| {
        let owner = state.task(&joined.task)?;
        let hooks = owner.spec.container.options().hooks.of(Phase::PostStart);
        let status = &owner.status;
        // A node's first report with a process has the cause `RunningHooks`.
        let has_process = status.container.as_ref().is_some_and(|own| own.pid != 0);
        let is_unfinished = matches!(
            status.cause,
            Some(Cause::RunningHooks | Cause::PostStartFailed)
        );
        (!hooks.is_empty() && (!has_process || is_unfinished)).then_some(name)
    })
}

fn awaited_health<'a>(state: &State, task: &'a Task) -> Option<&'a String> {
    let needs_health = |name: &String| {
        let member = state.member(state.service(task.service()?)?)?;
        Some(member.dependencies.as_ref()?.get(name)?.condition == Condition::Healthy)
    };
    task.joined.iter().find_map(|(name, joined)| {
        let is_missed = needs_health(name)? && !state.task(&joined.task)?.is_serving();
        is_missed.then_some(name)
    })
}

/// What a sidecar that has its node waits for, for people.
pub(crate) fn describe_wait(state: &State, task: &Task) -> Option<String> {
    if task.has_started() {
        return None;
    }
    let starting = task.joined.iter().find_map(|(name, joined)| {
        let owner = state.task(&joined.task)?;
        (owner.status.state < TaskState::Starting).then_some((name, "start"))
    });
    let (name, goal) = starting
        .or_else(|| Some((awaited_hooks(state, task)?, "complete its post_start hooks")))
        .or_else(|| Some((awaited_health(state, task)?, "become healthy")))?;
    Some(format!(
        "waiting for {name}, whose namespace it shares, to {goal}"
    ))
}

/// The task whose clients a stopping task serves: itself, or the owner with which it stops.
pub(crate) fn draining_task<'a>(state: &'a State, mut task: &'a Task) -> &'a Task {
    while let Some(owner) = state.network_owner(task).filter(|owner| owner.is_leaving()) {
        task = owner;
    }
    task
}

/// Whether a sidecar may be the one that listens on a service's ports.
pub(crate) fn shares_network(state: &State, owner: &Service) -> bool {
    let mut sidecars = state.expected_sidecars(&owner.spec).into_iter();
    sidecars.any(|spec| spec.task.namespaces().network.as_ref() == Some(&owner.spec.name))
}
