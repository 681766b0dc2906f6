//! Places tasks that must stay with their data: on its node, or on the target of its move.

use std::iter::repeat_n;

use super::explain::detail;
use super::filter::{self, Obstacle};
use super::history::History;
use super::nodes::{NodeInfo, index_of};
use super::rank::Scale;
use super::request::Request;
use super::volumes;
use crate::base::alarm::Alarm;
use crate::base::ids::NodeId;
use crate::base::planted::{self, Fault};
use crate::objects::node::{Availability, NodeState};
use crate::objects::{Cause, Problem, Service, Task};
use crate::store::Tx;
use crate::store::usage::Demand;
use crate::tasks::task_state::DesiredState;
use crate::volumes::volume_binding::{Anchor, Binding};

/// Where a task with tracked volumes goes.
pub(super) enum Destination {
    /// Its volumes are new, and follow it.
    Anywhere,
    /// The node with this index.
    Node(usize),
    /// It waits for this reason, perhaps for room on that node.
    Wait(Problem, Option<NodeId>),
}

pub(super) fn destination(
    tx: &Tx<'_>,
    (request, history): (&Request, &History),
    (task, binding): (&Task, &Binding),
    nodes: &[NodeInfo],
) -> Destination {
    let wait = |why: String, node: Option<&NodeId>| {
        Destination::Wait(Cause::WaitsForVolume.with(&why), node.cloned())
    };
    // That is no fault of the volumes, and must not abort their move.
    let without_owner = || {
        Destination::Wait(
            Cause::Unschedulable.with(&filter::reason(request, nodes)),
            None,
        )
    };
    let name = binding.volumes().first().map_or("", |volume| &volume.name);
    if let Some(operation) = binding.operation() {
        let target = operation.staging_node().and_then(|id| index_of(nodes, id));
        if let Some(index) = target.filter(|_| task.desired == DesiredState::Ready) {
            let info = &nodes[index];
            // Outages and drains of the target are up to the operation.
            let is_ignored = |of| matches!(of, Obstacle::Group | Obstacle::NotAvailable);
            return match history.obstacle_except((request, task), info, is_ignored) {
                None => Destination::Node(index),
                Some(Obstacle::Owner) => without_owner(),
                Some(obstacle) => {
                    let why = Problem::refused_by_target(name, &detail(obstacle, request, info));
                    Destination::Wait(why, Some(info.node.id.clone()))
                }
            };
        }
        if !operation.kind().is_capture() || operation.excludes_tasks() {
            let why = binding.describe(tx).unwrap_or_default();
            return Destination::Wait(Cause::WaitsForOperation.with(&why), None);
        }
    }
    if let Some(problem) = missing_data(tx, binding) {
        return Destination::Wait(problem, None);
    }
    let Some(index) = binding.owner().and_then(|id| index_of(nodes, id)) else {
        return Destination::Anywhere;
    };
    let home = &nodes[index];
    let is_ignored = |obstacle| is_waived(obstacle, (task, binding), history, home);
    let obstacle = history.obstacle_except((request, task), home, is_ignored);
    let for_room = obstacle.is_none_or(Obstacle::is_lack_of_room).then(|| {
        volumes::reason_to_wait(tx, (request, task), (home, obstacle), &mut Alarm::default())
    });
    match (for_room.flatten(), obstacle) {
        (Some(reason), _) => Destination::Wait(reason, Some(home.node.id.clone())),
        (None, None) => Destination::Node(index),
        (None, Some(Obstacle::Owner)) => without_owner(),
        (None, Some(obstacle)) => {
            let (host, why) = (home.node.name(), detail(obstacle, request, home));
            let own = format!(
                "{name}: its node {host} cannot run the task: {why}. To move the data, run \
                 \"orchctl volume move {name}\""
            );
            wait(binding.describe(tx).unwrap_or(own), Some(&home.node.id))
        }
    }
}

