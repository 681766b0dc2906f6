//! Wishes to replace the tasks of lost or unfit nodes, once their wait is over ([`outage`]).
//!
//! The old task stays wanted until its replacement is prepared. So a task that no
//! other node can run simply continues when its node recovers.

use std::collections::BTreeSet;

use super::predicates::{is_expendable, is_newer, node_of};
use super::slots::{Slot, Slots, should_restart};
use super::wish::{Request, Successor, Wish};
use crate::base::alarm::Alarm;
use crate::base::ids::TaskId;
use crate::cluster::outage::{self, GRACE_PERIOD};
use crate::objects::{Reason, Service, SlotId, Task};
use crate::store::Tx;
use crate::tasks::task_state::DesiredState;
use crate::volumes::volume_binding::{Binding, is_fenced};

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
/// replacement that does not serve yet, or it keeps the other slots of a job waiting.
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
                .any(|older| is_newer(task, older) && !task.is_serving())
            || (task.runs_once && !should_restart(task, slot)))
}

/// A slot that has only displaced tasks gets a replacement.
pub(super) fn wish(tx: &Tx<'_>, service: &Service, slot: &Slot, alarm: &mut Alarm) -> Wish {
    let mut wanted = slot.wanted();
    let are_displaced = wanted.all(|task| is_displaced(tx, service, task, alarm));
    let last = slot.wanted().last();
    if !are_displaced || !last.is_some_and(|task| should_restart(task, slot)) {
        return Wish::Keep;
    }
    let successor = Successor::TakesOver(slot.retry_at(tx.now()), Reason::Failover);
    Request::new(Reason::Failover, last)
        .with(Some(successor))
        .into()
}

/// Gives up the overdue tasks of lost nodes, and takes that back when a node returns. A task that
/// is not replaced keeps its connections through a short outage. Fenced tasks are given up too.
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
                (is_given_up || is_fenced(tx, task)) != task.is_given_up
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
