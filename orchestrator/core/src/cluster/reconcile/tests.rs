//! Tests which waiting services a change makes the leader look at.

use super::*;
use crate::control;
use crate::objects::ServiceSpec;
use crate::objects::net::Protocol;
use crate::objects::service::{PortConfig, PublishMode};
use crate::store::ObjectKey;
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{Bench, network_spec, on_network, service_spec};
use crate::testing::happenings::storage::{self, Event};

/// Makes a spec need something of which there is too little for two services.
type Need = fn(&Bench, ServiceSpec) -> ServiceSpec;

const NEEDS: [Need; 3] = [
    |_, mut spec| {
        spec.task.resources.reservations.memory_bytes = 3 << 30;
        spec
    },
    |_, mut spec| {
        spec.endpoint.ports.push(PortConfig {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 80,
            published: Some(80),
            mode: PublishMode::Host,
        });
        spec
    },
    |bench, mut spec| {
        // A virtual address and two tasks: the network has five addresses for two such services.
        spec.mode = service_spec("", 2).mode;
        on_network(spec, &bench.state.network_by_name("small").unwrap().id)
    },
];

fn is_waiting(bench: &Bench, service: &ServiceId) -> bool {
    let mut tasks = bench.state.tasks_of(Some(service));
    tasks.any(|task| task.status.state < TaskState::Assigned)
}

/// Whether the reconciler looks at a service after a change of a settled state.
fn looks_at(bench: &mut Bench, service: &ServiceId, change: impl FnOnce(&mut Bench)) -> bool {
    let mut reconciler = Reconciler::default();
    assert_eq!(
        reconciler.step(&bench.state, bench.now, &mut bench.entropy),
        []
    );
    change(bench);
    match reconciler.scope(&bench.state, bench.now) {
        Scope::All => true,
        Scope::Only(units) => units.contains(&Unit::Service(service.clone())),
    }
}

fn start(bench: &mut Bench, spec: ServiceSpec) -> ServiceId {
    let service = bench.create(spec);
    bench.simulate_nodes();
    service
}

fn remove(bench: &mut Bench, service: &ServiceId) {
    let removed = bench.write(|tx| control::remove_service(tx, service));
    removed.unwrap();
    bench.simulate_nodes();
}

#[test]
fn waiting_service_is_looked_at_only_after_changes_of_the_thing_that_it_lacks() {
    for need in NEEDS {
        let mut bench = Bench::with_nodes(1);
        let small = network_spec("small", Some("10.0.10.0/29"));
        let created = bench.write(|tx| control::create_network(tx, small));
        created.unwrap();
        let [first, waiting] = ["first", "waiting"].map(|name| {
            let spec = need(&bench, service_spec(name, 1));
            start(&mut bench, spec)
        });
        assert!(!is_waiting(&bench, &first) && is_waiting(&bench, &waiting));
        let other = start(&mut bench, service_spec("other", 1));
        assert!(!looks_at(&mut bench, &waiting, |b| remove(b, &other)));

        let mut reconciler = Reconciler::default();
        reconciler.step(&bench.state, bench.now, &mut bench.entropy);
        // Only the first service's tasks go, without a pass that would start the waiting ones.
        let tasks = bench.state.tasks_of(Some(&first));
        let gone: Vec<_> = tasks
            .map(|t| Change::Remove(ObjectKey::Task(t.id.clone())))
            .collect();
        bench.state.apply(bench.state.version() + 1, gone).unwrap();
        let Scope::Only(units) = reconciler.scope(&bench.state, bench.now) else {
            panic!("a complete pass");
        };
        assert_eq!(units, [first, waiting].map(Unit::Service).into());
    }
}

#[test]
fn service_that_waits_for_a_constraint_is_not_looked_at_when_other_tasks_come_and_go() {
    let mut bench = Bench::with_nodes(1);
    let mut spec = service_spec("waiting", 3);
    spec.task.placement.constraints = vec!["node.labels.none==here".to_owned()].into();
    let waiting = start(&mut bench, spec);
    assert!(is_waiting(&bench, &waiting));
    let spec = NEEDS[0](&bench, service_spec("other", 1));
    let other = start(&mut bench, spec);
    assert!(!looks_at(&mut bench, &waiting, |b| remove(b, &other)));
    assert!(looks_at(&mut bench, &waiting, |b| b.scale(&waiting, 2)));
}

#[test]
fn backups_and_floating_ips_cause_no_pass_over_other_services() {
    let mut bench = storage::bench();
    // The checks of the repository, and then the first backups.
    while bench.state.operations().next().is_some() {
        let (operation, kind) = (0, 0);
        storage::happen(&mut bench, Event::Report { operation, kind });
        bench.settle();
    }
    let service = bench.state.service_by_name("db0").unwrap().id.clone();
    let own = BTreeSet::from([Unit::Service(service), Unit::Volume("db0".to_owned())]);
    let other = start(&mut bench, service_spec("other", 1));
    let mut reconciler = Reconciler::default();
    for (event, units) in [
        (Event::Request { volume: 0, kind: 0 }, own.clone()),
        (
            Event::Report {
                operation: 0,
                kind: 0,
            },
            own,
        ),
        (
            Event::Address { number: 1, kind: 0 },
            [Unit::FloatingIps].into(),
        ),
    ] {
        assert_eq!(
            reconciler.step(&bench.state, bench.now, &mut bench.entropy),
            []
        );
        storage::happen(&mut bench, event);
        assert_eq!(
            reconciler.scope(&bench.state, bench.now),
            Scope::Only(units)
        );
        bench.settle();
    }
    let due = bench
        .state
        .volume_by_name("db1")
        .unwrap()
        .backups
        .plan
        .clone()
        .unwrap()
        .next_at;
    assert_eq!(reconciler.wake_at(), Some(due));
    let scope = reconciler.scope(&bench.state, due);
    assert!(scope.includes(&Unit::Volume("db1".to_owned())));
    assert!(!scope.includes(&Unit::Service(other)));
}
