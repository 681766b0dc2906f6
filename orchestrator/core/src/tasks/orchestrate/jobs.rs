//! Jobs: tasks that each run to their end once.
//!
//! Finished work is stored in the service ([`JobRun`]), by the pass that sees a task complete and
//! before anything may delete the task. So neither the history limit nor a new leader makes
//! anything run again. An update begins another run of the whole job: the old tasks are removed,
//! and a new task starts in a slot only after the old one there has stopped.
//!
//! Two tasks of a job never run at the same time in one slot. So on a drained host they are stopped
//! before others start, whatever order the host asks for. There is one exception: a host that was
//! given up may still finish its task while another host runs it too. The first one to end counts,
//! and the other is stopped. To rule that out, a job would have to wait for every host that does
//! not answer, as those of Docker Swarm do.

use std::sync::Arc;

use super::replace::Pass;
use super::slots::{Slot, Slots};
use super::tasks::new_in_pass;
use super::{failover, global, start, turns};
use crate::base::alarm::{Alarm, Clockwork};
use crate::objects::service::ServiceMode;
use crate::objects::{JobRun, Service, SlotId, Task};
use crate::store::{Object, Tx};
use crate::tasks::task_state::DesiredState;

/// Takes a job without a schedule one step further.
pub(super) fn run(tx: &mut Tx<'_>, service: Arc<Service>, mut slots: Slots, alarm: &mut Alarm) {
    let run = (service.spec_version, service.spec.mode.clone());
    advance(tx, service, run, &mut slots, alarm);
}

/// Takes the run that began with `version` of the spec one step further, in this mode.
pub(super) fn advance(
    tx: &mut Tx<'_>,
    service: Arc<Service>,
    (version, mode): (u64, ServiceMode),
    slots: &mut Slots,
    alarm: &mut Alarm,
) -> Arc<Service> {
    for slot in slots.0.values_mut() {
        slot.stop(tx, DesiredState::Remove, |t| t.spec_version < version);
    }
    let completed = |service: &Service| service.job.as_ref().map(JobRun::completed);
    let before = completed(&service);
    let service = note_completions(tx, service, slots);
    if mode == ServiceMode::GlobalJob {
        global::leave(tx, &service, slots);
    }
    let mut pass = Pass {
        service: &service,
        // Only rebalancing depends on it, which moves no job.
        clockwork: Clockwork::Runs,
        alarm,
    };
    turns::all(tx, &mut pass, slots);
    for id in next(tx, &service, &mode, slots) {
        // Tasks of an earlier run in the same slot must stop first.
        let not_before = slots.0.get(&id).map(|_| tx.now());
        slots.create(tx, &service, &id, not_before);
    }
    // The new tasks count toward a drain's limit of missing ones.
    turns::of_drains(tx, &mut pass, slots);
    failover::give_up(tx, &service, slots, alarm);
    start::start_waiting(tx, slots, alarm);
    if completed(&service) != before && has_succeeded(&service, (version, &mode), slots) {
        let now = tx.now();
        tx.update_stats(&service.id, |stats| stats.last_success = Some(now));
    }
    service
}

/// Whether all tasks of the run that began with `version` have completed.
fn has_succeeded(service: &Service, (version, mode): (u64, &ServiceMode), slots: &Slots) -> bool {
    let Some(job) = &service.job else {
        return false;
    };
    if let ServiceMode::ReplicatedJob {
        total_completions, ..
    } = mode
    {
        return job.completed() >= *total_completions;
    }
    let counts = |task: &Task| task.spec_version >= version && task.desired != DesiredState::Remove;
    let mut slots = slots.0.iter();
    slots.all(|(id, slot)| job.is_done(id) || !slot.0.iter().any(|task| counts(task)))
}

/// Stores what has run to its end since the last pass. A host that counted as down may still have
/// finished its task; the replacement is stopped then.
fn note_completions(tx: &mut Tx<'_>, mut service: Arc<Service>, slots: &mut Slots) -> Arc<Service> {
    let Some(job) = &service.job else {
        return service;
    };
    let mut newly_done = Vec::new();
    for (id, slot) in &mut slots.0 {
        if slot.history().any(|task| task.is_done()) {
            if !job.is_done(id) {
                newly_done.push(id.clone());
            }
            slot.stop(tx, DesiredState::Shutdown, |t| {
                t.is_wanted() && !t.status.state.is_terminal()
            });
        }
    }
    if !newly_done.is_empty()
        && let Some(job) = &mut Arc::make_mut(&mut service).job
    {
        for id in &newly_done {
            job.complete(id);
        }
        tx.put(Object::Service(Arc::clone(&service)));
    }
    service
}

/// The slots that get a task now.
fn next(tx: &Tx<'_>, service: &Service, mode: &ServiceMode, slots: &Slots) -> Vec<SlotId> {
    let Some(job) = &service.job else {
        return Vec::new();
    };
    let is_open = |id: &SlotId| !job.is_done(id) && !slots.is_live(id);
    match *mode {
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => {
            let at_work = slots.0.values().filter(|slot| is_at_work(slot)).count();
            let most = usize::try_from(max_concurrent).unwrap_or(usize::MAX);
            let all = (0..total_completions).map(SlotId::Number);
            let room = new_in_pass(service, most.saturating_sub(at_work));
            all.filter(is_open).take(room).collect()
        }
        ServiceMode::GlobalJob => {
            let mut nodes = global::free_nodes(tx, service, slots);
            nodes.retain(is_open);
            nodes.truncate(new_in_pass(service, nodes.len()));
            nodes
        }
        ServiceMode::Replicated { .. } | ServiceMode::Global => Vec::new(),
    }
}

/// Whether the slot has a task that is not done. A task that ended while it waited for its start
/// counts too: it is replaced when that wait is over.
pub(super) fn is_at_work(slot: &Slot) -> bool {
    slot.wanted().any(|task| !task.is_done())
}
