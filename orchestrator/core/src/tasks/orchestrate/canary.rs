//! Runs the canary of an update: one extra task of the new spec, beside a slot's stable task.
//!
//! It is a start-first replacement whose handover waits for the user. The other modules do not
//! see it until it is promoted. Its state is in the store, so it survives a leader change.

use std::sync::Arc;

use super::monitoring::{config, monitor};
use super::predicates::{is_drained, is_settled, is_up_to_date, node_of, stable};
use super::replace::{self, Pass};
use super::slots::{Slot, Slots};
use super::wish::{Request, Successor};
use super::{failover, restart, update, verdict};
use crate::base::alarm::{Alarm, Clockwork};
use crate::base::ids::ServiceId;
use crate::networking::allocate;
use crate::objects::node::NodeState;
use crate::objects::service::{EndpointMode, UpdateState, UpdateStatus};
use crate::objects::{Check, Reason, Service, SlotId, Task};
use crate::store::{State, Tx};
use crate::tasks::schedule;
use crate::tasks::task_state::{DesiredState, TaskState};

/// Rolls back if the canary has failed, moves a promoted one into its slot, and removes those of
/// other updates. Runs before the decisions for the slots.
pub(super) fn review(
    tx: &mut Tx<'_>,
    mut service: Arc<Service>,
    canaries: &mut Slots,
    slots: &mut Slots,
    alarm: &mut Alarm,
) -> Arc<Service> {
    let canary = current(&service, canaries).filter(|_| service.canary().is_some());
    if let Some(cause) = canary.and_then(|canary| failure(tx, &service, &canary, alarm)) {
        stop_all(tx, &service, canaries, DesiredState::Shutdown);
        service = roll_back(tx, Arc::unwrap_or_clone(service), slots, &cause);
    }
    let is_held = service.canary().is_some();
    for (id, extra) in &mut canaries.0 {
        let is_promoted = |task: &Arc<Task>| {
            !is_held
                && !service.runs_once()
                && is_up_to_date(&service, task)
                && is_settled(tx, task)
        };
        if let Some(index) = extra.0.iter().position(is_promoted) {
            let canary = Arc::unwrap_or_clone(extra.0.remove(index));
            slots.0.entry(id.clone()).or_default().adopt(tx, canary);
        }
        let obsolete = extra.0.iter().filter(|task| match task.is_wanted() {
            true => !is_held || task.spec_version != service.spec_version,
            // A failed canary and its logs stay until the next update after its rollback.
            false => task.spec_version + 1 < service.spec_version,
        });
        let request = Request::new(Reason::Canary, None).stopping(obsolete, DesiredState::Remove);
        replace::carry_out(tx, &service, id, extra, request);
    }
    failover::give_up(tx, &service, canaries, alarm);
    service
}

/// The wanted canary of the service's current spec.
fn current(service: &Service, canaries: &Slots) -> Option<Arc<Task>> {
    let mut wanted = canaries.0.values().flat_map(Slot::wanted);
    wanted
        .find(|task| task.spec_version == service.spec_version)
        .cloned()
}

pub(super) fn stop_all(
    tx: &mut Tx<'_>,
    service: &Service,
    canaries: &mut Slots,
    desired: DesiredState,
) {
    for (id, extra) in &mut canaries.0 {
        let request = Request::new(Reason::Canary, None).stopping(extra.wanted(), desired);
        replace::carry_out(tx, service, id, extra, request);
    }
}

/// Why the canary has failed. Unlike other new tasks, it is monitored for as long as it runs.
fn failure(tx: &Tx<'_>, service: &Service, canary: &Task, alarm: &mut Alarm) -> Option<String> {
    let id = &canary.id;
    let is_unhealthy = canary.is_unhealthy() || canary.check() == Some(Check::Unhealthy);
    if canary.has_failed() || is_unhealthy || canary.status.state == TaskState::Complete {
        return Some(format!(
            "due to failure or early termination of canary task {id}"
        ));
    }
    if let Some(cause) = verdict::missed_deadline(tx, service, canary, alarm) {
        return Some(cause);
    }
    let deadline = service.spec.options().progress_deadline?;
    let is_late = service.update_status.as_ref()?.is_in_progress()
        && canary.running_since.is_none()
        && alarm.has_elapsed(canary.meta.created_at, deadline, tx.now());
    is_late.then(|| format!("because canary task {id} did not start within {deadline:?}"))
}

