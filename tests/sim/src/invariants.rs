//! Invariants of the cluster's state, which the simulation checks after every entry of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use orch_core::base::ids::{NetworkId, ServiceId};
use orch_core::networking::network::{self, Backend, DesiredNetwork, Family, Frontend};
use orch_core::networking::primary;
use orch_core::objects::service::{EndpointMode, PublishMode, UpdateOrder};
use orch_core::objects::task::TaskOwner;
use orch_core::objects::{Node, Reason, Service, SlotId, Task};
use orch_core::store::{Change, Object, ObjectKey, State};
use orch_core::tasks::task_state::{Actor, DesiredState, TaskState, may_move};

use super::{Check, Excuse, Violation, drains, ensure, user};

const ACTORS: [Actor; 4] = [
    Actor::Allocator,
    Actor::Scheduler,
    Actor::Agent,
    Actor::Manager,
];

/// Checks all changes of tasks in an entry of the log. Each must be a transition that some part of
/// the cluster may make, and must leave fixed fields as they are.
pub(super) fn anytime_moves_are_legal(
    before: &State,
    after: &State,
    changes: &[Change],
) -> Result<(), Violation> {
    let mut seen = BTreeMap::<ObjectKey, Option<Arc<Task>>>::new();
    for change in changes {
        match change {
            Change::Put(Object::Task(new)) => {
                let key = ObjectKey::Task(new.id.clone());
                let stored = || before.task(&new.id).cloned();
                let old = seen.get(&key).cloned().unwrap_or_else(stored);
                match &old {
                    Some(old) => {
                        move_is_legal(old, new)?;
                        if old.desired == DesiredState::Ready
                            && new.desired == DesiredState::Running
                        {
                            predecessors_have_stopped((before, after), &seen, new)?;
                        }
                    }
                    None => birth_is_legal(new)?,
                }
                seen.insert(key, Some(new.clone()));
            }
            Change::Remove(key @ ObjectKey::Task(_)) => {
                seen.insert(key.clone(), None);
            }
            Change::Put(_) | Change::Remove(_) => {}
        }
    }
    Ok(())
}

/// Checks that no other task in the slot of `task` is still stopping, now that the desired state of
/// `task` goes from ready to running. Tasks that are given up or on unfit nodes do not count.
fn predecessors_have_stopped(
    (before, after): (&State, &State),
    seen: &BTreeMap<ObjectKey, Option<Arc<Task>>>,
    task: &Task,
) -> Result<(), Violation> {
    for stored in before.tasks() {
        let changed = seen.get(&ObjectKey::Task(stored.id.clone()));
        let Some(other) = changed.map_or(Some(stored), Option::as_ref) else {
            continue;
        };
        let same_slot = other.service() == task.service() && other.slot() == task.slot();
        let stopping = !other.is_canary && !other.is_wanted() && !other.status.state.is_terminal();
        let node = other.node.as_ref().and_then(|id| after.node(id));
        let alive = !other.is_given_up && node.is_some_and(|n| n.unfit.is_none());
        // `world::storage` checks that the target of an aborted move never starts its task.
        let is_unused = other.takeover() == Some(Reason::Move)
            && other.desired == DesiredState::Remove
            && other.node != task.node;
        ensure!(
            Check::PredecessorStopped.given(same_slot && other.id != task.id),
            !stopping
                || Excuse::LostPredecessor.given(!alive)
                || Excuse::UnusedMoveTarget.given(is_unused),
            "{task:#?}\nstarts before its predecessor stopped:\n{other:#?}"
        );
    }
    Ok(())
}

fn birth_is_legal(new: &Task) -> Result<(), Violation> {
    let expected = match new.owner {
        TaskOwner::Service { .. } => TaskState::New,
        TaskOwner::Attachment { .. } => TaskState::Running,
    };
    ensure!(
        Check::TaskCreation,
        new.status.state == expected,
        "a task is created as {:?}: {new:#?}",
        new.status.state
    );
    ensure!(
        Check::TaskCreation,
        !new.takes_over
            || matches!(
                new.reason(),
                Some(Reason::Update | Reason::Failover | Reason::Move)
            ),
        "a task takes over for another reason: {new:#?}"
    );
    Ok(())
}

