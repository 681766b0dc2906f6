//! The one owner of replacements: creates them, hands slots over to them, and cancels them.
//!
//! Restart, relocation, failover, update, drain, rebalancing, canary and sleep only state a
//! [`Wish`]. The first three are asked for every slot. The others pace themselves over all slots,
//! and bring their wish when it is a slot's turn.

mod cancel;
pub(super) mod handover;
mod versions;

use std::sync::Arc;

pub(super) use versions::decide;

use super::slots::Slot;
use super::tasks::new_task;
use super::wish::{self, Request, Successor, Wish};
use super::{failover, relocate, restart};
use crate::base::alarm::{Alarm, Clockwork};
use crate::objects::{Reason, Replacement, Service, SlotId, Task};
use crate::store::Tx;
use crate::tasks::task_state::DesiredState;

/// What the decisions for all slots of a service have in common.
pub(super) struct Pass<'a> {
    /// With the spec that its slots must run.
    pub service: &'a Service,
    pub clockwork: Clockwork,
    pub alarm: &'a mut Alarm,
}

/// Decides for the tasks of a slot, or for those of one of its [`versions`].
fn decide_together(
    tx: &mut Tx<'_>,
    pass: &mut Pass<'_>,
    id: &SlotId,
    slot: &mut Slot,
    turn: Wish,
) -> Option<Arc<Task>> {
    cancel::needless(tx, pass, slot);
    // Each request ends a task, or gives one its successor. Anything beyond that waits for the next
    // pass, so that this one ends whatever the modules wish.
    for _ in 0..=slot.wanted().count() {
        let Some(request) = wish::rank(&wishes(tx, pass, slot)) else {
            break;
        };
        carry_out(tx, pass.service, id, slot, request);
    }
    handover::stop_replaced(tx, pass, slot);
    let created = take_turn(tx, pass, id, slot, turn);
    // Again, for a failover that was about to start, and has only just been stopped.
    cancel::after_recovery(tx, pass, slot);
    created
}

/// Carries out the wish of a module that paces itself, unless another one outranks it.
fn take_turn(
    tx: &mut Tx<'_>,
    pass: &mut Pass<'_>,
    id: &SlotId,
    slot: &mut Slot,
    turn: Wish,
) -> Option<Arc<Task>> {
    let Wish::Replace(paced) = turn else {
        return None;
    };
    let mut all = wishes(tx, pass, slot);
    all.push(Wish::Replace(paced.clone()));
    let request = wish::rank(&all).filter(|first| *first == paced)?;
    carry_out(tx, pass.service, id, slot, request)
}

fn wishes(tx: &Tx<'_>, pass: &mut Pass<'_>, slot: &Slot) -> Vec<Wish> {
    let mut wishes = Vec::new();
    for task in slot.wanted() {
        wishes.push(restart::wish(tx, pass.service, slot, task, pass.alarm));
        wishes.push(relocate::wish(tx, slot, task));
        wishes.push(relocate::hold(tx, task));
    }
    wishes.push(failover::wish(tx, pass.service, slot, pass.alarm));
    wishes
}

/// Stops the request's tasks, and returns the successor that it has created. Outside of [`decide`],
/// this is only for requests that nothing can outrank: commands, and the end of an extra task.
pub(super) fn carry_out(
    tx: &mut Tx<'_>,
    service: &Service,
    id: &SlotId,
    slot: &mut Slot,
    request: Request,
) -> Option<Arc<Task>> {
    if request.reason == Reason::Restart || request.reason == Reason::Eviction {
        restart::count(tx, service, &request);
    }
    for (stopped, desired) in &request.stop {
        slot.stop(tx, *desired, |task| task.id == *stopped);
    }
    let wanted = request.successor?;
    let can_take_over = slot.wanted().next().is_some() || request.reason == Reason::Move;
    let takeover = match wanted {
        Successor::TakesOver(_, reason) if can_take_over => Some(reason),
        Successor::TakesOver(..)
        | Successor::After(_)
        | Successor::Like(..)
        | Successor::On(_)
        | Successor::Canary => None,
    };
    let mut task = successor(tx, service, id, wanted)?;
    task.takes_over = takeover.is_some();
    task.replaces = Some(match takeover {
        // A takeover that has failed is tried again, for the same task and the same reason.
        Some(reason) if reason != request.reason => Replacement {
            task: slot.wanted().next().map(|old| old.id.clone()),
            reason,
        },
        Some(_) | None => Replacement {
            task: request.old,
            reason: request.reason,
        },
    });
    let created = task.id.clone();
    match task.is_canary {
        true => tx.put(task),
        false => slot.push(tx, task),
    }
    tx.task(&created).cloned()
}

fn successor(
    tx: &mut Tx<'_>,
    service: &Service,
    slot: &SlotId,
    successor: Successor,
) -> Option<Task> {
    Some(match successor {
        Successor::After(time) | Successor::TakesOver(time, _) => {
            new_task(tx, service, slot, Some(time))
        }
        Successor::Like(time, old) => Task {
            owner: old.owner.clone(),
            spec: Arc::clone(&old.spec),
            spec_version: old.spec_version,
            ..new_task(tx, service, slot, Some(time))
        },
        Successor::On(node) => Task {
            node: Some(node),
            ..new_task(tx, service, slot, None)
        },
        Successor::Canary => {
            let (updated, now) = (Arc::clone(tx.service(&service.id)?), tx.now());
            Task {
                is_canary: true,
                desired: DesiredState::Running,
                ..new_task(tx, &updated, slot, Some(now))
            }
        }
    })
}
