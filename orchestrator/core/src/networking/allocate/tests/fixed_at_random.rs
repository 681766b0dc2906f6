//! Services choose, trade and give up addresses while everything else happens to their cluster.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::cluster::reconcile::Reconciler;
use crate::networking::network::{CommonNetwork, common};
use crate::store::State;
use crate::tasks::task_state::DesiredState;
use crate::testing::fixture::addresses::fix;
use crate::testing::happenings::{self, Happening};

const SERVICES: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Clone)]
enum Event {
    /// One of [`SERVICES`] gets a host number, or gives its address up. Conflicts are not checked,
    /// as in an automatic rollback.
    Choose {
        service: usize,
        host: Option<u8>,
        replicas: u64,
    },
    /// The nodes that are up bring one task to its desired state.
    Obey {
        task: usize,
    },
    Other(Happening),
}

fn event() -> impl Strategy<Value = Event> {
    let host = prop::option::weighted(0.8, 2..6_u8);
    prop_oneof![
        2 => (0..SERVICES.len(), host, prop::bool::weighted(0.8)).prop_map(|(service, host, runs)| {
            Event::Choose { service, host, replicas: runs.into() }
        }),
        5 => (0..100_usize).prop_map(|task| Event::Obey { task }),
        5 => happenings::happening().prop_map(Event::Other),
    ]
}

fn choose(bench: &mut Bench, name: &str, host: Option<u8>, replicas: u64) {
    let network = bench.state.network_by_name("tiny").unwrap().id.clone();
    let mut spec = on_network(service_spec(name, replicas), &network);
    if let Some(host) = host {
        fix(&mut spec.task, &format!("10.0.10.{host}"));
    }
    let known = bench.state.service_by_name(name).cloned();
    let written = bench.write(|tx| match known {
        Some(old) => control::update_service(tx, &old.id, old.meta.version, spec),
        None => control::create_service(tx, spec).map(drop),
    });
    // A canary may forbid it.
    written.ok();
}

fn obey(bench: &mut Bench, index: usize) {
    let target = |task: &Task| match task.desired {
        DesiredState::Ready => TaskState::Ready,
        DesiredState::Running => TaskState::Running,
        DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
    };
    let mut due = Vec::from_iter(bench.state.tasks().cloned());
    due.retain(|task| {
        let node = task.node.as_ref().and_then(|id| bench.state.node(id));
        task.occupies_node()
            && task.status.state < target(task)
            && node.is_some_and(|node| node.may_serve())
    });
    if let Some(task) = due.get(index % due.len().max(1)) {
        let mut status = task.status.clone();
        status.state = target(task);
        let report = crate::cluster::dispatch::TaskReport {
            id: task.id.clone(),
            status,
        };
        bench.change(|tx| control::report_tasks(tx, task.node.as_ref().unwrap(), &[report]));
    }
}

/// An address has one virtual IP at most, and one task that should run, to which it is routed. No
/// other service has a wanted task there.
fn check_holders(state: &State) {
    let (desired, mut owners, mut running) = (common(state), BTreeMap::new(), BTreeSet::new());
    for service in state.services() {
        for vip in &service.endpoint.vips {
            let at = (&vip.network, vip.address.addr());
            assert_eq!(owners.insert(at, (&service.id, vip.is_fixed)), None);
        }
    }
    for task in state
        .tasks()
        .filter(|task| task.holds_addresses() && task.is_wanted())
    {
        for attachment in &task.attachments {
            for address in task.addresses_of(attachment) {
                let at = (&attachment.network, address);
                let owner = owners.get(&at);
                assert!(owner.is_none_or(|(id, is_fixed)| *is_fixed && task.service() == Some(id)));
                if task.desired != DesiredState::Running {
                    continue;
                }
                assert!(running.insert(at), "two tasks run at {address}");
                if task.status.state >= TaskState::Preparing {
                    let vni = state.network(at.0).unwrap().vni;
                    let node = state.node(task.node.as_ref().unwrap()).unwrap();
                    assert_eq!(
                        desired.endpoints.get(&(vni, address)).copied(),
                        node.underlay()
                    );
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn fixed_address_has_one_running_task_and_partial_passes_decide_like_complete_ones(
        events in prop::collection::vec(event(), 1..80)
    ) {
        let mut bench = happenings::bench();
        let (mut reconciler, mut followed) = (Reconciler::default(), CommonNetwork::default());
        let mut published = State::default();
        for event in events {
            match event {
                Event::Choose { service, host, replicas } => {
                    choose(&mut bench, SERVICES[service], host, replicas);
                }
                Event::Obey { task } => obey(&mut bench, task),
                Event::Other(happening) => happenings::happen(&mut bench, &happening),
            }
            for round in 0.. {
                prop_assert!(round < 50, "the passes never end");
                let partial = reconciler.step(&bench.state, bench.now, &mut bench.entropy.clone());
                let mut expected = bench.state.clone();
                let is_settled = bench.step().is_empty();
                if !partial.is_empty() {
                    expected.apply(expected.version() + 1, partial).unwrap();
                }
                prop_assert_eq!(&expected, &bench.state);
                check_holders(&bench.state);
                followed.follow(&published, &bench.state);
                published = bench.state.clone();
                prop_assert_eq!(&**followed.desired(), &common(&published));
                if is_settled {
                    break;
                }
            }
        }
    }
}
