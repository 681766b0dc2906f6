//! Wakes a slot with the version that it has served, if an awake slot would still run that.

use std::sync::Arc;

use super::waking_since;
use crate::base::time::Timestamp;
use crate::objects::{Cause, Reason, Service, SlotId, Task};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::monitoring::{is_rollback, stops_first};
use crate::tasks::orchestrate::predicates::is_up_to_date;
use crate::tasks::orchestrate::slots::{Slot, Slots};
use crate::tasks::orchestrate::trial::may_run_again;
use crate::tasks::orchestrate::wish::{Request, Successor, Wish};

/// A successor for each slot that wakes with an older spec than its service has.
pub(in crate::tasks::orchestrate) fn turns(
    tx: &Tx<'_>,
    service: &Service,
    slots: &Slots,
) -> Vec<(SlotId, Wish)> {
    if waking_since(tx, service).is_none() {
        return Vec::new();
    }
    let asleep = slots.0.iter().filter(|(_, slot)| slot.is_asleep());
    let wishes = asleep.filter_map(|(id, slot)| {
        let served = slot.sleeper().filter(|task| {
            service.is_stable(task) || (task.running_since.is_some() && !task.has_failed())
        })?;
        let successor = successor(tx, service, served, tx.now())?;
        let request = Request::new(Reason::Sleep, slot.newest()).with(Some(successor));
        Some((id.clone(), request.into()))
    });
    wishes.collect()
}

/// A successor with the outdated spec of `old`, if its slot should and can keep that.
pub(super) fn successor(
    state: &State,
    service: &Service,
    old: &Arc<Task>,
    time: Timestamp,
) -> Option<Successor> {
    let is_kept = !is_up_to_date(service, old)
        && !is_rollback(service)
        && (service.is_updating() || !stops_first(service))
        && may_run_again(state, service, old);
    is_kept.then(|| Successor::Like(time, Arc::clone(old)))
}

/// Whether the update that has run `since` then must wait until a slot's old version has woken. An
/// update stops a task at once if that does not run yet.
pub(in crate::tasks::orchestrate) fn delays_update(
    tx: &Tx<'_>,
    service: &Service,
    slot: &Slot,
    since: Timestamp,
) -> bool {
    let is_waking = |task: &Arc<Task>| {
        task.reason() == Some(Reason::Sleep)
            && !task.is_active()
            && task.waits(tx.now()).is_none()
            && task.status.cause != Some(Cause::Unschedulable)
            && (!stops_first(service) || task.meta.created_at > since)
    };
    waking_since(tx, service).is_some() && slot.wanted().any(is_waking)
}
