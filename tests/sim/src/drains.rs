//! Checks that draining a node stops its tasks in the order, and at the pace, that its options ask
//! for.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_core::base::ids::ServiceId;
use orch_core::objects::node::{Availability, NodeState};
use orch_core::objects::options::node::DrainOrder;
use orch_core::objects::{Node, SlotId, Task};
use orch_core::store::State;
use orch_core::tasks::orchestrate::is_up_to_date;
use orch_core::tasks::task_state::DesiredState;

use super::{Check, Excuse, Violation, clockwork, ensure};

/// Checks the running tasks that an entry stops only because their node is drained. Either a
/// replacement already serves clients, or the node's drain order is stop-first and the number of
/// missing tasks is within the node's limit. Tasks of jobs always stop first, whatever the node's
/// order is.
///
/// Two kinds of tasks are not checked. Outdated tasks are stopped by an update, which has its own
/// order and pace. Tasks that can run on no other node get no replacement.
pub(super) fn keep_their_word(before: &State, after: &State) -> Result<(), Violation> {
    for task in before.tasks().filter(|t| t.is_serving() && !t.is_canary) {
        let later = after.task(&task.id);
        // Leaves out tasks that ended by themselves, because these do not wait for a replacement.
        let is_stopping = later.is_some_and(|t| {
            t.is_leaving() && !t.is_unhealthy() && t.desired == DesiredState::Shutdown
        });
        let drained = node_of(after, task).filter(|node| {
            let draining = node.spec.availability == Availability::Drain;
            draining && node.status.state != NodeState::Down && node.unfit.is_none()
        });
        let service = task.service().and_then(|id| after.service(id));
        let movable = !matches!(task.slot(), Some(SlotId::Node(_)));
        let (true, Some(node), Some(service)) = (is_stopping && movable, drained, service) else {
            continue;
        };
        let replaced = slot_of(after, task).any(|other| is_settled(after, other));
        // One entry may complete a takeover, and begin an update that discards the new task.
        let mut others = slot_of(before, task).chain(slot_of(after, task));
        let is_taken_over =
            others.any(|new| new.id != task.id && new.is_wanted() && new.takes_over);
        if !replaced
            && Excuse::NotStoppedByDrain.given(is_taken_over || !is_up_to_date(service, task))
        {
            continue;
        }
        if Excuse::Asleep.given(!replaced && after.sleep_phase(service).is_stopped()) {
            continue;
        }
        let options = node.spec.options();
        ensure!(
            Check::DrainOrder.given(options.drain_order == DrainOrder::StartFirst),
            replaced
                || Excuse::MustStopFirst.given(task.runs_once || super::data::is_tracked(task)),
            "stops before its replacement runs: {task:#?}"
        );
        let (false, Some(most)) = (replaced, options.max_unavailable) else {
            continue;
        };
        // The same entry may go on to stop tasks on a node with a higher limit.
        let mut missing = missing(after, &service.id);
        for other in before.tasks_of(task.service()) {
            if let Some(slot) = other.slot()
                && other.is_serving()
                && node_of(after, other).is_some_and(|node| drains_faster(node, most))
            {
                missing.remove(slot);
            }
        }
        let missing = missing.len();
        ensure!(
            Check::DrainPace,
            missing <= most,
            "{missing} tasks of its service are missing when this one stops: {task:#?}"
        );
    }
    Ok(())
}

fn drains_faster(node: &Node, than: usize) -> bool {
    let limit = node.spec.options().max_unavailable;
    node.spec.availability == Availability::Drain && limit.is_none_or(|limit| limit > than)
}

/// Whether a slot may have two wanted tasks because of a drain. It may if the drain order of one of
/// its tasks' nodes is start-first: a task leaves such a node only after its replacement has
/// started. The node need not be drained at this moment, because the drain may have ended just now.
pub(super) fn may_overlap(state: &State, service: &ServiceId, slot: &SlotId) -> bool {
    let here = |t: &&Arc<Task>| t.service() == Some(service) && t.slot() == Some(slot);
    let mut hosts = state.tasks().filter(here).filter_map(|t| t.node.as_ref());
    // The drain options of a node that was just removed are unknown. So assumes that they let a
    // replacement start before the old task stops (start-first).
    hosts.any(|id| {
        let node = state.node(id);
        node.is_none_or(|node| node.spec.options().drain_order == DrainOrder::StartFirst)
    })
}

pub(super) fn node_of<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Node>> {
    task.node.as_ref().and_then(|id| state.node(id))
}

pub(super) fn slot_of<'a>(state: &'a State, task: &Task) -> impl Iterator<Item = &'a Arc<Task>> {
    let slot = task.slot().cloned();
    state
        .tasks_of(task.service())
        .filter(move |t| t.slot() == slot.as_ref())
}

fn is_settled(state: &State, task: &Task) -> bool {
    let stays =
        |node: &Arc<Node>| node.may_serve() && node.spec.availability != Availability::Drain;
    task.is_serving() && node_of(state, task).is_some_and(stays)
}

/// The slots of a service that have a wanted task which does not serve clients yet. Tasks
/// on drained nodes do not count, nor does the new task of a move.
fn missing<'a>(state: &'a State, service: &ServiceId) -> BTreeSet<&'a SlotId> {
    let drained =
        |t: &Task| node_of(state, t).is_some_and(|n| n.spec.availability == Availability::Drain);
    let moving = state.service(service).and_then(|s| clockwork::moving(s));
    let of_service = state
        .tasks()
        .filter(|t| t.service() == Some(service) && !t.is_canary);
    let of_service = of_service.filter(|t| moving.is_none_or(|moving| moving.new != t.id));
    let of_service = of_service.filter(|task| !task.is_done());
    let to_come = of_service.filter(|t| t.is_wanted() && !drained(t) && !is_settled(state, t));
    to_come.filter_map(|t| t.slot()).collect()
}