/// Returns to the stable spec, whatever the update's failure action is: a pause would restart lost
/// tasks with the spec that has just failed.
fn roll_back(tx: &mut Tx<'_>, mut service: Service, slots: &Slots, cause: &str) -> Arc<Service> {
    if let Some(stable) = service.previous_spec.take() {
        // Its networks and files are still in use, but a port may have moved to another address.
        match allocate::check_ports(tx, Some(&service.id), &stable) {
            Ok(()) => service.spec = *stable,
            Err(_) => service.spec.task = stable.task,
        }
    }
    service.spec_version += 1;
    service.trial = None;
    let mut status = UpdateStatus::rolling_back(tx.now(), cause);
    // Completing it here keeps the cause in the message.
    let mut tasks = slots.0.values().flat_map(Slot::wanted);
    if tasks.all(|task| is_up_to_date(&service, task)) {
        (status.state, status.completed_at) = (UpdateState::RollbackCompleted, Some(tx.now()));
    }
    service.update_status = Some(status);
    update::put(tx, service)
}

/// Starts the canary, replaces one that has lost its node or slot, and pauses the update after the
/// monitor period. Runs after the decisions for the slots.
pub(super) fn keep_running(
    tx: &mut Tx<'_>,
    id: &ServiceId,
    canaries: &mut Slots,
    slots: &mut Slots,
    (clockwork, alarm): (Clockwork, &mut Alarm),
) {
    let Some(service) = tx.service(id).filter(|of| of.canary().is_some()).cloned() else {
        return;
    };
    let mut canary =
        current(&service, canaries).filter(|task| may_stay(tx, &service, task, slots, alarm));
    if canary.is_none() {
        stop_all(tx, &service, canaries, DesiredState::Remove);
        failover::give_up(tx, &service, canaries, alarm);
    }
    if canary.is_none()
        && let Some(id) = choose_slot(tx, &service, slots)
    {
        let slot = slots.0.entry(id.clone()).or_default();
        let wish = Request::new(Reason::Canary, slot.wanted().next()).with(Some(Successor::Canary));
        let mut pass = Pass {
            service: &stable(&service),
            clockwork,
            alarm,
        };
        canary = replace::decide(tx, &mut pass, &id, slot, wish.into());
        if canary.is_none() {
            // The slot has a more urgent wish, which causes another pass.
            return;
        }
    }
    let (is_paused, message) = progress(tx, &service, canary.as_deref(), alarm);
    let update_status = service.update_status.clone().map(|status| UpdateStatus {
        state: if is_paused {
            UpdateState::Paused
        } else {
            status.state
        },
        message,
        ..status
    });
    if update_status != service.update_status {
        tx.put(Service {
            update_status,
            ..Arc::unwrap_or_clone(service)
        });
    }
}

fn may_stay(
    tx: &Tx<'_>,
    service: &Service,
    canary: &Task,
    slots: &Slots,
    alarm: &mut Alarm,
) -> bool {
    let node = node_of(tx, canary);
    let has_slot = match canary.slot() {
        Some(slot @ SlotId::Number(_)) => slots.is_live(slot),
        Some(SlotId::Node(_)) | None => node.is_some_and(|node| {
            node.is_open() || (canary.is_serving() && node.status.state != NodeState::Down)
        }),
    };
    has_slot
        && node.is_some() == canary.node.is_some()
        && !canary.status.state.is_terminal()
        && !is_drained(tx, canary)
        && !restart::is_misplaced(tx, canary)
        && !failover::is_displaced(tx, service, canary, alarm)
}

fn choose_slot(state: &State, service: &Service, slots: &Slots) -> Option<SlotId> {
    if service.spec.replicas().is_some() {
        return slots.live().next().map(|(id, _)| id.clone());
    }
    let placement = &service.spec.task.placement;
    let node = state
        .nodes()
        .find(|node| node.is_open() && schedule::may_run_on(placement, node))?;
    Some(SlotId::Node(node.id.clone()))
}

/// Whether the update now waits for the user, and its status message.
fn progress(
    tx: &Tx<'_>,
    service: &Service,
    canary: Option<&Task>,
    alarm: &mut Alarm,
) -> (bool, String) {
    let name = &service.spec.name;
    let Some(canary) = canary else {
        let message = "update held: the service has no replica or node for a canary";
        return (true, message.to_owned());
    };
    let Some(start) = canary.running_since else {
        return (false, "starting the canary".to_owned());
    };
    let percent = service.spec.options().canary_percent.unwrap_or_default();
    let share = match service.spec.endpoint.mode {
        EndpointMode::Vip => format!("the canary gets {percent}% of new connections"),
        EndpointMode::DnsRoundRobin => format!(
            "the canary gets {percent}% of new connections at published ports, and DNS lists it \
             like any other task"
        ),
    };
    if let Some(end) = start.awaited(monitor(&config(service)), tx.now()) {
        alarm.set(end);
        return (false, share);
    }
    let message = format!(
        "update held: {share}; run \"orchctl service promote {name}\" or \
         \"orchctl service rollback {name}\""
    );
    (true, message)
}
