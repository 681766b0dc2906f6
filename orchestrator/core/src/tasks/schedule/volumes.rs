//! Keeps a task on the node that has its data, for as long as that node can run it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::explain::detail;
use super::filter::Obstacle;
use super::history::History;
use super::nodes::{NodeInfo, index_of};
use super::request::Request;
use crate::base::alarm::Alarm;
use crate::base::ids::NodeId;
use crate::cluster::outage;
use crate::objects::node::Availability;
use crate::objects::{Cause, Node, Problem, Task};
use crate::store::{State, Tx};
use crate::tasks::task_state::DesiredState;
use crate::volumes::volume_binding;

/// The index of the node with the data that a task's slot used last.
pub(super) fn home(
    state: &State,
    history: &History,
    task: &Task,
    nodes: &[NodeInfo],
) -> Option<usize> {
    let claims = volume_binding::claims(state, task).into_iter();
    if let Some(latest) = claims.max_by_key(|claim| (claim.meta.updated_at, claim.meta.version)) {
        return index_of(nodes, &latest.current.node);
    }
    // Bind mounts have no claims, and a volume gets its claim when a task has started on it.
    let started = history.before(task).filter(|old| old.has_started());
    let last = started.min_by_key(|old| (is_being_deleted(old), !old.is_wanted()))?;
    let index = index_of(nodes, last.node.as_ref()?)?;
    let kept = &task.local_data() & &last.local_data();
    let is_local = kept
        .iter()
        .any(|name| !nodes[index].node.shares_volume(name));
    is_local.then_some(index)
}

/// Whether a task's home is still known after this pass, so that the task can wait for it.
pub(super) fn stays_known(state: &State, history: &History, task: &Task) -> bool {
    !volume_binding::claims(state, task).is_empty()
        || history
            .before(task)
            .any(|old| old.has_started() && !is_being_deleted(old))
}

fn is_being_deleted(task: &Task) -> bool {
    task.desired == DesiredState::Remove && task.status.state.is_terminal()
}

/// For a slot without a usable home: the best node that `fits` and has a volume of the task. A
/// volume that all replicas mount attracts only the first one, so that the others spread.
pub(super) fn existing(
    state: &State,
    (request, task): (&Request, &Task),
    nodes: &[NodeInfo],
    fits: impl Fn(&NodeInfo) -> bool,
) -> Option<usize> {
    let mut names = task.local_volumes();
    if !names.is_empty() && nodes.iter().any(|info| info.tasks_of(&request.service) > 0) {
        names.retain(|name| !request.volumes.contains(name));
    }
    if names.is_empty() {
        return None;
    }
    let ranked = nodes.iter().enumerate().filter_map(|(index, info)| {
        let node = &info.node;
        let here = names
            .iter()
            .filter(|name| node.has_volume(name) && !node.shares_volume(name));
        let count = here.clone().count();
        // Of several volumes with one name, a backup job wants the one that is in use.
        let is_idle = || {
            !here
                .clone()
                .any(|name| is_used_by_others(state, task, node, name))
        };
        (count > 0 && fits(info)).then(|| (Reverse(count), is_idle(), info.tasks, index))
    });
    ranked.min().map(|(.., index)| index)
}

fn is_used_by_others(state: &State, task: &Task, node: &Node, volume: &str) -> bool {
    state.tasks_on(&node.id).any(|other| {
        other.is_wanted()
            && volume_binding::replica(other) != volume_binding::replica(task)
            && other.local_volumes().contains(volume)
    })
}

