//! Decides which node runs a task: filters with reasons, then spreading.
//!
//! Tasks with the same requirements are placed together: all nodes are checked once, and after that
//! only the one that got a task. A task that fits nowhere stays pending with the reason on it, and
//! is tried again when nodes change, or the resources and host ports that it needs.

mod admission;
mod affinity;
mod balance;
mod constraint;
mod explain;
mod filter;
mod group;
mod history;
mod nodes;
mod preference;
mod rank;
mod request;
mod spread;
#[cfg(test)]
mod tests;
mod tracked;
mod volumes;

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use balance::{Gain, better_place};
pub use explain::{Suitability, explain};
pub(crate) use filter::canonical_architecture;
pub use group::Wait;
pub use preference::{InvalidPreference, Preference};
pub(crate) use tracked::rank_for_group;

use crate::base::ids::{NodeId, ServiceId};
use crate::base::scope::Scope;
use crate::objects::task::Placement;
use crate::objects::{Node, Task};
use crate::store::Tx;
use crate::store::usage::Demand;
use crate::tasks::sidecars;
use crate::tasks::task_state::TaskState;

use filter::Obstacle;
use group::Group;
use nodes::NodeInfo;
use request::Request;

/// Whether a node meets the constraints of a placement. Ignores expressions that cannot be read, so
/// that running tasks stay on their nodes.
pub(crate) fn may_run_on(placement: &Placement, node: &Node) -> bool {
    placement.constraints.allow(node)
}

/// Returns a function for many tasks of a service, because it needs all nodes: whether a waiting
/// task could run on a node if one task less of its service were there, and cannot run anywhere
/// now.
pub(crate) fn waits_for_place(tx: &Tx<'_>, service: &ServiceId) -> impl Fn(&Task, &NodeId) -> bool {
    let nodes = LazyCell::new(move || NodeInfo::all(&tx.usage(), tx.now(), [service]));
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
/// Tasks that were made for a certain node, or have their data there, come before the others.
/// Sidecars come after their owners.
pub fn run(tx: &mut Tx<'_>, scope: &Scope) -> Vec<Wait> {
    let groups = pending(tx, scope);
    if groups.is_empty() {
        return Vec::new();
    }
    let services = groups.iter().filter_map(|tasks| tasks.first()?.service());
    let usage = tx.usage();
    let mut nodes = NodeInfo::all(&usage, tx.now(), services);
    let mut rounds = BTreeMap::<usize, Vec<Group>>::new();
    for tasks in groups {
        let service = tasks.first().and_then(|task| tx.service(task.service()?));
        let rank = service.map_or(0, |service| sidecars::rank(tx, service));
        rounds
            .entry(rank)
            .or_default()
            .extend(Group::new(&usage, tasks));
    }
    for groups in rounds.values_mut() {
        for group in groups.iter_mut() {
            group.place_bound(tx, &mut nodes);
        }
        for group in groups {
            group.place_others(tx, &mut nodes);
        }
    }
    // The reasons are those at the end of the pass, when all tasks have got what is available.
    rounds
        .values_mut()
        .flatten()
        .flat_map(|group| group.refuse(tx, &nodes))
        .collect()
}

/// The tasks that wait for a node, grouped by their requirements, the oldest first.
fn pending(tx: &Tx<'_>, scope: &Scope) -> Vec<Vec<Arc<Task>>> {
    let mut groups = BTreeMap::<(bool, &ServiceId, u64), Vec<&Arc<Task>>>::new();
    for task in scope.tasks(tx) {
        let waits = task.status.state == TaskState::Pending
            && task.is_wanted()
            && !admission::is_held(tx, task);
        if let Some(service) = task.service().filter(|_| waits) {
            let key = (task.node.is_none(), service, task.spec_version);
            groups.entry(key).or_default().push(task);
        }
    }
    for tasks in groups.values_mut() {
        tasks.sort_by(|a, b| (a.meta.created_at, a.slot()).cmp(&(b.meta.created_at, b.slot())));
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_cached_key(|((free, service, _), tasks)| {
        // Of tasks that were made together, as in a failover, small ones fill the gaps.
        let size = |task: &Task| Reverse(Demand::of_new(tx, service, &task.spec).expected);
        (*free, tasks.first().map(|t| (t.meta.created_at, size(t))))
    });
    let tasks = groups.into_iter().map(|(_, tasks)| tasks);
    tasks
        .map(|tasks| tasks.into_iter().cloned().collect())
        .collect()
}