fn move_is_legal(old: &Task, new: &Task) -> Result<(), Violation> {
    let (from, to) = (old.status.state, new.status.state);
    ensure!(
        Check::TaskTransition.given(from != to),
        ACTORS.into_iter().any(|actor| may_move(actor, from, to)),
        "illegal move {from:?} -> {to:?} of {new:#?}"
    );
    ensure!(
        Check::TaskTransition,
        old.desired <= new.desired,
        "desired state lowered: {old:#?} {new:#?}"
    );
    ensure!(
        Check::TaskIdentity,
        old.node.is_none() || old.node == new.node,
        "a task moved: {old:#?} {new:#?}"
    );
    ensure!(
        Check::TaskIdentity,
        old.owner == new.owner && old.spec == new.spec,
        "a task became another: {new:#?}"
    );
    ensure!(
        Check::TaskIdentity,
        old.attachments.is_empty() || old.attachments == new.attachments,
        "a task's addresses changed: {old:#?} {new:#?}"
    );
    Ok(())
}

/// Checks the invariants of a state. The network configuration is checked for one node only. The
/// state's version selects that node, so that all nodes get their turn.
pub(super) fn anytime(state: &State) -> Result<(), Violation> {
    for task in state.tasks() {
        task_is_whole(state, task)?;
    }
    one_wanted_task_per_slot(state)?;
    held_spec_runs_in_one_canary(state)?;
    what_is_done_does_not_run(state)?;
    addresses_are_unique(state)?;
    ports_are_unique(state)?;
    if let Some(node) = state
        .nodes()
        .nth(state.version() as usize % state.nodes().count().max(1))
    {
        network_follows_tasks(state, node)?;
    }
    Ok(())
}

fn task_is_whole(state: &State, task: &Task) -> Result<(), Violation> {
    let removed = task.desired == DesiredState::Remove;
    ensure!(
        Check::TaskIsWhole,
        removed || task.service().is_none_or(|id| state.service(id).is_some()),
        "a task has no service: {task:#?}"
    );
    let placed = (TaskState::Assigned..=TaskState::Running).contains(&task.status.state);
    ensure!(
        Check::TaskIsWhole,
        !placed || task.node.is_some(),
        "a task runs nowhere: {task:#?}"
    );
    ensure!(
        Check::TaskIsWhole,
        !placed || !task.attachments.is_empty(),
        "a placed task has no address: {task:#?}"
    );
    ensure!(
        Check::TaskIsWhole,
        task.meta.version <= state.version(),
        "a version from the future: {task:#?}"
    );
    Ok(())
}

/// Checks that a slot has at most one wanted task. It may have more if its service is updated
/// start-first, or if a node with one of the slot's tasks is drained start-first. It may have two
/// if its service was rebalanced: after a move that was given up, both stay until one serves.
/// A task that takes over is prepared beside its predecessor.
fn one_wanted_task_per_slot(state: &State) -> Result<(), Violation> {
    let mut wanted = BTreeMap::<(&ServiceId, &SlotId), u64>::new();
    for task in state.tasks().filter(|t| t.is_wanted() && !t.is_canary) {
        if let (Some(service), Some(slot)) = (task.service(), task.slot()) {
            *wanted.entry((service, slot)).or_default() += 1;
        }
    }
    for ((id, slot), count) in wanted {
        let overlapping = || {
            state
                .service(id)
                .is_some_and(|s| may_overlap(s) || (count == 2 && s.balance.is_some()))
                || drains::may_overlap(state, id, slot)
                || state
                    .tasks_of(Some(id))
                    .any(|t| t.slot() == Some(slot) && t.is_wanted() && t.takes_over)
        };
        ensure!(
            Check::OneTaskPerSlot,
            count == 1 || Excuse::Handover.given(overlapping()),
            "slot {slot} of service {id} has {count} wanted tasks"
        );
    }
    Ok(())
}

