//! Checks that tasks are placed only on nodes with room for them.

use std::collections::BTreeSet;

use orch_core::networking::network::Protocol;
use orch_core::objects::node::{Availability, NodeState};
use orch_core::objects::options::placement::GROUP;
use orch_core::objects::{GenericAmounts, GenericResource, Node, SlotId, Task};
use orch_core::store::{Change, Object, State};
use orch_core::tasks::task_state::{DesiredState, TaskState};

use super::drains::slot_of;
use super::{Check, Excuse, Violation, ensure};

/// Resources that the tasks on a node use, except for the one task that needs room there.
struct Load {
    nano_cpus: u64,
    memory: u64,
    generic: GenericAmounts,
    ports: BTreeSet<(Protocol, u16)>,
    /// Number of wanted tasks on the node that belong to the same service as the task that needs
    /// room.
    same: u64,
}

impl Load {
    /// Unless it `counts_both`, a task is left out that exits before its replacement starts.
    fn of(state: &State, node: &Node, besides: &Task, counts_both: bool) -> Self {
        let mut load = Self {
            nano_cpus: 0,
            memory: 0,
            generic: GenericAmounts::new(),
            ports: BTreeSet::new(),
            same: 0,
        };
        let placed = TaskState::Assigned..=TaskState::Running;
        let here = state.tasks().filter(|t| t.node.as_ref() == Some(&node.id));
        let others = here.filter(|t| t.id != besides.id && placed.contains(&t.status.state));
        for task in others {
            if is_taken_over(state, task) && !counts_both {
                continue;
            }
            let reserved = &task.spec.resources.reservations;
            load.nano_cpus += reserved.nano_cpus;
            load.memory += reserved.memory_bytes;
            for (kind, amount) in &task.spec.resources.generic {
                *load.generic.entry(kind.clone()).or_default() += amount;
            }
            if task.is_wanted() {
                load.ports.extend(host_ports(state, task));
                load.same += u64::from(task.service() == besides.service());
            }
        }
        load
    }

    fn has_room(&self, state: &State, node: &Node, task: &Task) -> bool {
        let Some(description) = &node.description else {
            return false;
        };
        let wanted = &task.spec.resources.reservations;
        let most = task.spec.placement.max_replicas;
        let fits = |wanted, used, all| wanted == 0 || used + wanted <= all;
        fits(wanted.nano_cpus, self.nano_cpus, description.nano_cpus)
            && fits(wanted.memory_bytes, self.memory, description.memory_bytes)
            && task.spec.resources.generic.iter().all(|(kind, amount)| {
                let used = self.generic.get(kind).copied().unwrap_or_default();
                fits(*amount, used, description.generic.amount(kind))
            })
            && (most == 0 || self.same < most || is_made_for_a_node(task))
            && self.ports.is_disjoint(&host_ports(state, task))
    }
}

/// Whether a task's slot is a node, as in global services, so that it can run only on that node.
fn is_made_for_a_node(task: &Task) -> bool {
    matches!(task.slot(), Some(SlotId::Node(_)))
}

fn host_ports(state: &State, task: &Task) -> BTreeSet<(Protocol, u16)> {
    let service = task.service().and_then(|id| state.service(id));
    service.into_iter().flat_map(|s| s.host_ports()).collect()
}

/// Whether no other task on the same node claims the same named resources, such as the same GPU.
fn has_its_own(state: &State, task: &Task) -> bool {
    let placed = TaskState::Assigned..=TaskState::Running;
    let here = state.tasks().filter(|other| other.node == task.node);
    let mut others = here.filter(|o| o.id != task.id && placed.contains(&o.status.state));
    others.all(|other| {
        task.claimed
            .0
            .iter()
            .all(|(kind, own)| match (own, other.claimed.0.get(kind)) {
                (GenericResource::Named(own), Some(GenericResource::Named(taken))) => {
                    own.is_disjoint(taken)
                }
                _ => true,
            })
    })
}

/// Checks that each node has room for the tasks that an entry places on it.
pub(super) fn is_possible(
    before: &State,
    state: &State,
    changes: &[Change],
) -> Result<(), Violation> {
    let given = |task: &Task| {
        let known = before.task(&task.id);
        let waited = known.is_some_and(|known| known.status.state < TaskState::Assigned);
        task.status.state == TaskState::Assigned && waited
    };
    let placed = changes.iter().filter_map(|change| match change {
        Change::Put(Object::Task(task)) if given(task) => Some(task),
        Change::Put(_) | Change::Remove(_) => None,
    });
    for task in placed {
        let node = task.node.as_ref().and_then(|id| state.node(id));
        ensure!(
            Check::ResourceIsExclusive.given(!task.claimed.0.is_empty()),
            has_its_own(state, task),
            "another task claims the same resources as {task:#?}"
        );
        let group = group_nodes(state, task);
        ensure!(
            Check::GroupSharesNode.given(!group.is_empty()),
            node.is_none_or(|node| group.contains(&node.as_ref()))
                || Excuse::GroupIsLeaving.given(!group.into_iter().all(is_sound)),
            "a task is not on the node of its group: {task:#?}"
        );
        let roomy = |node: &Node| Load::of(state, node, task, false).has_room(state, node, task);
        ensure!(
            Check::NodeHasRoom,
            node.is_none_or(|node| roomy(node)),
            "there is no room on its node for {task:#?}"
        );
    }
    Ok(())
}

/// Whether some node has room for a task that waits for one.
pub(super) fn fits_somewhere(state: &State, task: &Task) -> bool {
    let takes = |node: &Node| {
        let meant = !is_made_for_a_node(task) || task.node.as_ref() == Some(&node.id);
        // A node whose orchd is too old for the cluster's level gets no tasks, as it may misread
        // their data.
        meant && is_open(node) && !node.is_below(state.level())
    };
    let fits = |node: &Node| takes(node) && has_room(state, node, task);
    let mut group = group_nodes(state, task);
    group.retain(|node| node.spec.availability != Availability::Drain);
    state.nodes().any(|node| fits(node)) && group.into_iter().all(fits)
}

/// The nodes with other wanted tasks of a task's placement group.
fn group_nodes<'a>(state: &'a State, task: &Task) -> Vec<&'a Node> {
    let group_of = |task: &Task| state.service(task.service()?)?.spec.labels.get(GROUP);
    let Some(group) = group_of(task) else {
        return Vec::new();
    };
    let members = state.tasks().filter(|other| {
        other.id != task.id
            && other.is_wanted()
            && other.occupies_node()
            && group_of(other) == Some(group)
    });
    let nodes = members.filter_map(|member| state.node(member.node.as_ref()?));
    nodes.map(AsRef::as_ref).collect()
}

/// Whether nothing makes the tasks of a node leave it.
fn is_sound(node: &Node) -> bool {
    node.may_serve() && node.unfit.is_none() && node.spec.availability != Availability::Drain
}

/// Whether a node has room for a task beside all others.
pub(super) fn has_room(state: &State, node: &Node, task: &Task) -> bool {
    Load::of(state, node, task, true).has_room(state, node, task)
}

fn is_taken_over(state: &State, old: &Task) -> bool {
    slot_of(state, old).any(|new| {
        new.id != old.id
            && new.node == old.node
            && new.takes_over
            && new.desired == DesiredState::Ready
    })
}

/// Whether a node is ready and active, as it must be to take new tasks.
pub(super) fn is_open(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}
