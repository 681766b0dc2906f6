//! Random events about schedules, rebalancing, canaries and retired addresses.

use std::time::Duration;

use proptest::prelude::*;

use super::{NODES, nth};
use crate::cluster::dispatch::{Finding, TaskReport};
use crate::control;
use crate::objects::options::update::CANARY;
use crate::objects::task::TaskStatus;
use crate::objects::{ServiceSpec, Task};
use crate::tasks::orchestrate::rebalance::CALM;
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::testing::fixture::{Bench, service_spec, with_labels};

/// The service that runs swarm-cronjob.
const ADD_ON: &str = "add-on";

/// Labels that a service gets, or loses if it has them.
const LABELS: [&[(&str, &str)]; 8] = [
    &[("orch.cron", "@every 3s")],
    &[("orch.cron", "@every 5s"), ("orch.cron.overlap", "replace")],
    &[
        ("swarm.cronjob.enable", "true"),
        ("swarm.cronjob.schedule", "@every 4s"),
    ],
    &[
        ("swarm.cronjob.enable", "true"),
        ("swarm.cronjob.schedule", "@every 2s"),
        ("swarm.cronjob.skip-running", "true"),
    ],
    &[(CANARY, "10%"), ("orch.update.progress-deadline", "6s")],
    &[("orch.rebalance", "true")],
    &[("traefik.enable", "true")],
    &[("orch.endpoint.retired", "3s")],
];

/// An event; indexes are taken modulo the number of objects.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    /// A service gets or loses one set of [`LABELS`].
    Label { service: usize, labels: usize },
    /// The service [`ADD_ON`] is created, or removed if it is there.
    AddOn,
    /// A user updates a service with a canary.
    Canary { service: usize },
    /// A user promotes all canaries.
    Promote,
    /// A user starts a job.
    Run { service: usize },
    /// All nodes start and stop their tasks as they should.
    Obey,
    /// A service starts while the other nodes are down, and is then rebalanced with all others.
    Crowd { node: usize },
    /// A user rebalances all services.
    Rebalance,
    /// The time passes after which services are rebalanced by themselves.
    Calm,
}

pub(super) fn event() -> impl Strategy<Value = Event> {
    let labels = (0..100_usize, 0..LABELS.len());
    prop_oneof![
        8 => labels.prop_map(|(service, labels)| Event::Label { service, labels }),
        1 => Just(Event::AddOn),
        1 => (0..100_usize).prop_map(|service| Event::Run { service }),
        5 => (0..100_usize).prop_map(|service| Event::Canary { service }),
        2 => Just(Event::Promote),
        5 => Just(Event::Obey),
        1 => (0..usize::from(NODES)).prop_map(|node| Event::Crowd { node }),
        2 => Just(Event::Rebalance),
        1 => Just(Event::Calm),
    ]
}

/// Lets an event happen. It may be refused.
pub(super) fn happen(bench: &mut Bench, event: Event) {
    match event {
        Event::Label { service, labels } => toggle_labels(bench, service, LABELS[labels]),
        Event::AddOn => {
            let known = bench.state.service_by_name(ADD_ON).map(|s| s.id.clone());
            let mut spec = service_spec(ADD_ON, 1);
            spec.task.container.image = "crazymax/swarm-cronjob".to_owned();
            let toggled = bench.write(|tx| match known {
                Some(id) => control::remove_service(tx, &id),
                None => control::create_service(tx, spec).map(drop),
            });
            toggled.unwrap();
        }
        Event::Run { service } => {
            if let Some(service) = nth(bench.state.services().cloned(), service) {
                bench.write(|tx| control::run_service(tx, &service.id)).ok();
            }
        }
        Event::Canary { service } => {
            if let Some(old) = nth(bench.state.services().cloned(), service) {
                let mut spec = with_labels(old.spec.clone(), &[(CANARY, "10%")]);
                spec.task.force_update += 1;
                bench
                    .write(|tx| control::update_service(tx, &old.id, old.meta.version, spec))
                    .ok();
            }
        }
        Event::Promote => {
            for of in bench.state.clone().services() {
                bench
                    .write(|tx| control::promote_service(tx, &of.id, of.meta.version))
                    .ok();
            }
        }
        Event::Obey => obey(bench),
        Event::Crowd { node } => {
            set_others(bench, node, Finding::MissedBeats);
            let name = format!("s{}-false", bench.state.version());
            bench.create(service_spec(&name, 4));
            obey(bench);
            set_others(bench, node, Finding::Reachable);
            happen(bench, Event::Rebalance);
        }
        Event::Rebalance => bench.write(|tx| control::rebalance(tx, &[])).unwrap(),
        Event::Calm => bench.now = bench.now + CALM + Duration::from_secs(1),
    }
}

fn toggle_labels(bench: &mut Bench, service: usize, labels: &[(&str, &str)]) {
    let Some(service) = nth(bench.state.services().cloned(), service) else {
        return;
    };
    let mut spec: ServiceSpec = with_labels(service.spec.clone(), labels);
    if spec == service.spec {
        spec.labels.clear();
    }
    let version = service.meta.version;
    let update = bench.write(|tx| control::update_service(tx, &service.id, version, spec));
    update.ok();
}

fn set_others(bench: &mut Bench, spared: usize, finding: Finding) {
    for index in (0..usize::from(NODES)).filter(|index| *index != spared) {
        let id = bench.node(index);
        let recorded = bench.write(|tx| {
            control::record_finding(tx, &id, finding);
            Ok(())
        });
        recorded.unwrap();
    }
}

fn obey(bench: &mut Bench) {
    let placed = bench.state.tasks().filter(|task| task.occupies_node());
    let tasks: Vec<Task> = placed.map(|task| Task::clone(task)).collect();
    let reported = bench.write(|tx| {
        for task in tasks {
            let state = match task.desired {
                DesiredState::Ready => TaskState::Ready,
                DesiredState::Running => TaskState::Running,
                DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
            };
            let status = TaskStatus {
                state,
                ..task.status
            };
            let id = task.id;
            control::report_tasks(tx, &task.node.unwrap(), &[TaskReport { id, status }]);
        }
        Ok(())
    });
    reported.unwrap();
}
