//! Lets prepared tasks start.

use super::drain::order;
use super::predicates::{is_expendable, node_of};
use super::replace::handover::must_stop_first;
use super::slots::Slots;
use super::trial::run_side_by_side;
use crate::base::alarm::Alarm;
use crate::base::planted::{self, Fault};
use crate::objects::{Reason, Task};
use crate::store::{State, Tx};
use crate::tasks::sidecars;
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::volumes::volume_binding::Binding;

/// Starts replacements whose time has come, and that no predecessor holds up.
pub(super) fn start_waiting(tx: &mut Tx<'_>, slots: &mut Slots, alarm: &mut Alarm) {
    for slot in slots.0.values_mut() {
        for index in 0..slot.0.len() {
            let task = &slot.0[index];
            if task.desired != DesiredState::Ready || task.status.state.is_terminal() {
                continue;
            }
            let is_held_up = slot.0.iter().any(|old| holds_up(tx, old, task));
            let blocked = (is_held_up && !planted::is(Fault::StartBesideStopping))
                || waits_for_volumes(tx, task)
                || sidecars::holds_start(tx, task)
                || order::holds_start(tx, task);
            match task.waits(tx.now()) {
                Some(at) => alarm.set(at),
                None if !blocked => slot.start(tx, index),
                None => {}
            }
        }
    }
}

/// Such a task is released only on its node, so that a move can prepare it on the target.
fn waits_for_volumes(state: &State, task: &Task) -> bool {
    let binding = Binding::of(state, task);
    !binding.is_empty() && (task.node.is_none() || binding.holds(task))
}

/// Whether the replacement `new` must wait for `old`, a task of the same slot.
pub(super) fn holds_up(state: &State, old: &Task, new: &Task) -> bool {
    if old.id == new.id || old.status.state.is_terminal() || node_of(state, old).is_none() {
        return false;
    }
    // The target of an aborted move has no data, so it cannot have started its task.
    if old.reason() == Some(Reason::Move) && !old.has_started() {
        let was_prepared_only = old.desired == DesiredState::Remove && old.node != new.node;
        if was_prepared_only && Binding::of(state, old).strands(old) {
            return false;
        }
    }
    if old.is_wanted() && run_side_by_side(state, old, new) {
        return false;
    }
    // Until then, the old node may recover, and get the replacement beside the old task.
    let is_elsewhere = new.status.state >= TaskState::Ready && new.node != old.node;
    match old.is_wanted() {
        true => new.takes_over && (!is_elsewhere || must_stop_first(state, new, old)),
        false => !(is_elsewhere && (old.is_given_up || is_expendable(state, old))),
    }
}
