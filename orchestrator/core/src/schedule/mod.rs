//! Decides which node runs a task: filters with reasons, then spreading.
//!
//! Tasks with the same requirements are placed together: all nodes are checked once, and after that
//! only the one that got a task. A task that fits nowhere stays pending with the reason on it, and
//! is tried again when nodes change, or the resources and host ports that it needs.

mod balance;
mod constraint;
mod explain;
mod filter;
mod nodes;
mod preference;
mod request;
mod spread;
#[cfg(test)]
mod tests;
mod volumes;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use balance::{Gain, better_place};
pub use constraint::{Constraint, InvalidConstraint};
pub use explain::{Suitability, explain};
pub use preference::{InvalidPreference, Preference};

use crate::ids::{NodeId, ServiceId};
use crate::objects::task::Placement;
use crate::objects::{GenericResources, Node, Task};
use crate::scope::Scope;
use crate::store::Tx;
use crate::task_state::TaskState;

use filter::Obstacle;
use nodes::NodeInfo;
use request::Request;
use spread::{Rank, Spread};

/// Whether a node meets the constraints of a placement. Ignores expressions that cannot be read, so
/// that running tasks stay on their nodes.
pub(crate) fn may_run_on(placement: &Placement, node: &Node) -> bool {
    let mut constraints = placement
        .constraints
        .iter()
        .flat_map(|c| Constraint::parse(c));
    constraints.all(|constraint| constraint.holds(node))
}

/// Returns a function for many tasks of a service, because it needs all nodes: whether a waiting
/// task could run on a node if one task less of its service were there, and cannot run anywhere
/// now.
pub(crate) fn waits_for_place(tx: &Tx<'_>, service: &ServiceId) -> impl Fn(&Task, &NodeId) -> bool {
    let nodes = LazyCell::new(move || NodeInfo::all(tx, tx.now(), [service]));
    move |task, node| {
        let Some(request) = Request::of(tx, task) else {
            return false;
        };
        let mut obstacles = nodes
            .iter()
            .map(|info| (&info.node.id, filter::obstacle(&request, info)));
        // The limit is checked last, so there is no other obstacle.
        obstacles.clone().all(|(_, obstacle)| obstacle.is_some())
            && obstacles.any(|at| at == (node, Some(Obstacle::MaxReplicas)))
    }
}

/// Gives pending tasks their nodes, service by service, beginning with that of the oldest task.
/// Tasks that were made for a certain node come before the others.
pub fn run(tx: &mut Tx<'_>, scope: &Scope) {
    let groups = pending(tx, scope);
    if groups.is_empty() {
        return;
    }
    let services = groups.iter().filter_map(|tasks| tasks.first()?.service());
    let mut nodes = NodeInfo::all(tx, tx.now(), services);
    let mut left = Vec::new();
    for tasks in groups {
        let Some(request) = tasks.first().and_then(|task| Request::of(tx, task)) else {
            continue;
        };
        let waiting = match tasks.first().is_some_and(|task| task.node.is_some()) {
            true => confirm(tx, &request, tasks, &mut nodes),
            false => place(tx, &request, tasks, &mut nodes),
        };
        left.push((request, waiting));
    }
    // The reasons are those at the end of the pass, when all tasks have got what is available.
    for (request, tasks) in left {
        refuse(tx, &request, &tasks, &nodes);
    }
}

/// The tasks that wait for a node, grouped by their requirements, the oldest first.
fn pending(tx: &Tx<'_>, scope: &Scope) -> Vec<Vec<Arc<Task>>> {
    let mut groups = BTreeMap::<(bool, &ServiceId, u64), Vec<&Arc<Task>>>::new();
    for task in scope.tasks(tx) {
        let waits = task.status.state == TaskState::Pending && task.is_wanted();
        if let Some(service) = task.service().filter(|_| waits) {
            let key = (task.node.is_none(), service, task.spec_version);
            groups.entry(key).or_default().push(task);
        }
    }
    for tasks in groups.values_mut() {
        tasks.sort_by(|a, b| (a.meta.created_at, a.slot()).cmp(&(b.meta.created_at, b.slot())));
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|((free, ..), tasks)| (*free, tasks.first().map(|t| t.meta.created_at)));
    let tasks = groups.into_iter().map(|(_, tasks)| tasks);
    tasks
        .map(|tasks| tasks.into_iter().cloned().collect())
        .collect()
}

