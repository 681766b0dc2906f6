//! Decides for a slot that has its stable version beside one that is on trial.
//!
//! Each version is treated as a slot of its own. So restarts, failovers, drains and moves keep a
//! task's version, and never take a task of the other version for its replacement.

use std::sync::Arc;

use super::{Pass, carry_out, decide_together};
use crate::base::ids::TaskId;
use crate::objects::{Reason, Service, SlotId, Task};
use crate::store::Tx;
use crate::tasks::orchestrate::monitoring::stops_first;
use crate::tasks::orchestrate::predicates::{is_settled, is_up_to_date, takes_tasks};
use crate::tasks::orchestrate::slots::{Slot, should_restart};
use crate::tasks::orchestrate::trial;
use crate::tasks::orchestrate::wish::{Request, Successor, Wish};
use crate::tasks::schedule::may_run_on;
use crate::tasks::task_state::DesiredState;

/// Decides for a slot. `turn` is the wish of a module that paces itself. Returns the task that was
/// created for that wish.
pub(in crate::tasks::orchestrate) fn decide(
    tx: &mut Tx<'_>,
    pass: &mut Pass<'_>,
    id: &SlotId,
    slot: &mut Slot,
    turn: Wish,
) -> Option<Arc<Task>> {
    let service = pass.service;
    if service.trial.is_some() {
        cancel_takeovers(tx, service, slot);
        withdraw_from_newer_data(tx, service, id, slot);
        bring_back_stable(tx, service, id, slot);
    }
    let Some(kept) = trial::kept_version(tx, service, slot) else {
        return decide_together(tx, pass, id, slot, turn);
    };
    give_up_failed_tasks(tx, service, slot);
    stop_superseded_tasks(tx, service, slot);
    let mut stable = slot.part(|task| service.is_stable(task));
    let mut new = slot.part(|task| !service.is_stable(task));
    let (stable_turn, new_turn) = match &turn {
        Wish::Replace(request) if is_for(request, &stable) => (turn.clone(), Wish::Keep),
        Wish::Replace(_) | Wish::Keep | Wish::Hold(_) => (Wish::Keep, turn.clone()),
    };
    if stops_first(service) && (new.wanted().next().is_some() || new_turn != Wish::Keep) {
        // The new task takes the stable one's place as soon as it is prepared.
        return decide_together(tx, pass, id, slot, turn);
    }
    let created = decide_together(tx, pass, id, &mut new, new_turn);
    if new
        .wanted()
        .any(|task| trial::has_passed(tx, service, task, pass.alarm))
    {
        stable.stop(tx, DesiredState::Shutdown, Task::is_wanted);
    }
    let mut stable_pass = Pass {
        service: &kept,
        clockwork: pass.clockwork,
        alarm: pass.alarm,
    };
    let replacement = decide_together(tx, &mut stable_pass, id, &mut stable, stable_turn);
    slot.0 = [stable.0, new.0].concat();
    Task::sort_oldest_first(&mut slot.0);
    created.or(replacement)
}

/// Whether a request concerns the stable version. An update's successor has the new one.
fn is_for(request: &Request, stable: &Slot) -> bool {
    let is_update = request.reason == Reason::Update && request.successor.is_some();
    !is_update
        && stable
            .0
            .iter()
            .any(|task| Some(&task.id) == request.old.as_ref())
}

/// A failed version takes no further slot, even if its task there is prepared already. Only the
/// late task that the update still waits for does.
fn cancel_takeovers(tx: &mut Tx<'_>, service: &Service, slot: &mut Slot) {
    let awaited = service
        .update_status
        .as_ref()
        .and_then(|it| it.awaited_task.as_ref());
    if service.has_failed_update() && slot.wanted().any(|task| service.is_stable(task)) {
        slot.stop(tx, DesiredState::Remove, |task| {
            task.desired == DesiredState::Ready
                && task.takeover() == Some(Reason::Update)
                && !task.status.state.is_terminal()
                && !service.is_stable(task)
                && Some(&task.id) != awaited
        });
    }
}