/// Why a task waits for its `home`, where it has this `obstacle`. `None` if it can start there, or
/// has to go elsewhere.
pub(super) fn reason_to_wait(
    tx: &Tx<'_>,
    (request, task): (&Request, &Task),
    (home, obstacle): (&NodeInfo, Option<Obstacle>),
    alarm: &mut Alarm,
) -> Option<Problem> {
    let node = &home.node;
    let is_excluded = node.spec.availability == Availability::Drain
        || Obstacle::Constraints.hinders(request, home)
        || Obstacle::Owner.hinders(request, home)
        || Obstacle::Group.hinders(request, home);
    if is_excluded {
        return None;
    }
    let say = |cause: Cause, why: &str| cause.with(&format!("({}): {why}", node.name()));
    let mut others = tx.tasks_on(&node.id).filter(|other| other.occupies_node());
    let is_of_slot = |other: &Task| volume_binding::replica(other) == volume_binding::replica(task);
    let Some(obstacle) = obstacle else {
        let has_writer = others.any(|old| {
            is_of_slot(old) && old.service() != task.service() && old.spec.is_stateful()
        });
        return has_writer.then(|| {
            say(
                Cause::WaitsForRoom,
                "the task of the removed service has not stopped yet",
            )
        });
    };
    let (cause, is_temporary) = match obstacle {
        Obstacle::NotAvailable if !node.may_serve() => {
            let service = tx.service(&request.service)?;
            let is_given_up = others.any(|old| is_of_slot(old) && old.is_given_up);
            (
                Cause::WaitsForRecovery,
                !is_given_up && !outage::is_overdue(tx, (service, task), node, alarm),
            )
        }
        // Users pause a node for maintenance, such as an upgrade of Docker, which ends its tasks.
        Obstacle::NotAvailable
        | Obstacle::Unfit
        | Obstacle::FullDisk
        | Obstacle::Level
        | Obstacle::Encryption => (Cause::WaitsForRecovery, task.spec.is_stateful()),
        Obstacle::Resources | Obstacle::HostPort | Obstacle::MaxReplicas => {
            let takes_over =
                |other: &Task| other.takes_over && other.desired == DesiredState::Ready;
            (
                Cause::WaitsForRoom,
                others.any(|other| is_of_slot(other) || !other.is_wanted() || takes_over(other)),
            )
        }
        Obstacle::Plugins
        | Obstacle::Runtime
        | Obstacle::Privileges
        | Obstacle::Constraints
        | Obstacle::Platform
        | Obstacle::Owner
        | Obstacle::Group => {
            return None;
        }
    };
    is_temporary.then(|| say(cause, &detail(obstacle, request, home)))
}

/// Says that a task on the node `chosen` begins without its data. Empty if that is not so.
pub(super) fn left_behind(state: &State, task: &Task, chosen: &Node) -> String {
    let claims = volume_binding::claims(state, task);
    let names = task.local_volumes().into_iter();
    let is_tracked = |name: &String| {
        state
            .volume(name)
            .is_some_and(|of| of.candidates.is_empty())
    };
    let mut names = names.filter(|name| {
        volume_binding::replica(task).is_some() && !chosen.shares_volume(name) && !is_tracked(name)
    });
    let warning = names.find_map(|name| {
        let claim = claims.iter().find(|claim| claim.key.volume == name);
        if claim.is_some_and(|claim| volume_binding::has_no_data(state, claim)) {
            return None;
        }
        let is_here =
            chosen.has_volume(&name) || claim.is_some_and(|claim| claim.has_left(&chosen.id));
        let owners: BTreeSet<(&str, &NodeId)> = match claim.map(|claim| &claim.current) {
            Some(copy) => BTreeSet::from([(copy.hostname.as_str(), &copy.node)]),
            None if is_here => return None,
            None => {
                let owners = || {
                    state
                        .nodes()
                        .filter(|node| node.has_volume(&name) && !node.has_unchanged_volume(&name))
                };
                if owners().any(|node| is_used_by_others(state, task, node, &name)) {
                    return None;
                }
                owners().map(|node| (node.name(), &node.id)).collect()
            }
        };
        let owners = owners.into_iter().filter(|(_, id)| **id != chosen.id);
        let owners: Vec<&str> = owners.map(|(name, _)| name).collect();
        (!owners.is_empty()).then(|| match (is_here, owners.join(", ")) {
            (true, owners) => format!(
                "began with another copy of volume {name}: the one used last is on {owners}"
            ),
            (false, owners) => {
                format!("began with a new, empty volume {name}: the one with data is on {owners}")
            }
        })
    });
    warning.unwrap_or_default()
}
