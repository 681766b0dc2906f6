//! Rebalancing: moves running tasks to the hosts that the scheduler would choose today.
//!
//! The whole cluster has one move at a time, so each is decided on settled numbers. A move starts
//! the new task first. Every move makes the spread strictly better ([`schedule::better_place`]), so
//! rebalancing ends, and nothing moves back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::predicates::{has_failed_node, is_drained, is_settled, is_up_to_date, node_of};
use super::replace::{self, Pass};
use super::slots::{Slot, Slots};
use super::wish::{Request, Successor};
use crate::base::alarm::{Alarm, Clockwork};
use crate::base::ids::{NodeId, ServiceId};
use crate::base::planted::{self, Fault};
use crate::base::scope::{Scope, Unit};
use crate::networking::allocate;
use crate::objects::mount::MountSource;
use crate::objects::schedule::asks_for_runs;
use crate::objects::service::PublishMode;
use crate::objects::task::RestartCondition;
use crate::objects::{Balance, Move, Reason, Service, ServiceSpec, Task};
use crate::store::{Object, State, Tx};
use crate::tasks::schedule::{self, Gain};
use crate::tasks::task_state::DesiredState;

/// Time for which the hosts must have stayed the same before tasks are moved by themselves.
pub const CALM: Duration = Duration::from_secs(600);

/// Why the tasks of a service are never moved.
pub fn why_fixed(spec: &ServiceSpec) -> Option<&'static str> {
    let mut mounts = spec.task.container.mounts.iter();
    let has_data = mounts.any(|mount| match mount.source {
        MountSource::Volume { .. } => true,
        MountSource::Bind { .. } => !mount.read_only,
        MountSource::Tmpfs { .. } => false,
    });
    let restart = spec.task.restart.as_ref().map(|policy| policy.condition);
    let mut ports = spec.endpoint.ports.iter();
    Some(if spec.mode.is_job() || asks_for_runs(spec) {
        "it is a job"
    } else if spec.replicas().is_none() {
        "it runs on every node"
    } else if has_data {
        "its tasks have volumes, which stay on their nodes"
    } else if spec.options().endpoint.primary.is_some() {
        "moving its primary would cause a failover"
    } else if spec.task.has_fixed_address() {
        "it has a fixed address, so its task would have to stop first"
    } else if restart == Some(RestartCondition::None) {
        "its restart condition is \"none\""
    } else if spec.is_on_host() || ports.any(|port| port.mode == PublishMode::Host) {
        "its clients connect directly to the nodes that run its tasks"
    } else {
        return None;
    })
}

/// Ends the move of a service, if it is over or has failed.
pub(super) fn follow(tx: &mut Tx<'_>, service: Arc<Service>, alarm: &mut Alarm) -> Arc<Service> {
    let balance = service.balance.as_ref();
    let Some(moving) = balance.and_then(|balance| balance.moving.as_ref()) else {
        return service;
    };
    match progress(tx, moving, alarm) {
        Ok(false) => service,
        Ok(true) => change(tx, service, |balance| balance.moving = None),
        Err(why) => change(tx, service, |balance| end(balance, Some(why))),
    }
}

/// Stores another progress of a service.
fn change(
    tx: &mut Tx<'_>,
    mut service: Arc<Service>,
    change: impl FnOnce(&mut Balance),
) -> Arc<Service> {
    let known = service.balance.as_deref().cloned().unwrap_or_default();
    let mut balance = known.clone();
    change(&mut balance);
    if balance != known {
        Arc::make_mut(&mut service).balance = Some(Box::new(balance));
        tx.put(Object::Service(Arc::clone(&service)));
    }
    service
}

fn end(balance: &mut Balance, failure: Option<String>) {
    (balance.is_asked, balance.moving, balance.failure) = (false, None, failure);
    balance.is_by_label = false;
}

