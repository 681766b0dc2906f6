//! Replacements that users ask for.

use super::predicates::{stable, takes_tasks};
use super::replace;
use super::slots::{Slot, Slots, should_restart};
use super::trial::kept_version;
use super::wish::{Request, Successor};
use crate::objects::{Reason, Service, SlotId, Task};
use crate::store::Tx;
use crate::tasks::task_state::DesiredState;

/// Replaces the wanted tasks of a slot, stop-first.
pub(crate) fn restart_slot(tx: &mut Tx<'_>, service: &Service, id: &SlotId) {
    let slots = Slots::by_service(tx.tasks_of(Some(&service.id))).remove(&service.id);
    let slot = slots.and_then(|mut slots| slots.0.remove(id));
    if let Some(slot) = slot.filter(|slot| slot.wanted().any(|task| !task.is_done())) {
        restart(tx, service, id, slot);
    }
}

/// Gives a new task to each slot whose last one has ended, is not restarted, and `is_selected`.
pub(crate) fn start_ended(tx: &mut Tx<'_>, service: &Service, is_selected: impl Fn(&Task) -> bool) {
    let slots = Slots::by_service(tx.tasks_of(Some(&service.id))).remove(&service.id);
    for (id, slot) in slots.unwrap_or_default().0 {
        let has_ended = slot.wanted().next().is_none()
            && slot
                .newest()
                .is_some_and(|last| !should_restart(last, &slot) && is_selected(last));
        if has_ended && takes_tasks(tx, &id) {
            restart(tx, service, &id, slot);
        }
    }
}

fn restart(tx: &mut Tx<'_>, service: &Service, id: &SlotId, mut slot: Slot) {
    let request = Request::new(Reason::Command, slot.wanted().next().or(slot.newest()))
        .stopping(slot.wanted(), DesiredState::Shutdown)
        .with(Some(Successor::After(tx.now())));
    let kept = kept_version(tx, service, &slot);
    replace::carry_out(
        tx,
        &stable(kept.as_ref().unwrap_or(service)),
        id,
        &mut slot,
        request,
    );
}
