//! Cancels replacements whose reason has gone. Those that never started leave no history, because a
//! slot's newest task decides about restarts.

use std::sync::Arc;

use super::Pass;
use crate::objects::{Reason, Task};
use crate::store::Tx;
use crate::tasks::orchestrate::failover::is_displaced;
use crate::tasks::orchestrate::predicates::{
    is_drained, is_newer, is_up_to_date, lost_node, node_of,
};
use crate::tasks::orchestrate::relocate::is_unused;
use crate::tasks::orchestrate::restart::is_misplaced;
use crate::tasks::orchestrate::slots::{Slot, should_restart};
use crate::tasks::task_state::DesiredState;
use crate::volumes::volume_binding::Binding;

pub(super) fn needless(tx: &mut Tx<'_>, pass: &mut Pass<'_>, slot: &mut Slot) {
    after_recovery(tx, pass, slot);
    if !pass.service.runs_once() {
        after_rollback(tx, pass, slot);
    }
    after_aborted_move(tx, slot);
    remove_failed_replacements(tx, pass, slot);
}

/// The failovers of a task whose node has recovered.
pub(super) fn after_recovery(tx: &mut Tx<'_>, pass: &mut Pass<'_>, slot: &mut Slot) {
    let is_idle = |task: &Task| {
        task.reason() == Some(Reason::Failover)
            && task.desired != DesiredState::Running
            && !task.has_started()
    };
    if !slot.history().any(|task| is_idle(task)) {
        return;
    }
    let back = slot.wanted().find(|task| {
        task.desired == DesiredState::Running
            && node_of(tx, task).is_some()
            && !is_displaced(tx, pass.service, task, pass.alarm)
    });
    if let Some(back) = back.cloned() {
        slot.stop(tx, DesiredState::Remove, |task| {
            is_idle(task) && (task.is_wanted() || !is_newer(&back, task))
        });
    }
}

/// Those with a spec that was rolled back, if an older task has the current one. A rollback skips
/// such slots, so the bad spec would take over after it has completed. If the older task still has
/// to leave, it gets another replacement.
fn after_rollback(tx: &mut Tx<'_>, pass: &Pass<'_>, slot: &mut Slot) {
    let current = slot.wanted().find(|task| is_up_to_date(pass.service, task));
    let Some(current) = current.cloned() else {
        return;
    };
    let is_outdated = |task: &Task| {
        task.is_wanted()
            && is_newer(task, &current)
            && !task.is_serving()
            && !is_up_to_date(pass.service, task)
    };
    slot.stop(tx, DesiredState::Remove, |task| {
        is_outdated(task) && is_unused(task)
    });
    slot.stop(tx, DesiredState::Shutdown, is_outdated);
}

/// Makes a task that has outlived its replacements the newest one again, so that its own exit and
/// restart policy count. That waits until it ends or must leave, because users need the errors and
/// logs of a failed update.
fn remove_failed_replacements(tx: &mut Tx<'_>, pass: &Pass<'_>, slot: &mut Slot) {
    let Some(index) = slot.0.iter().rposition(|task| task.is_wanted()) else {
        return;
    };
    let (survivor, later) = (&slot.0[index], &slot.0[index + 1..]);
    let has_run = survivor.has_started() && !survivor.runs_once;
    if later.is_empty() || !has_run || !is_up_to_date(pass.service, survivor) {
        return;
    }
    let has_ended = survivor.status.state.is_terminal();
    let must_leave =
        is_drained(tx, survivor) || is_misplaced(tx, survivor) || lost_node(tx, survivor);
    // While it runs, a failure with the current spec delays the next attempt.
    let obsolete = later
        .iter()
        .filter(|task| has_ended || (must_leave && !is_up_to_date(pass.service, task)));
    let obsolete = Vec::from_iter(obsolete.map(|task| task.id.clone()));
    slot.stop(tx, DesiredState::Remove, |task| obsolete.contains(&task.id));
}

/// That of a task which continues after an abort, or has ended by itself and must not run again.
fn after_aborted_move(tx: &mut Tx<'_>, slot: &mut Slot) {
    let Some(unused) = slot.wanted().find(|task| is_unused(task)) else {
        return;
    };
    // The task that moves need not be the newest: an update may have failed to replace it.
    // So a wanted task decides first, then the one that `unused` replaces, then the newest.
    let replaced = unused.replaces.as_ref().and_then(|old| old.task.as_ref());
    let others = slot.history().filter(|task| !is_unused(task));
    let last = others.max_by_key(|task| (task.is_wanted(), Some(&task.id) == replaced));
    let is_over = |task: &Arc<Task>| match task.is_wanted() && task.occupies_node() {
        true => Binding::of(tx, task).operation().is_none(),
        false => task.has_exited() && !should_restart(task, slot),
    };
    if last.is_some_and(is_over) {
        slot.stop(tx, DesiredState::Remove, is_unused);
    }
}
