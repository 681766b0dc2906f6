//! Checks of a cluster that has come to rest after all faults.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use orch_core::base::ids::TaskId;
use orch_core::cluster::level::Level;
use orch_core::control;
use orch_core::monitoring::health::is_on_lost_node;
use orch_core::networking::network::Family;
use orch_core::objects::Operation;
use orch_core::objects::node::{NodeState, Role};
use orch_core::objects::operation::Phase;
use orch_core::objects::service::{ServiceMode, UpdateState};
use orch_core::objects::task::RestartCondition;
use orch_core::objects::{Network, Node, Service, SlotId, Task};
use orch_core::store::State;
use orch_core::tasks::orchestrate::is_up_to_date;
use orch_core::tasks::task_state::{DesiredState, TaskState};

use super::drains::slot_of;
use super::host::Host;
use super::ledger::Ledger;
use super::manager::Manager;
use super::{Check, Excuse, Violation, data, ensure, floating, placement, user};

/// A service's tasks by slot, without those that are to be removed.
type Slots<'a> = BTreeMap<SlotId, Vec<&'a Task>>;

/// Checks that every service has the tasks it asks for, that the engine of every reachable host
/// runs these tasks and no others, and that nothing is in progress. A host must count as ready
/// exactly if it is not cut off. Tasks that have to stop on a host that is cut off may wait for its
/// return.
pub(super) fn all_runs_as_asked(state: &State, hosts: &[Host]) -> Result<(), Violation> {
    for host in hosts.iter().filter(|h| !h.gone) {
        let node = state.node(&host.id).map(|n| n.status.state);
        let is_unfit = state.node(&host.id).is_some_and(|n| n.unfit.is_some());
        ensure!(
            Check::NodeStatus,
            !(host.linked && is_unfit),
            "{} stays unfit",
            host.id
        );
        let ready = node == Some(NodeState::Ready);
        ensure!(
            Check::NodeStatus,
            ready == host.linked,
            "{} is {node:?}, linked: {}",
            host.id,
            host.linked
        );
    }
    for task in state
        .tasks()
        .filter(|t| t.desired > DesiredState::Running && !is_on_lost_node(state, t))
    {
        ensure!(
            Check::TasksStop,
            task.status.state.is_terminal(),
            "a task does not stop: {task:#?}"
        );
        ensure!(
            Check::TasksStop,
            task.desired != DesiredState::Remove,
            "a task does not vanish: {task:#?}"
        );
    }
    for service in state.services() {
        // `shop::sleep` checks the others.
        if !state.sleep_phase(service).is_stopped() {
            service_is_at_rest(state, service)?;
        }
        let balance = service.balance.as_ref();
        ensure!(
            Check::RebalancingEnds.given(balance.is_some()),
            balance.is_none_or(|balance| !balance.is_asked && balance.moving.is_none()),
            "a rebalancing does not end: {service:#?}"
        );
    }
    for operation in state.operations() {
        ensure!(
            Check::OperationsEnd,
            Excuse::WaitsForJob.given(waits_for_job(state, operation)),
            "an operation does not end: {operation:#?}"
        );
    }
    floating::each_has_one_holder(state, hosts)?;
    engines_run_what_the_store_says(state, hosts)
}

/// Checks that the managers are those that the cluster's state asks for, that exactly one of them
/// leads, and that all of them have applied the whole log.
pub(super) fn managers_agree(
    ledger: &Ledger,
    managers: &[Manager],
    hosts: &[Host],
) -> Result<(), Violation> {
    let state = &ledger.state;
    let wanted = control::wanted_members(state);
    // Leaves out nodes that are cut off, because these may not know of their promotion yet.
    let linked = |node: &Node| hosts.iter().any(|h| h.id == node.id && h.linked);
    let homeless =
        |n: &&Arc<Node>| n.spec.role == Role::Manager && n.manager.is_none() && linked(n);
    if let Some(node) = state.nodes().find(homeless) {
        let host = hosts.iter().find(|host| host.id == node.id);
        return Err(Violation::new(
            Check::ManagersAgree,
            format!("{node:#?}\nhas no place in the group yet: {host:#?}"),
        ));
    }
    let mut running = BTreeSet::new();
    let mut leaders = 0;
    for manager in managers.iter().filter(|m| !m.gone) {
        let host = &hosts[manager.host].id;
        let Some(process) = &manager.process else {
            return Err(Violation::new(
                Check::ManagersAgree,
                format!("the manager on {host} does not run"),
            ));
        };
        running.insert(manager.id);
        leaders += usize::from(process.leads());
        ensure!(
            Check::ManagersAgree,
            process.state == *state && process.applied == ledger.last,
            "the manager on {host} is at entry {} of {}",
            process.applied,
            ledger.last
        );
        let group = process.group();
        ensure!(
            Check::ManagersAgree,
            group.voters == wanted && group.learners.is_empty(),
            "the manager on {host} knows the group {group:?}, not {wanted:?}"
        );
    }
    ensure!(
        Check::ManagersAgree,
        running == wanted,
        "managers {running:?} run, not {wanted:?}"
    );
    ensure!(
        Check::ManagersAgree,
        leaders == 1,
        "{leaders} managers lead"
    );
    Ok(())
}

