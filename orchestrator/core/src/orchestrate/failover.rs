//! Replaces the tasks of nodes that are lost or unfit, once their wait is over ([`outage`]).
//!
//! The old task stays wanted until its replacement is prepared ([`super::takeover`]). So a task
//! that no other node can run simply continues when its node recovers.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::predicates::{is_expendable, node_of};
use super::slots::{Slot, Slots, should_restart};
use super::takeover::retry_at;
use crate::alarm::Alarm;
use crate::ids::TaskId;
use crate::objects::{Level, Service, SlotId, Takeover, Task};
use crate::outage::{self, GRACE_PERIOD};
use crate::store::Tx;
use crate::task_state::DesiredState;
use crate::volumes::Binding;

/// Whether a replica has waited long enough for its node, and should run on another one. One with
/// tracked volumes waits without a limit.
pub(super) fn is_displaced(tx: &Tx<'_>, service: &Service, task: &Task, alarm: &mut Alarm) -> bool {
    let can_move =
        matches!(task.slot(), Some(SlotId::Number(_))) && !task.status.state.is_terminal();
    let Some(node) = node_of(tx, task).filter(|_| can_move) else {
        return false;
    };
    let is_faulty = !node.may_serve() || node.unfit.is_some();
    if is_faulty && !Binding::of(tx, task).is_empty() {
        return false;
    }
    if !node.may_serve() {
        return task.is_given_up || outage::is_overdue(tx, (service, task), node, alarm);
    }
    let unfit = node.unfit.as_ref().filter(|_| is_expendable(tx, task));
    unfit.is_some_and(|unfit| alarm.has_elapsed(unfit.since, GRACE_PERIOD, tx.now()))
}

/// Whether a displaced task is stopped without waiting for a replacement: it is itself a
/// replacement that does not serve yet, or it keeps the other slots of a job waiting, or an older
/// manager may still lead.
pub(super) fn ends_at_once(
    tx: &Tx<'_>,
    (service, slot): (&Service, &Slot),
    task: &Task,
    alarm: &mut Alarm,
) -> bool {
    is_displaced(tx, service, task, alarm)
        && (task.desired == DesiredState::Ready
            || slot
                .wanted()
                .any(|older| older.meta.created_at < task.meta.created_at && !task.is_serving())
            || (task.runs_once && !should_restart(task, slot))
            || tx.level() < Level::FOURTH)
}

/// Makes a replacement in each slot that has only displaced tasks.
pub(super) fn begin(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots, alarm: &mut Alarm) {
    for (id, slot) in &mut slots.0 {
        let is_due = slot
            .wanted()
            .all(|task| is_displaced(tx, service, task, alarm))
            && slot
                .wanted()
                .last()
                .is_some_and(|task| should_restart(task, slot));
        if is_due {
            let not_before = retry_at(slot, tx.now());
            slot.replace(tx, (service, id), not_before, Some(Takeover::Failover));
        }
    }
}

/// Removes the replacements of tasks whose nodes have recovered. They must leave no history,
/// because a slot's newest task decides about restarts.
pub(super) fn cancel(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots, alarm: &mut Alarm) {
    let is_unused = |task: &Task| {
        task.takeover == Some(Takeover::Failover)
            && task.desired != DesiredState::Running
            && !task.has_started()
    };
    for slot in slots.0.values_mut() {
        let is_back = |task: &Arc<Task>, alarm: &mut Alarm| {
            task.desired == DesiredState::Running
                && node_of(tx, task).is_some()
                && !is_displaced(tx, service, task, alarm)
        };
        if !slot.history().any(|task| is_unused(task)) {
            continue;
        }
        let back = slot.wanted().find(|task| is_back(task, alarm));
        if let Some(created_at) = back.map(|task| task.meta.created_at) {
            slot.stop(tx, DesiredState::Remove, |task| {
                is_unused(task) && (task.is_wanted() || task.meta.created_at >= created_at)
            });
        }
    }
}

/// Gives up the overdue tasks of lost nodes, and takes that back when a node returns. A task that
/// is not replaced keeps its connections through a short outage.
pub(super) fn give_up(tx: &mut Tx<'_>, service: &Service, slots: &mut Slots, alarm: &mut Alarm) {
    for slot in slots.0.values_mut() {
        let changed = slot
            .0
            .iter()
            .filter(|task| task.occupies_node())
            .filter(|task| {
                let silent = node_of(tx, task).filter(|node| !node.may_serve());
                let is_given_up = silent.is_some_and(|node| {
                    let may_continue = task.is_wanted() && outage::is_short(node);
                    task.is_given_up
                        || (!may_continue && outage::is_overdue(tx, (service, task), node, alarm))
                });
                is_given_up != task.is_given_up
            });
        let changed: BTreeSet<TaskId> = changed.map(|task| task.id.clone()).collect();
        slot.change(tx, |_, task| {
            changed.contains(&task.id).then(|| Task {
                is_given_up: !task.is_given_up,
                ..task.clone()
            })
        });
    }
}
