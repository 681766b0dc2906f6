//! Wishes that tasks follow their tracked volumes: replacements are prepared on the target of a
//! move, tasks stop when an operation needs that, and leave a node that lacks their data.

use std::sync::Arc;

use super::drain::order;
use super::slots::Slot;
use super::wish::{Request, Successor, Wish};
use crate::objects::operation::{OperationKind, Phase};
use crate::objects::{Reason, Task};
use crate::store::{State, Tx};
use crate::tasks::task_state::DesiredState;
use crate::volumes::volume_binding::Binding;

pub(super) fn wish(tx: &Tx<'_>, slot: &Slot, task: &Arc<Task>) -> Wish {
    if !task.occupies_node() {
        return Wish::Keep;
    }
    let binding = Binding::of(tx, task);
    let operation = binding
        .operation()
        .filter(|operation| operation.source == task.node);
    let is_prepared_only = task.desired == DesiredState::Ready;
    let must_stop = !is_prepared_only
        && operation.is_some_and(|operation| {
            operation.phase == Phase::Stopping
                && !(operation.kind() == OperationKind::Move && order::holds_stop(tx, task))
        });
    let must_leave = binding.strands(task);
    let is_moving =
        !task.runs_once && operation.is_some_and(|operation| operation.staging_node().is_some());
    if !(must_stop || must_leave || is_moving) {
        return Wish::Keep;
    }
    let is_alone = slot.wanted().all(|other| other.id == task.id);
    let is_precopying = operation.is_some_and(|operation| operation.phase == Phase::Preparing);
    if is_prepared_only && is_alone && is_precopying && !must_leave {
        // Its predecessor has been stopped, so only this task can serve during the pre-copy.
        return Wish::Keep;
    }
    let time = task.waits(tx.now()).unwrap_or(tx.now());
    // On a drained node, neither task of a start-first update takes the other's place.
    let are_side_by_side = slot
        .wanted()
        .all(|other| other.is_serving() && other.node == task.node);
    let needs_successor = is_alone || are_side_by_side;
    let request = Request::new(Reason::Move, Some(task))
        .with(needs_successor.then_some(Successor::TakesOver(time, Reason::Move)));
    Wish::from(if is_prepared_only {
        // A task that never started must leave no history, which would count for restarts.
        request.stopping([task], DesiredState::Remove)
    } else if must_stop || must_leave {
        request.stopping([task], DesiredState::Shutdown)
    } else {
        request
    })
}

/// A task stays on its node while its volumes have yet to move.
pub(super) fn hold(state: &State, task: &Task) -> Wish {
    match task.occupies_node() && Binding::of(state, task).keeps(task) {
        true => Wish::Hold(task.id.clone()),
        false => Wish::Keep,
    }
}

/// Whether a task is a replacement that waits for an operation on its volumes.
pub(super) fn is_unused(task: &Task) -> bool {
    task.reason() == Some(Reason::Move) && task.desired == DesiredState::Ready
}