fn service_is_at_rest(state: &State, service: &Service) -> Result<(), Violation> {
    let mut slots = Slots::new();
    let kept = |t: &Task| t.desired != DesiredState::Remove;
    for task in state
        .tasks()
        .filter(|t| t.service() == Some(&service.id) && kept(t))
    {
        if let Some(id) = task.slot() {
            slots.entry(id.clone()).or_default().push(task);
        }
    }
    let wanted: Vec<&Task> = slots
        .values()
        .flatten()
        .copied()
        .filter(|t| t.is_wanted() && !t.is_done())
        .collect();
    // A canary neither fills a slot nor belongs to its history.
    slots
        .values_mut()
        .for_each(|tasks| tasks.retain(|task| !task.is_canary));
    let is_any_blocked = wanted.iter().any(|task| is_blocked(state, task));
    let prepared = wanted
        .iter()
        .filter(|task| is_prepared_behind_job(state, task));
    let moving = BTreeSet::from_iter(prepared.map(|task| task.slot()));
    wanted.iter().try_for_each(|task| task_runs(state, task))?;
    let updating = service.update_status.as_ref().is_some_and(|s| {
        matches!(
            s.state,
            UpdateState::Updating | UpdateState::RollbackStarted
        )
    });
    let waits_for_lost_data = |task: &&Task| task.is_given_up && data::is_tracked(task);
    ensure!(
        Check::UpdateEnds.given(service.update_status.is_some()),
        !updating
            || Excuse::UpdateWaits.given(
                is_any_blocked || !moving.is_empty() || wanted.iter().any(waits_for_lost_data)
            ),
        "an update does not end: {service:#?} {slots:#?}"
    );
    let is_between_runs = service.runs.as_ref().is_some_and(|r| r.current.is_none());
    if !updating && !is_between_runs {
        as_many_as_asked(state, service, &slots)?;
    }
    let paused = service
        .update_status
        .as_ref()
        .is_some_and(|s| matches!(s.state, UpdateState::Paused | UpdateState::RollbackPaused));
    // Old tasks may remain while an update is paused or in progress, or while a new task lacks
    // addresses or resources: a start-first update keeps an old task until its replacement runs.
    let mut here = wanted;
    here.retain(|task| {
        !is_bound_to_unavailable_node(state, task) && !moving.contains(&task.slot())
    });
    if let Err(violation) = all_is_handed_over(service, &here)
        && !Excuse::UnfinishedUpdate.given(paused || updating || is_any_blocked)
    {
        return Err(violation);
    }
    if updating {
        Ok(())
    } else {
        history_is_limited(state, &slots)
    }
}

fn task_runs(state: &State, task: &Task) -> Result<(), Violation> {
    let runs =
        task.is_serving() && task.desired == DesiredState::Running && !is_on_lost_node(state, task);
    ensure!(
        Check::TasksRun,
        runs || Excuse::Blocked.given(is_blocked(state, task))
            || Excuse::UnavailableNode.given(is_bound_to_unavailable_node(state, task))
            || Excuse::WaitsForJob.given(is_prepared_behind_job(state, task)),
        "a task does not run: {task:#?}"
    );
    Ok(())
}

