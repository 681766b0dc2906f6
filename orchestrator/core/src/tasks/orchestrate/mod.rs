//! Decides which tasks there are: how many, in which slots, from which spec, wanted or not.
//!
//! A pass over one service judges its update, scales it, lets [`replace`] decide for each slot,
//! starts the tasks that were waiting, and sees whether the update is done. Jobs have a pass of
//! their own ([`jobs`], [`cron`]). Rebalancing begins its moves after all services. While an update
//! is held at its [`canary`], the slots keep the stable spec.

mod canary;
mod commands;
pub mod cron;
mod drain;
mod explain;
mod failover;
mod global;
mod jobs;
mod monitoring;
mod predicates;
mod reaper;
pub mod rebalance;
mod relocate;
mod replace;
mod replicated;
mod restart;
mod sleep;
mod slots;
mod start;
mod stopped;
mod tasks;
#[cfg(test)]
mod tests;
mod trial;
mod turns;
mod update;
mod verdict;
mod view;
mod wish;

pub(crate) use commands::{restart_slot, start_ended};
pub use drain::drain_progress;
pub(crate) use drain::order as drain_order;
pub use explain::{exhausted_slots, hindrance};
pub use predicates::is_up_to_date;
pub(crate) use predicates::{is_settled, takes_tasks};
pub(crate) use reaper::reap;
pub(crate) use replicated::replica_slots;
pub use sleep::sleep_obstacle;
pub(crate) use sleep::sleeping_tasks;
pub(crate) use tasks::stop;
pub(crate) use trial::{has_finished, has_survivors, has_trials, serving_since, surviving_spec};
pub use view::{service_view, step_view};

use std::sync::Arc;

use crate::base::alarm::{Alarm, Alarms, Clockwork};
use crate::base::planted::{self, Fault};
use crate::base::scope::Scope;
use crate::objects::{Service, Task};
use crate::store::Tx;
use crate::tasks::sidecars;
use crate::tasks::task_state::DesiredState;

use replace::Pass;
use slots::Slots;

/// Brings the tasks of services in line with their specs.
pub(crate) fn run(tx: &mut Tx<'_>, scope: &Scope, clockwork: Clockwork, alarms: &mut Alarms) {
    remove_strays(tx, scope);
    let mut slots = Slots::by_service(scope.tasks(tx));
    let mut canaries = Slots::of_canaries(scope.tasks(tx));
    let mut services: Vec<Arc<Service>> = scope.services(tx).cloned().collect();
    services.sort_by_cached_key(|service| sidecars::rank(tx, service));
    let mut order = sleep::WakeOrder::default();
    for service in services {
        if tx.is_stopped_for_rehearsal(&service.id) {
            continue;
        }
        let (id, alarm) = (service.id.clone(), &mut Alarm::default());
        let mut slots = slots.remove(&service.id).unwrap_or_default();
        let mut canaries = canaries.remove(&id).unwrap_or_default();
        let service = canary::review(tx, service, &mut canaries, &mut slots, alarm);
        slots.record_volumes(tx);
        stopped::keep_tasks(tx, &service, &mut slots);
        let is_spared = planted::is(Fault::KeepGlobalTasks) && service.spec.replicas().is_none();
        if service.is_stopped && !is_spared {
            stopped::remove_tasks(tx, &mut slots);
            stopped::remove_tasks(tx, &mut canaries);
        }
        let is_asleep = tx.sleep_phase(&service).is_stopped();
        if service.is_stopped && service.runs_once() {
            failover::give_up(tx, &service, &mut slots, alarm);
        } else if let Some(schedule) = cron::schedule_of(tx, &service.spec) {
            let clockwork = if is_asleep {
                Clockwork::Stands
            } else {
                clockwork
            };
            cron::run(tx, (service, &schedule), slots, (clockwork, alarm));
        } else {
            let service = cron::release(tx, service, &mut slots);
            match service.spec.mode.is_job() {
                true => jobs::run(tx, service, slots, alarm),
                false if is_asleep => {
                    sleep::stop(tx, &service, &mut slots, &mut canaries, alarm);
                    failover::give_up(tx, &service, &mut slots, alarm);
                }
                false => {
                    let is_held = service.canary().is_some()
                        && (service.is_stopped || order.holds(tx, &service));
                    keep_running(tx, service, &mut slots, &mut order, (clockwork, alarm));
                    // A canary starts at once, and its failure would roll the update back.
                    if !is_held {
                        canary::keep_running(
                            tx,
                            &id,
                            &mut canaries,
                            &mut slots,
                            (clockwork, alarm),
                        );
                    }
                }
            }
        }
        if let Some(at) = alarm.earliest {
            alarms.add(&id, at);
        }
    }
    rebalance::take_turns(tx);
}

fn keep_running(
    tx: &mut Tx<'_>,
    service: Arc<Service>,
    slots: &mut Slots,
    order: &mut sleep::WakeOrder,
    (clockwork, alarm): (Clockwork, &mut Alarm),
) {
    let service = verdict::judge(tx, service, slots, alarm);
    let stable = predicates::stable(&service);
    update::keep_in_place(tx, &stable, slots);
    match service.spec.replicas() {
        _ if service.is_stopped => {}
        Some(replicas) => replicated::scale(tx, &stable, replicas, slots),
        None => global::cover(tx, &stable, slots),
    }
    stopped::restore_grace(tx, &service, slots);
    let mut pass = Pass {
        service: &stable,
        clockwork,
        alarm,
    };
    turns::all(tx, &mut pass, slots);
    let followed = rebalance::follow(tx, Arc::clone(&service), pass.alarm);
    let stable = predicates::stable(&followed);
    pass.service = &stable;
    if !Arc::ptr_eq(&followed, &service) {
        // The move is over, so a slot that still has both tasks keeps one.
        turns::all(tx, &mut pass, slots);
    }
    let kept = sleep::version::turns(tx, &stable, slots);
    turns::take(tx, &mut pass, slots, kept);
    let room = update::make_room(tx, &stable, slots);
    turns::take(tx, &mut pass, slots, room);
    // This changes only the update's status, which the slots do not depend on.
    let mut service = Arc::clone(&followed);
    let updated = update::turns(tx, &mut service, slots, pass.alarm);
    turns::take(tx, &mut pass, slots, updated);
    // After the update, so that a spec which was deployed during the sleep is monitored.
    let woken = sleep::turns(tx, &stable, slots);
    turns::take(tx, &mut pass, slots, woken);
    turns::of_drains(tx, &mut pass, slots);
    failover::give_up(tx, &stable, slots, alarm);
    if !order.holds(tx, &service) {
        start::start_waiting(tx, slots, alarm);
    }
    slots.record_volumes(tx);
    let id = service.id.clone();
    update::finish(tx, service, slots, alarm);
    if let Some(service) = tx.service(&id).cloned() {
        trial::follow(tx, &service, slots, alarm);
    }
    rebalance::watch_hosts(tx, &id, (clockwork, alarm));
}

/// Stops the tasks of services that no longer exist.
fn remove_strays(tx: &mut Tx<'_>, scope: &Scope) {
    let strays: Vec<Task> = scope
        .tasks(tx)
        .filter(|t| t.desired != DesiredState::Remove)
        .filter(|t| t.service().is_some_and(|id| tx.service(id).is_none()))
        .map(|t| Task::clone(t))
        .collect();
    for task in strays {
        stop(tx, task, DesiredState::Remove);
    }
}
