//! The metrics of managers. Only the leader describes services, nodes and networks, so that sums
//! over all hosts count each of them once.

use std::collections::BTreeSet;

use orch_core::cluster::consensus::Group;
use orch_core::control::encryption_faults;
use orch_core::monitoring::health::{Condition, Health};
use orch_core::networking::allocate::AddressBook;
use orch_core::objects::node::{NodeState, Role};
use orch_core::objects::{FileKind, Node, Service};
use orch_core::store::State;
use orch_core::tasks::task_state::TaskState;
use orch_core::volumes::volume_binding;
use orchd_cluster::manager::ManagerHandle;

use super::sheet::{Labels, Sheet, label};
use crate::convert::words::{self, NODE_STATES, ROLES};

pub fn describe(manager: &ManagerHandle, sheet: &mut Sheet) {
    let (state, leadership) = (manager.state(), *manager.leadership().borrow());
    let help = "Whether this manager is the leader.";
    sheet.value("orchd_manager_is_leader", help, leadership.established);
    sheet.value("swarm_manager_leader", help, leadership.established);
    let help = "Whether this manager knows a leader.";
    sheet.value(
        "orchd_manager_has_leader",
        help,
        leadership.leader.is_some(),
    );
    sheet.value("orchd_raft_term", "The current Raft term.", leadership.term);
    let help = "The index of the last Raft entry that this manager has applied.";
    sheet.value("orchd_raft_applied_index", help, state.version());
    let counts = state.counts().into_iter();
    let counts = counts.map(|(kind, count)| (label("kind", kind), count as u64));
    sheet.gauge(
        "orchd_raft_objects",
        "The number of stored objects.",
        counts,
    );
    as_swarm(&state, sheet);
    if leadership.established {
        services(&state, sheet);
        volume_switches(&state, sheet);
        super::volumes::describe(&state, sheet);
        super::backup::describe(&state, sheet);
        super::addresses::describe(&state, sheet);
        super::https::describe(&state, sheet);
        each_node(&state, sheet);
        nodes(&state, &manager.group(), sheet);
        networks(&state, sheet);
    }
}

/// The metrics that every manager of Docker Swarm has, for existing dashboards.
fn as_swarm(state: &State, sheet: &mut Sheet) {
    let nodes = ["unknown", "down", "ready", "disconnected"].map(|word| {
        let is_it = |found: NodeState| words::word(NODE_STATES, found) == word;
        let count = state
            .nodes()
            .filter(|node| is_it(node.shown_state()))
            .count();
        (label("state", word), count as u64)
    });
    sheet.gauge("swarm_manager_nodes", "The number of nodes.", nodes);
    let mut tasks = TaskState::ALL.map(|known| (label("state", known.as_str()), 0));
    for task in state.tasks() {
        tasks[task.status.state as usize].1 += 1;
    }
    sheet.gauge("swarm_manager_tasks_total", "The number of tasks.", tasks);
    let files = |kind| state.files().filter(|file| file.kind == kind).count();
    for (name, count) in [
        ("swarm_manager_services_total", state.services().count()),
        ("swarm_manager_networks_total", state.networks().count()),
        ("swarm_manager_secrets_total", files(FileKind::Secret)),
        ("swarm_manager_configs_total", files(FileKind::Config)),
    ] {
        sheet.value(name, "The number of these objects.", count);
    }
}

fn services(state: &State, sheet: &mut Sheet) {
    let services = sheet.bounded("services", state.services()).into_iter();
    let services: Vec<(&Service, Health<'_>)> = services
        .map(|service| (service.as_ref(), Health::of(state, service)))
        .collect();
    let named = |service: &Service| label("service", &service.spec.name);
    last_successes(state, services.iter().map(|(of, _)| *of), sheet);
    let mut gauge = |name, help, value: fn(&Service, &Health<'_>) -> Option<u64>| {
        let series = services.iter().filter_map(|(of, health)| {
            let value = value(of, health)?;
            Some((named(of), value))
        });
        sheet.gauge(name, help, series);
    };
    let help = "Desired number of tasks of a service.";
    gauge("orchd_service_tasks_wanted", help, |_, health| {
        Some(health.wanted)
    });
    let help = "Whether a service with orch.sleep.after is asleep.";
    gauge("orchd_service_asleep", help, |service, health| {
        let is_asleep = health.condition == Condition::Asleep;
        service.spec.sleep_group().map(|_| is_asleep.into())
    });
    let help = "When the last task of a service failed; 0 if none has.";
    gauge(
        "orchd_service_last_failure_timestamp_seconds",
        help,
        |_, health| Some(health.last_failure.unwrap_or_default().as_nanos() / 1_000_000_000),
    );
    let help = "Whether an update or rollback is in progress or paused.";
    gauge("orchd_service_update_unfinished", help, |of, _| {
        Some(of.is_updating().into())
    });
    let help = "Whether a job's last scheduled run was skipped.";
    gauge("orchd_job_run_skipped", help, |of, _| {
        let is_skipped = of.runs.as_ref().is_some_and(|runs| runs.left_out.is_some());
        of.runs_once().then_some(is_skipped.into())
    });
    let help = "Whether a job has a failed task that will not be restarted.";
    gauge("orchd_job_failed", help, |of, health| {
        let has_failed = health.condition == Condition::Failed;
        of.runs_once().then_some(has_failed.into())
    });
    let tasks = services.iter().flat_map(|(of, health)| {
        let counts = [
            ("running", health.running),
            ("starting", health.starting),
            ("waiting", health.waiting),
        ];
        counts.map(|(word, count)| ([named(of), label("state", word)].concat(), count))
    });
    sheet.gauge(
        "orchd_service_tasks",
        "Tasks of a service that have not ended.",
        tasks,
    );
}

fn last_successes<'a>(state: &State, all: impl Iterator<Item = &'a Service>, sheet: &mut Sheet) {
    let jobs = all.filter(|of| of.runs_once());
    let series = jobs.map(|job| {
        let at = state.stats_of(&job.id).and_then(|stats| stats.last_success);
        let seconds = at.unwrap_or_default().as_nanos() / 1_000_000_000;
        (label("service", &job.spec.name), seconds)
    });
    let help = "When a run of a job last completed all its tasks; 0 if none has.";
    sheet.gauge("orchd_job_last_success_timestamp_seconds", help, series);
}