/// Checks that only one canary runs the new spec of an update that is not promoted.
fn held_spec_runs_in_one_canary(state: &State) -> Result<(), Violation> {
    for service in state.services().filter(|of| of.canary().is_some()) {
        let wanted = state.tasks_of(Some(&service.id)).filter(|t| t.is_wanted());
        let new: Vec<_> = wanted
            .filter(|t| t.spec_version == service.spec_version)
            .collect();
        ensure!(
            Check::OneCanary.given(!new.is_empty()),
            new.len() <= 1 && new.iter().all(|task| task.is_canary),
            "a held update has spread: {new:#?}"
        );
    }
    Ok(())
}

/// Checks that a job's slot that has already completed has no wanted task that is still to
/// complete.
fn what_is_done_does_not_run(state: &State) -> Result<(), Violation> {
    for task in state.tasks().filter(|t| t.is_wanted() && !t.is_done()) {
        let service = task.service().and_then(|id| state.service(id));
        let job = service.and_then(|service| service.job.as_ref());
        let done = job
            .zip(task.slot())
            .is_some_and(|(job, slot)| job.is_done(slot));
        ensure!(
            Check::FinishedWorkRests.given(job.is_some()),
            !done,
            "its slot has already completed: {task:#?}"
        );
    }
    Ok(())
}

/// Whether updates of a service may give a slot two wanted tasks. True if simulated users choose
/// the start-first order for the service's name, even if its spec has no update configuration now.
fn may_overlap(service: &Service) -> bool {
    user::order_of(&service.spec.name) == UpdateOrder::StartFirst
}

fn addresses_are_unique(state: &State) -> Result<(), Violation> {
    let mut taken = BTreeSet::<(&NetworkId, IpAddr)>::new();
    for network in state.networks() {
        for subnet in &network.subnets {
            taken.insert((&network.id, subnet.gateway));
        }
    }
    let vips = state.services().flat_map(|s| &s.endpoint.vips);
    let vips = vips.map(|vip| (&vip.network, vip.address.addr()));
    let tasks = state.tasks().filter(|t| !t.status.state.is_terminal());
    // Leaves out the addresses of stopping tasks in removed networks. A network can be removed
    // while an unreachable host still has to stop tasks there.
    let tasks = tasks.flat_map(|t| {
        let there = |network| t.is_wanted() || state.network(network).is_some();
        t.attachments.iter().filter(move |a| there(&a.network))
    });
    let tasks = tasks.flat_map(|a| a.addresses.iter().map(|ip| (&a.network, ip.addr())));
    for (network, address) in vips.chain(tasks) {
        ensure!(
            Check::UniqueAddress,
            taken.insert((network, address)),
            "{address} of network {network} is used twice"
        );
        let inside = state
            .network(network)
            .is_some_and(|n| n.subnets.iter().any(|s| s.range.contains(&address)));
        ensure!(
            Check::UniqueAddress,
            inside,
            "{address} is not in network {network}"
        );
    }
    Ok(())
}

fn ports_are_unique(state: &State) -> Result<(), Violation> {
    let mut taken = BTreeSet::new();
    for service in state.services() {
        for port in service
            .endpoint
            .ports
            .iter()
            .filter(|p| p.mode == PublishMode::Ingress)
        {
            ensure!(
                Check::UniquePort,
                taken.insert((port.protocol, port.published)),
                "port {:?} is published twice",
                port.published
            );
        }
    }
    Ok(())
}