/// Checks that every slot that the service asks for has a wanted task. Slots that may have used up
/// their restarts need none. In a job, completed slots need none either, and other slots may wait
/// while the largest allowed number of tasks is at work.
fn as_many_as_asked(state: &State, service: &Service, slots: &Slots) -> Result<(), Violation> {
    let is_held = |id: &SlotId| {
        let tasks = slots.get(id).map_or(&[][..], Vec::as_slice);
        let given_up = !tasks.is_empty() && !tasks.iter().all(|t| restarts_always(t));
        given_up || tasks.iter().any(|t| t.is_wanted())
    };
    let is_done = |id: &SlotId| service.job.as_ref().is_some_and(|job| job.is_done(id));
    let open = state.nodes().filter(|node| placement::is_open(node));
    let nodes = || open.map(|node| SlotId::Node(node.id.clone())).collect();
    let (asked, most): (Vec<SlotId>, u64) = match service.spec.mode {
        ServiceMode::Replicated { replicas } => {
            let replicas = usize::try_from(replicas).unwrap_or(usize::MAX);
            let live = slots.keys().filter(|id| is_held(id)).count();
            ensure!(
                Check::TaskCount,
                live == replicas,
                "{live} of {replicas} tasks: {service:#?} {slots:#?}"
            );
            return Ok(());
        }
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => (
            (0..total_completions).map(SlotId::Number).collect(),
            max_concurrent,
        ),
        ServiceMode::Global | ServiceMode::GlobalJob => (nodes(), u64::MAX),
    };
    let missing = asked.iter().filter(|id| !is_held(id) && !is_done(id));
    let busy = |tasks: &&Vec<&Task>| tasks.iter().any(|t| t.is_wanted() && !t.is_done());
    let at_work = slots.values().filter(busy).count() as u64;
    ensure!(
        Check::TaskCount,
        missing.count() == 0 || at_work == most,
        "{at_work} tasks at work: {service:#?} {slots:#?}"
    );
    Ok(())
}

/// Checks that, after an update or a drain, every wanted task has the newest spec and is the only
/// wanted task in its slot. A scheduled run may end with the spec that it began with.
fn all_is_handed_over(service: &Service, wanted: &[&Task]) -> Result<(), Violation> {
    let mut slots = BTreeSet::new();
    for task in wanted {
        let is_of_run = service
            .runs
            .as_ref()
            .is_some_and(|runs| match runs.current {
                Some(version) => task.spec_version >= version,
                // A global run does not wait for a node that is down, whose task may outlast it.
                None => matches!(task.slot(), Some(SlotId::Node(_))),
            });
        ensure!(
            Check::OldTasksAreReplaced,
            (is_of_run || is_up_to_date(service, task)) && slots.insert(task.slot()),
            "an old task still runs: {task:#?}"
        );
    }
    Ok(())
}

fn history_is_limited(state: &State, slots: &Slots) -> Result<(), Violation> {
    let limit = state.cluster().map_or(0, |c| c.spec.task_history_limit);
    for tasks in slots.values() {
        let kept = i64::try_from(tasks.len()).unwrap_or(i64::MAX);
        ensure!(
            Check::HistoryIsLimited,
            kept <= limit,
            "{kept} tasks are kept in one slot: {tasks:#?}"
        );
    }
    Ok(())
}

fn restarts_always(task: &Task) -> bool {
    let again = |condition| match condition {
        RestartCondition::Any => true,
        RestartCondition::OnFailure => task.runs_once,
        RestartCondition::None => false,
    };
    let policy = task.spec.restart.as_ref();
    policy.is_none_or(|r| again(r.condition) && r.max_attempts == 0)
}

/// Whether a task belongs to a certain node and can run on no other, but this node takes no new
/// tasks now. Or whether it continues on a lost node, because it cannot be replaced.
fn is_bound_to_unavailable_node(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let is_irreplaceable = || {
        data::is_tracked(task)
            || !restarts_always(task)
            || slot_of(state, task).any(|new| is_blocked(state, new))
    };
    (matches!(task.slot(), Some(SlotId::Node(_))) && !node.is_some_and(|n| placement::is_open(n)))
        || (task.is_given_up && is_irreplaceable())
}

/// Whether a task waits for addresses or resources, and the cluster really has none left for it.
fn is_blocked(state: &State, task: &Task) -> bool {
    let error = &task.status.error;
    let out_of_addresses = state.networks().any(|network| {
        error.contains(&format!("network {}:", network.spec.name))
            && error.contains("exhausted")
            && (network.families().into_iter())
                .any(|family| free_addresses(state, network, family) == 0)
    });
    (task.status.state == TaskState::New && out_of_addresses)
        || (task.status.state == TaskState::Pending && !placement::fits_somewhere(state, task))
        || (task.status.state == TaskState::Pending && waits_for_volume(state, task))
        || is_queued_behind_job(state, task)
}

/// Whether a job's task waits for an operation that waits for a running job. Otherwise, jobs that
/// overlap would delay the operation forever.
fn is_queued_behind_job(state: &State, task: &Task) -> bool {
    let volumes = user::volumes::of(task);
    let is_awaited = |operation: &Arc<Operation>| {
        waits_for_job(state, operation)
            && volumes.iter().any(|name| operation.volumes.contains(name))
    };
    task.runs_once && !task.has_started() && state.operations().any(is_awaited)
}

