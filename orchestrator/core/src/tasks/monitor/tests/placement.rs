//! Where tasks go when memory is measured.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Cluster, MIB, NODE};
use crate::cluster::plan::{Plan, foresee};
use crate::objects::node::{Availability, NodeState};
use crate::objects::service::{UpdateConfig, UpdateOrder};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::service_spec;

#[test]
fn free_memory_breaks_ties_and_small_differences_do_not() {
    let mut cluster = Cluster::new(&[2000, 300, 200]);
    let small: Vec<_> = (0..6)
        .map(|n| cluster.run(&format!("s{n}"), 1, 2))
        .collect();
    let on = |index: usize| {
        small
            .iter()
            .map(|id| cluster.spread(id)[index])
            .sum::<usize>()
    };
    assert_eq!([0, 1, 2].map(on), [0, 3, 3]);
}

#[test]
fn new_services_of_unknown_size_do_not_all_go_to_the_emptiest_node() {
    let mut cluster = Cluster::new(&[900, 900, 200]);
    let all: Vec<_> = (0..9)
        .map(|n| cluster.deploy(service_spec(&format!("s{n}"), 1), 100))
        .collect();
    let on = |index: usize| {
        all.iter()
            .map(|id| cluster.spread(id)[index])
            .sum::<usize>()
    };
    assert_eq!([0, 1, 2].map(on), [3, 2, 4]);
}

#[test]
fn limit_decides_only_between_nodes_with_the_same_spread() {
    let mut cluster = Cluster::new(&[2100, 2000]);
    let limited = |name, replicas| {
        let mut spec = service_spec(name, replicas);
        spec.task.resources.limits.memory_bytes = 2048 * MIB;
        spec
    };
    let one = cluster.deploy(limited("one", 1), 1);
    assert_eq!(cluster.spread(&one), [0, 1]);
    cluster.other = vec![3000, 100];
    cluster.wait(60);
    let two = cluster.deploy(limited("two", 2), 1);
    assert_eq!(cluster.spread(&two), [1, 1]);
}

#[test]
fn peak_that_does_not_fit_comes_before_the_spread_and_before_preferences() {
    for preferences in [Vec::new(), vec!["node.labels.zone".to_owned()]] {
        let mut cluster = Cluster::new(&[3200, 200]);
        for (index, zone) in ["a", "b"].into_iter().enumerate() {
            let label = ("zone".to_owned(), zone.to_owned());
            cluster
                .bench
                .update_node(index, |spec| spec.labels.extend([label]));
        }
        let mut spec = service_spec("web", 1);
        spec.task.placement.preferences = preferences;
        let web = cluster.deploy(spec, 1000);
        cluster.wait(60);
        cluster.bench.scale(&web, 3);
        assert_eq!(cluster.spread(&web), [0, 3]);
    }
}

#[test]
fn node_under_pressure_is_avoided_but_no_task_stays_pending() {
    let mut cluster = Cluster::new(&[3750, 200]);
    let web = cluster.run("web", 2, 10);
    assert_eq!(cluster.spread(&web), [0, 2]);
    cluster.other = vec![4000, 4000];
    cluster.sizes.insert(web.clone(), 40);
    cluster.wait(30);
    cluster.bench.scale(&web, 20);
    let tasks = cluster.bench.wanted(&web);
    assert!(
        tasks
            .iter()
            .all(|task| task.status.state >= TaskState::Assigned)
    );
    assert_eq!(cluster.spread(&web), [10, 10]);
}

#[test]
fn task_that_a_stop_first_update_replaces_does_not_count() {
    for (order, spread) in [
        (UpdateOrder::StopFirst, [1, 0]),
        (UpdateOrder::StartFirst, [0, 1]),
    ] {
        let mut cluster = Cluster::new(&[200, 1200]);
        let big = cluster.run("big", 1, 2048);
        assert_eq!(cluster.spread(&big), [1, 0]);
        let updated = cluster.bench.update(&big, |spec| {
            spec.task.force_update += 1;
            spec.update = Some(UpdateConfig {
                order,
                ..UpdateConfig::default()
            });
        });
        updated.unwrap();
        if order == UpdateOrder::StopFirst {
            let node = cluster.bench.state.node(&cluster.bench.node(0)).unwrap();
            let expected = cluster.bench.usage().memory(node).demand.expected;
            assert_eq!(expected.cast_unsigned() / MIB, 2248, "the pair counts once");
        }
        cluster.wait(20);
        assert_eq!(cluster.spread(&big), spread, "{order:?}");
    }
}

#[test]
fn plan_and_shortfall_show_that_the_rest_would_not_fit() {
    let mut cluster = Cluster::new(&[100, 100]);
    cluster.run("web", 2, 1024);
    assert_eq!(cluster.bench.usage().failover_shortfall(), Some(0));
    cluster.run("db", 2, 1280);
    let (bench, missing) = (&cluster.bench, 100 + 2 * (1024 + 1280) - NODE);
    assert_eq!(bench.usage().failover_shortfall(), Some(missing * MIB));
    let after = foresee(&bench.usage(), bench.now, Plan::Drain(bench.node(1))).unwrap();
    let left = after
        .usage
        .memory(bench.state.node(&bench.node(0)).unwrap());
    assert_eq!(left.free(), -(missing * MIB).cast_signed());
}

/// Fills four nodes to 55 %, loses one, brings it back, and updates all services at once.
#[test]
fn no_node_runs_out_of_memory_in_a_failover_and_an_update_of_everything() {
    for seed in 0..20 {
        let (mut random, mut cluster) = (StdRng::seed_from_u64(seed), Cluster::new(&[150; 4]));
        let check = |cluster: &Cluster, nodes: usize| {
            let used = Vec::from_iter((0..nodes).map(|index| cluster.used(index)));
            assert!(
                used.iter().all(|used| *used < NODE),
                "seed {seed}: {used:?}"
            );
        };
        while cluster.sizes.values().sum::<u64>() < 4 * NODE * 55 / 100 {
            let size = (NODE / 4) >> (random.random_range(0..3) * 2);
            let name = format!("s{}", cluster.sizes.len());
            cluster.deploy(service_spec(&name, 1), size);
            cluster.sample();
        }
        cluster.wait(60);
        check(&cluster, 4);
        cluster.bench.set_node(3, NodeState::Down);
        cluster.wait(60);
        check(&cluster, 3);
        cluster.bench.set_node(3, NodeState::Ready);
        cluster.wait(20);
        for id in cluster.sizes.keys() {
            let updated = cluster.bench.update(id, |spec| spec.task.force_update += 1);
            updated.unwrap();
        }
        cluster.wait(60);
        check(&cluster, 4);
        assert!(cluster.used(3) > NODE / 3, "seed {seed}");
        cluster
            .bench
            .update_node(0, |spec| spec.availability = Availability::Drain);
        cluster.wait(60);
        check(&cluster, 4);
    }
}
