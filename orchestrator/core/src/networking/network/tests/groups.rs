//! Tests of locality and of the canary's share.

use super::*;
use crate::networking::network::GroupKind::{self, Near, Other};
use crate::networking::network::{Canary, CommonNetwork, Pool, common};
use crate::store::State;
use crate::testing::fixture::with_labels;

/// Four nodes with one task each.
fn preferring(value: &str) -> (Bench, ServiceId, Pool) {
    let mut bench = Bench::with_nodes(4);
    let network = bench.network("net", None);
    let spec = with_labels(service_spec("web", 4), &[("orch.endpoint.prefer", value)]);
    let id = bench.create(on_network(spec, &network));
    bench.simulate_nodes();
    let pool = at(&bench, 0).frontends[&vip(&bench, &id, &network)].clone();
    (bench, id, pool)
}

/// The kind, weight and size of each group.
fn groups(bench: &Bench, pool: &Pool, node: u8) -> Vec<(GroupKind, u32, usize)> {
    let groups = common(&bench.state).groups(pool, underlay(node));
    groups
        .iter()
        .map(|group| (group.kind, group.weight, group.backends.len()))
        .collect()
}

fn set_zone(bench: &mut Bench, node: usize, zone: &str) {
    bench.update_node(node, |spec| {
        drop(spec.labels.insert("zone".into(), zone.into()))
    });
}

#[test]
fn local_task_gets_at_most_twice_its_even_share_and_published_ports_have_no_preference() {
    let (mut bench, id, pool) = preferring("node");
    assert_eq!(
        groups(&bench, &pool, 0),
        [(Near, 5_000, 1), (Other, 5_000, 3)]
    );
    assert_eq!(groups(&bench, &pool, 9), [(Other, 10_000, 4)]);
    let port = publish(&mut bench, &id, PublishMode::Ingress);
    assert_eq!(at(&bench, 0).frontends[&port].prefer, None);
}

#[test]
fn local_ingress_prefers_the_entry_nodes_task_only_at_published_ports() {
    let mut bench = Bench::with_nodes(2);
    let (network, label) = (bench.network("net", None), "orch.endpoint.local-ingress");
    let spec = with_labels(service_spec("web", 2), &[(label, "true")]);
    let id = bench.create(on_network(spec, &network));
    let port = publish(&mut bench, &id, PublishMode::Ingress);
    bench.simulate_nodes();
    let frontends = at(&bench, 0).frontends;
    let expected = [(Near, 10_000, 1), (Other, 0, 1)];
    assert_eq!(groups(&bench, &frontends[&port], 0), expected);
    assert_eq!(frontends[&vip(&bench, &id, &network)].prefer, None);
}

#[test]
fn zone_with_half_of_the_tasks_keeps_its_connections_and_unlabelled_nodes_are_in_no_zone() {
    let (mut bench, _, pool) = preferring("node.labels.zone");
    set_zone(&mut bench, 0, "a");
    set_zone(&mut bench, 1, "a");
    assert_eq!(groups(&bench, &pool, 1), [(Near, 10_000, 2), (Other, 0, 2)]);
    assert_eq!(groups(&bench, &pool, 2), [(Other, 10_000, 4)]);
}

#[test]
fn zones_follow_node_labels_and_the_services_that_name_them() {
    let (mut bench, id, _) = preferring("node.labels.zone");
    let (mut followed, mut before) = (CommonNetwork::default(), State::default());
    let mut labels = |bench: &Bench| {
        followed.follow(&before, &bench.state);
        before = bench.state.clone();
        assert_eq!(**followed.desired(), common(&bench.state));
        followed.desired().zones.keys().cloned().collect::<Vec<_>>()
    };
    assert_eq!(labels(&bench), ["zone"]);
    set_zone(&mut bench, 0, "a");
    assert_eq!(labels(&bench), ["zone"]);
    for name in ["a", "b"] {
        let rack = [("orch.endpoint.prefer", "node.labels.rack")];
        bench.create(with_labels(service_spec(name, 0), &rack));
    }
    assert_eq!(labels(&bench), ["rack", "zone"]);
    bench.update(&id, |spec| spec.labels.clear()).unwrap();
    assert_eq!(labels(&bench), ["rack"]);
}

#[test]
fn canary_gets_its_share_before_locality_and_everything_when_it_is_alone() {
    let (bench, _, mut pool) = preferring("node");
    let endpoints = at(&bench, 0).endpoints;
    let mut backends = pool.backends.clone();
    backends.retain(|backend| endpoints[&(backend.vni, backend.address)] == underlay(3));
    pool.canary = Some(Canary {
        percent: 10,
        backends: backends.clone(),
    });
    let split = [
        (GroupKind::Canary, 1_000, 1),
        (Near, 6_000, 1),
        (Other, 3_000, 2),
    ];
    assert_eq!(groups(&bench, &pool, 0), split);
    pool.backends = backends;
    assert_eq!(groups(&bench, &pool, 0), [(GroupKind::Canary, 10_000, 1)]);
}