fn volume_switches(state: &State, sheet: &mut Sheet) {
    let claims = state
        .services()
        .flat_map(|service| volume_binding::switches(state, service));
    let series = sheet
        .bounded("volumes", claims)
        .into_iter()
        .filter_map(|claim| {
            let labels = [
                label("service", &claim.key.service),
                label("slot", claim.key.slot.to_string()),
                label("volume", &claim.key.volume),
                label("node", &claim.current.hostname),
                label("earlier_node", &claim.left_behind().next()?.hostname),
            ];
            Some((labels.concat(), 1))
        });
    let help = "A slot has started on another copy of a volume.";
    sheet.gauge("orchd_volume_switched", help, series);
}

fn each_node(state: &State, sheet: &mut Sheet) {
    let nodes = sheet.bounded("nodes", state.nodes());
    let mut gauge = |name, help, holds: &dyn Fn(&Node) -> bool| {
        let series = nodes.iter().map(|node| {
            let id = label("node_id", node.id.as_str());
            (
                [label("node", node.name()), id].concat(),
                holds(node).into(),
            )
        });
        sheet.gauge(name, help, series);
    };
    gauge("orchd_node_ready", "Whether a node is ready.", &|node| {
        node.shown_state() == NodeState::Ready
    });
    let help = "Whether a node is reachable, but its engine, disk or data address has failed.";
    gauge("orchd_node_unfit", help, &|node| {
        node.current_fault().is_some()
    });
    let faults = encryption_faults(state).into_iter();
    let faulty = BTreeSet::from_iter(faults.map(|(node, _)| &node.id));
    let help = "Whether the encrypted tunnel of a ready node has a fault.";
    gauge("orchd_node_encryption_fault", help, &|node| {
        faulty.contains(&node.id)
    });
}

fn nodes(state: &State, group: &Group, sheet: &mut Sheet) {
    let states = [
        ("ready", NodeState::Ready),
        ("down", NodeState::Down),
        ("unreachable", NodeState::Unreachable),
        ("unknown", NodeState::Unknown),
        ("disconnected", NodeState::Disconnected),
    ];
    let of_role = |role: Role| {
        states.map(|(word, meant)| {
            let nodes = state
                .nodes()
                .filter(|n| n.serves_as() == role && n.shown_state() == meant);
            let labels = [
                label("role", words::word(ROLES, role)),
                label("state", word),
            ]
            .concat();
            (labels, nodes.count() as u64)
        })
    };
    let counts = [Role::Manager, Role::Worker].into_iter().flat_map(of_role);
    sheet.gauge("orchd_nodes", "The number of nodes.", counts);
    sheet.value("orchd_raft_voters", "Voting managers.", group.voters.len());
    let help = "Voting managers that the leader can reach.";
    let active = group.voters.intersection(&group.active);
    sheet.value("orchd_raft_voters_ready", help, active.count());
}

/// Leaves out IPv6 subnets, whose addresses do not run out.
fn networks(state: &State, sheet: &mut Sheet) {
    let book = AddressBook::of(state);
    let mut subnets: Vec<(Labels, u64, u64)> = Vec::new();
    for network in sheet.bounded("networks", state.networks()) {
        let usage = book.usage(network).into_iter();
        subnets.extend(usage.filter(|of| of.subnet.addr().is_ipv4()).map(|of| {
            let subnet = label("subnet", of.subnet.to_string());
            let labels = [label("network", &network.spec.name), subnet].concat();
            (labels, of.in_use + of.free, of.free)
        }));
    }
    let all = subnets
        .iter()
        .map(|(labels, all, _)| (labels.clone(), *all));
    sheet.gauge(
        "orchd_network_addresses",
        "Total addresses in a subnet.",
        all,
    );
    let free = subnets.into_iter().map(|(labels, _, free)| (labels, free));
    sheet.gauge(
        "orchd_network_addresses_free",
        "Free addresses in a subnet.",
        free,
    );
}