/// Whether the move is over, which includes the old task's last connections, or why it has failed.
fn progress(tx: &Tx<'_>, moving: &Move, alarm: &mut Alarm) -> Result<bool, String> {
    let is_late = moving.is_late(tx.now());
    let old = tx.task(&moving.old);
    let Some(old) = old.filter(|old| !old.status.state.is_terminal()) else {
        return Ok(true);
    };
    // From here on it is a failover, in which the task that serves takes over.
    if has_failed_node(tx, old) {
        return Ok(true);
    }
    if old.is_wanted() {
        // Its slot was scaled away if it has no record.
        let Some(new) = tx.task(&moving.new) else {
            return Ok(true);
        };
        if is_late || !new.is_wanted() || is_drained(tx, new) || has_failed_node(tx, new) {
            return Err(failure(tx, new));
        }
    }
    let is_leaving = !old.is_wanted() || is_drained(tx, old);
    // A host that does not answer would not report the end of the old task.
    let is_silent = !node_of(tx, old).is_some_and(|node| node.may_serve());
    let is_over = is_late || (is_leaving && is_silent);
    if !is_over {
        alarm.set(moving.until);
    }
    Ok(is_over)
}

fn failure(state: &State, new: &Task) -> String {
    let host = node_of(state, new).map_or("another host", |node| node.name());
    match new.status.error.as_str() {
        "" => format!("the new task on {host} did not come up"),
        error => format!("the new task on {host} did not come up: {error}"),
    }
}

/// Asks for a rebalancing when the hosts that take tasks have changed and then stayed the same.
pub(super) fn watch_hosts(
    tx: &mut Tx<'_>,
    id: &ServiceId,
    (clockwork, alarm): (Clockwork, &mut Alarm),
) {
    let Some(service) = tx.service(id).cloned() else {
        return;
    };
    if !service.spec.options().rebalances {
        change(tx, service, |of| (of.hosts, of.due) = (0, None));
    } else if clockwork == Clockwork::Runs {
        let (hosts, now, is_updating) = (open_hosts(tx), tx.now(), service.is_updating());
        change(tx, service, |balance| {
            // A time beyond that is from a clock that was wrong.
            if hosts != balance.hosts || balance.due.is_some_and(|due| due.since(now) > CALM) {
                (balance.hosts, balance.due) = (hosts, Some(now + CALM));
            }
            match balance.due {
                Some(due) if due > now => alarm.set(due),
                Some(_) if !is_updating => {
                    balance.is_by_label |= !balance.is_asked;
                    (balance.is_asked, balance.failure, balance.due) = (true, None, None);
                }
                Some(_) | None => {}
            }
        });
    }
}

/// A number that stands for the hosts that take tasks. FNV-1a, because the number is stored: the
/// standard hasher may change with the compiler.
fn open_hosts(state: &State) -> u64 {
    let open = state.nodes().filter(|node| node.is_open());
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    open.flat_map(|node| node.id.as_str().bytes())
        .fold(0xcbf2_9ce4_8422_2325, mix)
}

/// A move that would make the spread better, or relieve a node.
struct Candidate {
    gain: Gain,
    service: Arc<Service>,
    old: Task,
    to: NodeId,
}

/// Begins the next move, unless one is under way. If no service has a move, all are done: until
/// then, a move of one service may give another one a better place.
pub(super) fn take_turns(tx: &mut Tx<'_>) {
    let is_idle = |service: &Arc<Service>| service.balance.iter().all(|of| of.moving.is_none());
    while tx.rebalancing().take(1).any(is_idle) {
        let Some(next) = next_move(tx) else {
            for service in tx.rebalancing().cloned().collect::<Vec<_>>() {
                change(tx, service, |balance| end(balance, None));
            }
            return;
        };
        take_turn(tx, next);
    }
}

/// Moves the largest task with `orch.rebalance` that has room elsewhere off a node under memory
/// pressure, unless a move is under way. Returns whether it tried to.
pub(crate) fn relieve(tx: &mut Tx<'_>, node: &NodeId) -> bool {
    if tx.rebalancing().next().is_some() {
        return false;
    }
    let usage = tx.usage();
    let services = tx.tasks_on(node).filter_map(|task| task.service());
    let services = BTreeSet::from_iter(services).into_iter();
    let next = services
        .filter_map(|id| tx.service(id))
        .filter(|service| {
            service.spec.options().rebalances || planted::is(Fault::RelieveWithoutLabel)
        })
        .filter_map(|service| candidate(tx, service, Some(node)))
        .filter(|found| found.gain == Gain::Relief)
        .max_by_key(|found| usage.demand(&found.old).used);
    next.map(|next| take_turn(tx, next)).is_some()
}