/// Places the tasks that were made for a certain node, and can run only there. Returns those that
/// cannot run yet.
fn confirm(
    tx: &mut Tx<'_>,
    request: &Request,
    mut tasks: Vec<Arc<Task>>,
    nodes: &mut [NodeInfo],
) -> Vec<Arc<Task>> {
    tasks.retain(|task| {
        let index = find(nodes, task);
        let info = index.and_then(|index| nodes.get_mut(index));
        match info.filter(|info| filter::obstacle(request, info).is_none()) {
            Some(info) => {
                assign(tx, task, info.add(request), String::new());
                false
            }
            None => true,
        }
    });
    tasks
}

/// The index of the node for which a task was made.
fn find(nodes: &[NodeInfo], task: &Task) -> Option<usize> {
    let id = task.node.as_ref()?;
    nodes.binary_search_by(|info| info.node.id.cmp(id)).ok()
}

/// Places the other tasks, each where its service has the fewest tasks. Returns those that fit
/// nowhere.
fn place(
    tx: &mut Tx<'_>,
    request: &Request,
    mut tasks: Vec<Arc<Task>>,
    nodes: &mut [NodeInfo],
) -> Vec<Arc<Task>> {
    let rank = |nodes: &[NodeInfo], index: usize| {
        let info = nodes.get(index)?;
        filter::obstacle(request, info).is_none().then(|| Rank {
            failing: info.is_failing(request),
            of_service: info.tasks_of(&request.service),
            missing_volumes: request.volumes.len() - info.volumes(request).count(),
            tasks: info.tasks,
            index,
        })
    };
    let fitting: Vec<Rank> = (0..nodes.len()).filter_map(|i| rank(nodes, i)).collect();
    let mut spread = Spread::over(&request.preferences, fitting, &|index| &*nodes[index].node);
    tasks.retain(|task| {
        let mut place = None;
        spread.take(&mut |index| {
            place = nodes.get_mut(index).map(|info| info.add(request));
            rank(nodes, index)
        });
        match place {
            Some(place) => {
                let warning = volumes::left_behind(request, nodes, &place.0);
                assign(tx, task, place, warning);
                false
            }
            None => true,
        }
    });
    tasks
}

fn assign(
    tx: &mut Tx<'_>,
    task: &Task,
    (node, claimed): (NodeId, GenericResources),
    warning: String,
) {
    let mut task = Task::clone(task);
    task.warning = warning;
    task.node = Some(node);
    task.claimed = claimed;
    task.status.state = TaskState::Assigned;
    task.status.since = tx.now();
    task.status.message = "scheduler assigned task to node".to_owned();
    task.status.error.clear();
    tx.put(task);
}

/// Stores on each of these tasks why it waits.
fn refuse(tx: &mut Tx<'_>, request: &Request, tasks: &[Arc<Task>], nodes: &[NodeInfo]) {
    let anywhere = LazyCell::new(|| filter::reason(request, nodes));
    for task in tasks {
        let reason = match (&task.node, find(nodes, task)) {
            (None, _) => anywhere.clone(),
            (Some(_), Some(index)) => filter::reason(request, &nodes[index..=index]),
            (Some(_), None) => "its node has left the swarm".to_owned(),
        };
        if task.status.error != reason {
            let mut task = Task::clone(task);
            task.status.error = reason;
            tx.put(task);
        }
    }
}