/// A version that has failed its update is not restarted beside the stable one. Each of its crashes
/// would cost requests.
///
/// If such a task was created because another unproven one has to leave its node, that one stops
/// too. Otherwise it would get the next replacement at once, and so on without end.
fn give_up_failed_tasks(tx: &mut Tx<'_>, service: &Service, slot: &mut Slot) {
    if !service.has_failed_update() {
        return;
    }
    let is_unproven = |task: &Task| task.is_wanted() && !service.is_stable(task);
    let has_ended = |task: &Task| is_unproven(task) && task.status.state.is_terminal();
    let leaving: Vec<TaskId> = slot
        .wanted()
        .filter(|task| has_ended(task))
        .filter_map(|task| task.replaces.as_ref())
        .filter(|replacement| replacement.reason != Reason::Update)
        .filter_map(|replacement| replacement.task.clone())
        .collect();
    slot.stop(tx, DesiredState::Shutdown, |task| {
        has_ended(task) || (is_unproven(task) && leaving.contains(&task.id))
    });
}

/// A version that was superseded during its trial can never pass it. Its tasks run only as long as
/// the stable version does not serve in their slot.
fn stop_superseded_tasks(tx: &mut Tx<'_>, service: &Service, slot: &mut Slot) {
    let stable_serves = slot
        .wanted()
        .any(|task| service.is_stable(task) && is_settled(tx, task));
    if stable_serves {
        slot.stop(tx, DesiredState::Shutdown, |task| {
            task.is_wanted() && !service.is_stable(task) && !is_up_to_date(service, task)
        });
    }
}

/// Replaces a stable task that still waits for its start, if a newer one has reached its data.
fn withdraw_from_newer_data(tx: &mut Tx<'_>, service: &Service, id: &SlotId, slot: &mut Slot) {
    let waiting = slot.wanted().find(|task| {
        task.desired == DesiredState::Ready
            && service.is_stable(task)
            && trial::has_newer_data(tx, service, task)
    });
    if waiting.is_some() {
        let is_alone = slot.wanted().count() == 1;
        let request = Request::new(Reason::Update, waiting)
            .stopping(waiting, DesiredState::Remove)
            .with(is_alone.then_some(Successor::After(tx.now())));
        carry_out(tx, service, id, slot, request);
    }
}

/// After a failed update of a stateless service with visitors, a slot in which nothing serves gets
/// the stable version: it is new, or its old task had to stop first.
fn bring_back_stable(tx: &mut Tx<'_>, service: &Service, id: &SlotId, slot: &mut Slot) {
    if !service.has_failed_update()
        || !service.spec.has_visitors()
        || !slot.is_live()
        || slot.is_asleep()
    {
        return;
    }
    let is_occupied = slot.wanted().any(|task| {
        service.is_stable(task)
            || task.is_serving()
            || (stops_first(service) && task.occupies_node())
    });
    let last = slot.history().rfind(|task| service.is_stable(task));
    if is_occupied || !takes_tasks(tx, id) || last.is_some_and(|task| !should_restart(task, slot)) {
        return;
    }
    let fits = |version: &Service| match id {
        SlotId::Node(node) => tx
            .node(node)
            .is_some_and(|node| may_run_on(&version.spec.task.placement, node)),
        SlotId::Number(_) => true,
    };
    if let Some(kept) = trial::stable_version(tx, service)
        && !kept.spec.task.is_stateful()
        && fits(&kept)
        && fits(service)
    {
        let failed = slot.wanted().filter(|task| !task.occupies_node());
        let request = Request::new(Reason::Update, slot.newest())
            .stopping(failed, DesiredState::Shutdown)
            .with(Some(Successor::After(tx.now())));
        carry_out(tx, &kept, id, slot, request);
    }
}