/// Checks the network configuration that a node gets. The backends of a service's virtual address
/// must be exactly the service's tasks that run on live nodes and are not to be stopped. Each
/// backend must be a known endpoint, and the DNS name `tasks.NAME` must resolve to the addresses of
/// these tasks.
fn network_follows_tasks(state: &State, node: &Node) -> Result<(), Violation> {
    let desired = network::desired(state, &node.id);
    for service in state.services() {
        for vip in &service.endpoint.vips {
            let Some(network) = state.network(&vip.network) else {
                return Err(Violation::new(
                    Check::Backends,
                    format!("a virtual address of no network: {vip:?}"),
                ));
            };
            let vni = network.vni;
            let expected: BTreeSet<IpAddr> = state
                .tasks()
                .filter(|t| t.service() == Some(&service.id) && is_serving(state, t))
                .flat_map(|t| &t.attachments)
                .filter(|a| a.network == vip.network)
                .flat_map(|a| a.addresses.iter().map(|ip| ip.addr()))
                .collect();
            let mut of_vip = expected.clone();
            // `shop::primary` checks the choice.
            if service.spec.options().endpoint.primary.is_some() {
                let chosen = primary::of(state, service).into_iter();
                of_vip = chosen
                    .flat_map(|task| task.addresses_in(&vip.network))
                    .collect();
            }
            of_vip.retain(|address| Family::of(*address) == Family::of(vip.address.addr()));
            let frontend = Frontend::Vip {
                vni,
                address: vip.address.addr(),
            };
            let backends: BTreeSet<IpAddr> = desired
                .frontends
                .get(&frontend)
                .ok_or_else(|| Violation::new(Check::Backends, format!("{frontend:?} is missing")))?
                .backends
                .iter()
                .map(|b: &Backend| b.address)
                .collect();
            ensure!(
                Check::Backends,
                backends == of_vip,
                "{frontend:?} has {backends:?}, not {of_vip:?}"
            );
            if service
                .spec
                .networks()
                .iter()
                .any(|n| n.target == vip.network)
            {
                let key = (vni, format!("tasks.{}", service.spec.name));
                let named = desired.names.get(&key).cloned().unwrap_or_default();
                ensure!(
                    Check::TaskNames,
                    named == expected,
                    "{key:?} names {named:?}, not {expected:?}"
                );
            }
        }
    }
    retired_addresses_have_no_live_task(state, &desired)?;
    backends_are_endpoints(&desired)
}

fn backends_are_endpoints(desired: &DesiredNetwork) -> Result<(), Violation> {
    for backend in desired.frontends.values().flat_map(|pool| &pool.backends) {
        let reachable = desired
            .endpoints
            .contains_key(&(backend.vni, backend.address));
        ensure!(Check::Backends, reachable, "{backend:?} is no endpoint");
    }
    Ok(())
}

/// Checks which addresses of tasks redirect clients to other tasks. The address of a wanted task
/// must not, unless its host is lost. With DNS round robin or behind a proxy, the address of a
/// stopping task must, because clients may still have this address in their caches. The same holds
/// for a task on a lost host, except for a global task without a proxy: clients use its address to
/// reach that very host.
fn retired_addresses_have_no_live_task(
    state: &State,
    desired: &DesiredNetwork,
) -> Result<(), Violation> {
    let retired = |vni, address| {
        let pool = desired.frontends.get(&Frontend::Vip { vni, address });
        pool.is_some_and(|pool| pool.retired)
    };
    for task in state.tasks().filter(|t| t.holds_addresses()) {
        let service = task.service().and_then(|id| state.service(id));
        let has_proxy = service.is_some_and(|s| s.spec.labels.contains_key("traefik.enable"));
        let is_cached = has_proxy
            || service.is_some_and(|s| s.endpoint.spec.mode == EndpointMode::DnsRoundRobin);
        let is_replica = task.slot().is_some_and(|slot| slot.number().is_some());
        let is_lost = (has_proxy || (is_cached && is_replica))
            && task.is_serving()
            && !is_serving(state, task)
            || is_cached && task.is_unhealthy();
        for attachment in &task.attachments {
            let Some(network) = state.network(&attachment.network) else {
                continue;
            };
            for address in attachment.addresses.iter().map(|a| a.addr()) {
                let leads = retired(network.vni, address);
                ensure!(
                    Check::LiveAddressStays.given(task.is_wanted() && !is_lost),
                    !leads,
                    "{address} redirects to other tasks, but belongs to {task:#?}"
                );
                ensure!(
                    Check::RetiredAddressRedirects
                        .given(is_lost || (is_cached && task.is_leaving())),
                    leads,
                    "new clients of {address} still reach {task:#?}"
                );
            }
        }
    }
    Ok(())
}

fn is_serving(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    task.status.state == TaskState::Running
        && task.desired <= DesiredState::Running
        && !task.is_unhealthy()
        && node.is_some_and(|n| n.may_serve())
}
