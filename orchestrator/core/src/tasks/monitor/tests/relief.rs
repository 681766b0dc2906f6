//! Running tasks that move because of memory.

use super::Cluster;
use crate::base::ids::ServiceId;
use crate::control;
use crate::objects::node::Availability;
use crate::testing::fixture::{service_spec, with_labels};

fn automatic(cluster: &mut Cluster, name: &str, size: u64) -> ServiceId {
    let spec = with_labels(service_spec(name, 1), &[("orch.rebalance", "true")]);
    cluster.deploy(spec, size)
}

/// Two nodes, of which only the first has taken the tasks that `deploy` makes.
fn on_first<T>(other: &[u64], deploy: impl FnOnce(&mut Cluster) -> T) -> (Cluster, T) {
    let mut cluster = Cluster::new(other);
    cluster
        .bench
        .update_node(1, |spec| spec.availability = Availability::Pause);
    let deployed = deploy(&mut cluster);
    cluster
        .bench
        .update_node(1, |spec| spec.availability = Availability::Active);
    (cluster, deployed)
}

#[test]
fn only_lasting_pressure_moves_a_task_and_only_one_with_the_label() {
    let (mut cluster, [fixed, large, small]) = on_first(&[100, 100], |cluster| {
        let fixed = cluster.deploy(service_spec("fixed", 1), 1500);
        [
            fixed,
            automatic(cluster, "large", 900),
            automatic(cluster, "small", 300),
        ]
    });
    for other in [1100, 100, 1100] {
        cluster.other[0] = other;
        cluster.wait(100);
        assert_eq!(cluster.spread(&large), [1, 0]);
    }
    cluster.wait(200);
    let spreads = [&fixed, &large, &small].map(|id| cluster.spread(id));
    assert_eq!(spreads, [[1, 0], [0, 1], [1, 0]]);
}

#[test]
fn task_stays_if_it_would_bring_the_pressure_to_another_node() {
    let (mut cluster, web) = on_first(&[2900, 2700], |cluster| automatic(cluster, "web", 900));
    let before = cluster.bench.wanted(&web);
    cluster.wait(1800);
    assert_eq!(cluster.bench.wanted(&web), before);
}

#[test]
fn task_that_leaks_moves_once() {
    let mut cluster = Cluster::new(&[2800, 3000, 3000]);
    let leak = automatic(&mut cluster, "leak", 1000);
    cluster.other = vec![2800, 100, 100];
    cluster.wait(900);
    let moved = cluster.bench.wanted(&leak);
    assert_eq!(cluster.spread(&leak)[0], 0);
    let index = cluster.spread(&leak).iter().position(|tasks| *tasks == 1);
    cluster.other = vec![100; 3];
    cluster.other[index.unwrap()] = 2800;
    cluster.wait(3600);
    assert_eq!(cluster.bench.wanted(&leak), moved);
}

#[test]
fn rebalancing_evens_out_memory_and_ends() {
    let (mut cluster, all) = on_first(&[100, 100], |cluster| {
        let sizes = [1000, 1000, 50, 50, 50, 50].into_iter().enumerate();
        Vec::from_iter(sizes.map(|(n, size)| cluster.run(&format!("s{n}"), 1, size)))
    });
    let rebalance = |cluster: &mut Cluster| {
        cluster
            .bench
            .write(|tx| control::rebalance(tx, &[]))
            .unwrap();
        cluster.wait(200);
        assert_eq!(cluster.bench.state.rebalancing().count(), 0);
        Vec::from_iter(all.iter().map(|id| cluster.bench.wanted(id)))
    };
    let first = rebalance(&mut cluster);
    assert!(cluster.used(0).abs_diff(cluster.used(1)) <= 200);
    assert_eq!(rebalance(&mut cluster), first);
}

#[test]
fn rebalancing_does_not_spread_onto_a_full_node() {
    let (mut cluster, web) = on_first(&[100, 3400], |cluster| cluster.run("web", 2, 500));
    cluster
        .bench
        .write(|tx| control::rebalance(tx, &[]))
        .unwrap();
    cluster.wait(60);
    assert_eq!(cluster.spread(&web), [2, 0]);
}