/// Whether a task is prepared on the target of a move that waits for a job, beside a task that
/// serves meanwhile.
fn is_prepared_behind_job(state: &State, task: &Task) -> bool {
    let mut waiting = state
        .operations()
        .filter(|operation| waits_for_job(state, operation));
    task.desired == DesiredState::Ready
        && waiting.any(|operation| task.node.as_ref() == Some(&operation.worker))
        && slot_of(state, task).any(|old| old.is_serving())
}

/// An operation interrupts no job, and some simulated jobs never end.
fn waits_for_job(state: &State, operation: &Operation) -> bool {
    let mut jobs = state
        .tasks()
        .filter(|task| task.runs_once && task.occupies_node());
    operation.phase == Phase::Prepared
        && jobs.any(|job| {
            user::volumes::of(job)
                .iter()
                .any(|of| operation.volumes.contains(of))
        })
}

/// Whether the node with a task's tracked volume is gone, has lost it, or has no room.
fn waits_for_volume(state: &State, task: &Task) -> bool {
    let names = user::volumes::of(task).into_iter();
    let mut copies = names.filter_map(|name| state.volume(&name)?.current.as_ref());
    copies.any(|copy| {
        let node = state
            .node(&copy.place.node)
            .filter(|_| copy.fault.is_none());
        !node.is_some_and(|node| node.may_serve() && placement::has_room(state, node, task))
    })
}

/// The number of free addresses in a network, either of IPv4 or of IPv6 (`family`).
fn free_addresses(state: &State, network: &Network, family: Family) -> u128 {
    let mut taken: BTreeSet<IpAddr> = reserved(network).collect();
    let vips = state.services().flat_map(|s| &s.endpoint.vips);
    taken.extend(
        vips.filter(|v| v.network == network.id)
            .map(|v| v.address.addr()),
    );
    for task in state.tasks().filter(|t| t.holds_addresses()) {
        taken.extend(task.addresses_in(&network.id));
    }
    let taken = taken.iter().filter(|ip| Family::of(**ip) == family).count() as u128;
    size(network, family).saturating_sub(taken)
}

/// The number of addresses in a network's ranges, either of IPv4 or of IPv6 (`family`).
fn size(network: &Network, family: Family) -> u128 {
    let ranges = network.subnets.iter().map(|subnet| subnet.range);
    ranges
        .filter(|range| Family::of(range.addr()) == family)
        .map(|range| 1 << (range.max_prefix_len() - range.prefix_len()))
        .sum()
}

/// The addresses that a network never assigns: each subnet's first address, its gateway and, in
/// IPv4, its broadcast address.
fn reserved(network: &Network) -> impl Iterator<Item = IpAddr> {
    network.subnets.iter().flat_map(|subnet| {
        let broadcast = subnet
            .range
            .addr()
            .is_ipv4()
            .then(|| subnet.range.broadcast());
        [subnet.range.network(), subnet.gateway]
            .into_iter()
            .chain(broadcast)
    })
}

fn engines_run_what_the_store_says(state: &State, hosts: &[Host]) -> Result<(), Violation> {
    for host in hosts.iter().filter(|h| h.reachable()) {
        let running: BTreeSet<&TaskId> = host.running().collect();
        let expected: BTreeSet<&TaskId> = state
            .tasks()
            .filter(|t| t.node.as_ref() == Some(&host.id) && t.service().is_some())
            .filter(|t| t.status.state == TaskState::Running)
            .map(|t| &t.id)
            .collect();
        ensure!(
            Check::EnginesMatchStore,
            running == expected,
            "{} runs {running:?}, not {expected:?}",
            host.id
        );
    }
    Ok(())
}

/// Checks that, after the removal of all services, no task or container is left and all addresses
/// are free again. Also checks that the cluster has the newest level, because every host has been
/// upgraded.
pub(super) fn nothing_is_left(state: &State, hosts: &[Host]) -> Result<(), Violation> {
    ensure!(
        Check::LevelRises,
        state.level() == Level::CURRENT,
        "every orchd is upgraded, but the level is {}",
        state.level()
    );
    if let Some(task) = state.tasks().next() {
        return Err(Violation::new(
            Check::NothingIsLeft,
            format!("a task is left: {task:#?}"),
        ));
    }
    for host in hosts.iter().filter(|h| !h.gone) {
        ensure!(
            Check::NothingIsLeft,
            host.containers.is_empty(),
            "{} is left with {:#?}",
            host.id,
            host.containers
        );
    }
    for network in state.networks() {
        for family in network.families() {
            let reserved = reserved(network).filter(|ip| Family::of(*ip) == family);
            let given = size(network, family) - reserved.count() as u128;
            ensure!(
                Check::NothingIsLeft,
                free_addresses(state, network, family) == given,
                "addresses are lost"
            );
        }
    }
    Ok(())
}