/// Where a task goes that may start only on the node of its `anchor`, given where its volumes lead.
pub(super) fn restrict(
    tx: &Tx<'_>,
    (request, history): (&Request, &History),
    task: &Task,
    (of_volumes, anchor): (Destination, Anchor),
    nodes: &[NodeInfo],
) -> Destination {
    let wait = |obstacle: String| {
        let why = format!("{} ({obstacle})", anchor.reason);
        Destination::Wait(
            Cause::WaitsForVolume.with(&why),
            Some(anchor.place.node.clone()),
        )
    };
    let host = &anchor.place.hostname;
    let Some(index) = index_of(nodes, &anchor.place.node) else {
        return wait(format!("{host} was removed"));
    };
    let home = &nodes[index];
    let obstacle = history.obstacle_except((request, task), home, |of| of == Obstacle::Group);
    match (of_volumes, obstacle) {
        (Destination::Node(other), _) if other != index => {
            wait(format!("its volumes are on {}", nodes[other].node.name()))
        }
        (Destination::Node(_), _) => Destination::Node(index),
        (waiting @ Destination::Wait(..), None) => waiting,
        (Destination::Anywhere, None) => {
            match volumes::reason_to_wait(tx, (request, task), (home, None), &mut Alarm::default())
            {
                Some(reason) => Destination::Wait(reason, Some(home.node.id.clone())),
                None => Destination::Node(index),
            }
        }
        (Destination::Anywhere | Destination::Wait(..), Some(obstacle)) => {
            let why = detail(obstacle, request, home);
            wait(format!("{host} cannot run the task: {why}"))
        }
    }
}

/// Why no node has the data that a task needs.
fn missing_data(tx: &Tx<'_>, binding: &Binding) -> Option<Problem> {
    if let Some(obstacle) = binding.obstacle(tx) {
        let mut volumes = binding.volumes().iter();
        if volumes.any(|volume| volume.clone_error().is_some()) {
            return Some(Cause::CloneFailed.with(&obstacle));
        }
        return Some(Cause::WaitsForVolume.with(&obstacle));
    }
    if planted::is(Fault::StartBeforeClone) {
        return None;
    }
    Some(Cause::WaitsForOperation.with(&binding.awaited_clone(tx)?))
}

/// While a move is delayed, a replica runs on the node that it should leave, and not nowhere.
fn is_waived(
    obstacle: Obstacle,
    (task, binding): (&Task, &Binding),
    history: &History,
    home: &NodeInfo,
) -> bool {
    let is_drained = home.node.status.state == NodeState::Ready
        && home.node.spec.availability == Availability::Drain;
    let has_failed = binding.volumes().iter().any(|of| of.retry.is_some());
    let is_alone = || !history.before(task).any(Task::is_wanted);
    obstacle == Obstacle::Group
        || (obstacle == Obstacle::NotAvailable && is_drained && binding.is_move_delayed())
        || (obstacle == Obstacle::Constraints && has_failed && is_alone())
}

/// All nodes, the best one first, each with the reason why it cannot run this many more tasks of
/// each service.
pub(crate) fn rank_for_group(
    tx: &Tx<'_>,
    demand: &[(&Service, usize)],
) -> Vec<(NodeId, Option<String>)> {
    let requests = demand
        .iter()
        .map(|(of, count)| (Request::of_next(tx, of), *count));
    let requests: Vec<(Request, usize)> = requests.collect();
    let mut nodes = NodeInfo::all(&tx.usage(), tx.now(), demand.iter().map(|(of, _)| &of.id));
    let each = requests
        .iter()
        .flat_map(|(of, count)| repeat_n(of.demand, *count));
    let needed = each.fold(Demand::default(), |sum, task| sum + task);
    let scale = Scale::of(nodes.iter().map(|info| info.memory));
    nodes.sort_by_key(|info| {
        let own = requests.iter().map(|(of, _)| info.tasks_of(&of.service));
        let fit = info.memory.fit(needed);
        (
            fit,
            own.sum::<u64>(),
            scale.fullness(&info.memory),
            info.tasks,
        )
    });
    let ranked = nodes.into_iter().map(|mut info| {
        let is_open = info.node.may_serve() && info.node.spec.availability == Availability::Active;
        let closed = (!is_open).then(|| super::explain::availability(&info));
        let obstacle = closed.or_else(|| {
            let mut requests = requests.iter();
            requests.find_map(|(request, count)| take(&mut info, request, *count))
        });
        (info.node.id.clone(), obstacle)
    });
    ranked.collect()
}

/// Adds tasks to a node, or says why it has no room. A service without tasks needs none.
fn take(info: &mut NodeInfo, request: &Request, count: usize) -> Option<String> {
    let counts = |of: &Obstacle| {
        !matches!(of, Obstacle::Owner | Obstacle::Group) && (count > 0 || !of.is_lack_of_room())
    };
    for index in 0..count.max(1) {
        let mut obstacles = Obstacle::ALL.into_iter().filter(counts);
        if let Some(obstacle) = obstacles.find(|of| of.hinders(request, info)) {
            return Some(detail(obstacle, request, info));
        }
        if index < count {
            info.add(request);
        }
    }
    None
}