fn take_turn(tx: &mut Tx<'_>, next: Candidate) {
    let id = next.service.id.clone();
    let is_for_memory = matches!(next.gain, Gain::Relief | Gain::Memory);
    let slot = next.old.slot().filter(|_| is_for_memory).cloned();
    let begun = begin_move(tx, next);
    let Some(service) = tx.service(&id).cloned() else {
        return;
    };
    change(tx, service, |balance| {
        balance.moved.extend(slot);
        match begun {
            Ok(moving) => (balance.moving, balance.failure) = (Some(moving), None),
            Err(why) => end(balance, Some(why)),
        }
    });
}

/// All services are spread before the hosts are evened out. In the other order, tasks would fill an
/// empty host, and have to leave it again when other services take their share of it.
fn next_move(tx: &Tx<'_>) -> Option<Candidate> {
    let mut best: Option<Candidate> = None;
    for found in tx.rebalancing().filter_map(|of| candidate(tx, of, None)) {
        if found.gain <= Gain::Service {
            return Some(found);
        }
        best = best.filter(|best| best.gain <= found.gain).or(Some(found));
    }
    best
}

/// The best move of a service's task, on any node or `only` on one.
fn candidate(tx: &Tx<'_>, service: &Arc<Service>, only: Option<&NodeId>) -> Option<Candidate> {
    // The hosts have changed again, so the label waits for calm once more.
    let awaits_calm = (service.balance.iter()).any(|of| of.is_by_label && of.due.is_some());
    if awaits_calm || service.is_updating() || why_fixed(&service.spec).is_some() {
        return None;
    }
    let slots = Slots::by_service(tx.tasks_of(Some(&service.id))).remove(&service.id)?;
    let movable = slots.0.values().filter_map(|slot| {
        let mut wanted = slot.wanted();
        let only = wanted.next().filter(|_| wanted.next().is_none());
        only.filter(|task| is_settled(tx, task) && is_up_to_date(service, task))
    });
    let movable = movable.filter(|task| only.is_none() || task.node.as_ref() == only);
    let (gain, old, to) = schedule::better_place(tx, service, movable.map(AsRef::as_ref))?;
    Some(Candidate {
        gain,
        service: Arc::clone(service),
        old: old.clone(),
        to,
    })
}

/// Makes the new task, and gives it its addresses and its node at once. It must not wait for them:
/// it would hold up all other moves, and could run on no other node if the old task ended.
fn begin_move(tx: &mut Tx<'_>, next: Candidate) -> Result<Move, String> {
    let (id, service) = (
        next.old.slot().ok_or("its task has no slot")?,
        &next.service,
    );
    let slots = Slots::by_service(tx.tasks_of(Some(&service.id))).remove(&service.id);
    let mut slot = slots
        .and_then(|mut slots| slots.0.remove(id))
        .unwrap_or_default();
    let wish = Request::new(Reason::Rebalance, slot.wanted().next())
        .with(Some(Successor::On(next.to)))
        .into();
    // The service's own pass sets the alarms of its slots.
    let mut pass = Pass {
        service,
        clockwork: Clockwork::Runs,
        alarm: &mut Alarm::default(),
    };
    let new = replace::decide(tx, &mut pass, id, &mut slot, wish);
    let new = new.ok_or("its task is being replaced for another reason")?;
    let scope = Scope::Only(BTreeSet::from([Unit::Service(next.service.id.clone())]));
    allocate::run(tx, &scope);
    schedule::run(tx, &scope);
    if let Some(waiting) = tx.task(&new.id).filter(|new| !new.occupies_node()).cloned() {
        let cancel =
            Request::new(Reason::Rebalance, None).stopping([&waiting], DesiredState::Remove);
        replace::carry_out(
            tx,
            service,
            id,
            &mut Slot(vec![Arc::clone(&waiting)]),
            cancel,
        );
        return Err(failure(tx, &waiting));
    }
    Ok(Move {
        old: next.old.id.clone(),
        new: new.id.clone(),
        until: tx.now() + Move::TIMEOUT,
    })
}
