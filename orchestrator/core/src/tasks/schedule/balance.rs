//! Finds a task that would have a better place than its node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::filter;
use super::nodes::{NodeInfo, index_of};
use super::rank::Scale;
use super::request::Request;
use crate::base::ids::NodeId;
use crate::base::planted::{self, Fault};
use crate::objects::{Service, Task};
use crate::store::Tx;
use crate::store::usage::{Demand, Usage};

/// What a move makes better, the most important first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gain {
    /// A node under memory pressure loses a task.
    Relief,
    /// The spread of the service's own tasks.
    Service,
    /// Only the spread of memory.
    Memory,
    /// Only the spread of the tasks of all services.
    Cluster,
}

/// A node with the counts by which the scheduler ranks it.
struct Place<'a> {
    info: &'a NodeInfo,
    /// The node's value of each preference.
    branch: Vec<&'a str>,
    /// The service's tasks in that branch at each depth, those on the node, and all on the node.
    counts: Vec<u64>,
}

/// A task that could move.
#[derive(Clone, Copy)]
struct Source<'a, 't> {
    place: &'a Place<'a>,
    task: &'t Task,
    /// What it would count for on another node.
    demand: Demand,
    /// Whether memory is a reason to move it: it is not tiny, and has not moved for that before.
    frees_memory: bool,
}

/// One of the `movable` tasks, and the best of the nodes that are strictly better than its own.
///
/// Better means that the two places differ by at least two tasks: of the service in the first
/// preference where they differ at all, else of the service on the nodes, else of all services on
/// the nodes. A difference of one is only swapped by a move, and leaves the decision to the next
/// count. Each such move lowers the sums of the squares of these counts in that order. Memory
/// moves a slot only once. So no series of moves is endless.
pub(crate) fn better_place<'t>(
    tx: &Tx<'_>,
    service: &Service,
    movable: impl Iterator<Item = &'t Task>,
) -> Option<(Gain, &'t Task, NodeId)> {
    let (request, usage) = (Request::of_next(tx, service), tx.usage());
    let nodes = NodeInfo::all(&usage, tx.now(), [&service.id]);
    let places = places(&request, &nodes);
    let sources = movable.filter_map(|task| {
        let place = places.get(index_of(&nodes, task.node.as_ref()?)?)?;
        Some(source(&usage, (service, &request), place, task))
    });
    let sources = most_promising(sources.collect());
    let fits = |to: &&Place<'_>| {
        filter::obstacle(&request, to.info).is_none() && !to.info.is_failing(&request)
    };
    let targets: Vec<&Place<'_>> = places.iter().filter(fits).collect();
    let scale = Scale::of(targets.iter().map(|to| to.info.memory));
    let moves = sources.into_iter().filter_map(|from| {
        let better = targets.iter().filter_map(|to| Some((gain(&from, to)?, to)));
        let (gain, to) = better.min_by_key(|(gain, to)| {
            let fullness = scale.fullness(&to.info.memory);
            (*gain, to.of_service(), fullness, to.info.tasks)
        })?;
        Some((gain, from.task, to.info.node.id.clone()))
    });
    moves.min_by_key(|(gain, ..)| *gain)
}

fn source<'a, 't>(
    usage: &Usage,
    (service, request): (&Service, &Request),
    place: &'a Place<'a>,
    task: &'t Task,
) -> Source<'a, 't> {
    let own = usage.demand(task);
    let moved = service.balance.as_ref().map(|balance| &balance.moved);
    let has_moved = moved
        .zip(task.slot())
        .is_some_and(|(all, slot)| all.contains(slot));
    Source {
        place,
        task,
        demand: Demand {
            expected: own.expected.max(request.demand.expected),
            ..own
        },
        frees_memory: !has_moved && own.used > place.info.memory.total / 100,
    }
}

/// Of the nodes with the same labels, only the fullest ones are tried: by tasks, and by memory.
fn most_promising<'a, 't>(mut all: Vec<Source<'a, 't>>) -> Vec<Source<'a, 't>> {
    let first_of_each_branch = |sources: &[Source<'a, 't>]| {
        let mut tried = BTreeSet::new();
        let first = sources.iter().filter(|of| tried.insert(&of.place.branch));
        first.copied().collect::<Vec<_>>()
    };
    all.sort_by_key(|from| Reverse(&from.place.counts));
    let mut chosen = first_of_each_branch(&all);
    all.retain(|from| from.frees_memory);
    all.sort_by_key(|from| {
        let memory = from.place.info.memory;
        let most = (memory.is_under_pressure(), from.place.of_service());
        (Reverse(most), memory.free(), Reverse(from.demand.used))
    });
    chosen.extend(first_of_each_branch(&all));
    chosen
}

impl Place<'_> {
    /// The counts of the service's own tasks.
    fn of_service(&self) -> &[u64] {
        &self.counts[..self.counts.len() - 1]
    }
}

fn places<'a>(request: &Request, nodes: &'a [NodeInfo]) -> Vec<Place<'a>> {
    let branch = |info: &'a NodeInfo| -> Vec<&'a str> {
        let labels = request.preferences.iter();
        labels.map(|label| label.value(&info.node)).collect()
    };
    let depths = || 1..=request.preferences.len();
    let mut within = BTreeMap::<Vec<&str>, u64>::new();
    for info in nodes {
        for depth in depths() {
            let count = within.entry(branch(info)[..depth].to_vec()).or_default();
            *count += info.tasks_of(&request.service);
        }
    }
    let place = |info: &'a NodeInfo| {
        let branch = branch(info);
        let of_branches = depths().map(|depth| within[&branch[..depth]]);
        let of_node = [info.tasks_of(&request.service), info.tasks];
        let counts = of_branches.chain(of_node).collect();
        Place {
            info,
            branch,
            counts,
        }
    };
    nodes.iter().map(place).collect()
}

/// The gain of a move, if there is one.
fn gain(source: &Source<'_, '_>, to: &Place<'_>) -> Option<Gain> {
    let (from, left, entered) = (source.place, source.place.info.memory, to.info.memory);
    if from.info.node.id == to.info.node.id || !entered.has_room_for_move(source.demand) {
        return None;
    }
    if source.frees_memory && left.is_under_pressure() && entered.is_measured {
        return Some(Gain::Relief);
    }
    let values = from.branch.iter().zip(&to.branch);
    let shared = values.take_while(|(left, entered)| left == entered).count();
    let decides = |here: u64, there: u64| here != there + 1 || planted::is(Fault::MoveBackAndForth);
    let mut counts = from.of_service().iter().zip(to.of_service()).skip(shared);
    if let Some((here, there)) = counts.find(|(here, there)| decides(**here, **there)) {
        return (here > there).then_some(Gain::Service);
    }
    // How much more the target has free than the source without the task.
    let advantage = match left.is_measured && entered.is_measured {
        true => entered.free() - left.without(source.demand).free(),
        false => 0,
    };
    let tolerance = left.tolerance().min(entered.tolerance());
    if source.frees_memory && advantage >= 2 * tolerance {
        return Some(Gain::Memory);
    }
    let (here, there) = (from.info.tasks, to.info.tasks);
    (advantage > -tolerance && decides(here, there) && here > there).then_some(Gain::Cluster)
}
