//! Tests of nodes that become managers, and stop being managers.

use std::net::SocketAddr;

use super::*;
use crate::cluster::level::Level;
use crate::objects::node::NodeDescription;
use crate::store::State;
use crate::testing::fixture::underlay;

fn set_role(
    bench: &mut Bench,
    index: usize,
    role: Role,
    managers: &Group,
) -> Result<(), ControlError> {
    let node = bench.state.node(&bench.node(index)).unwrap().clone();
    let spec = NodeSpec {
        role,
        ..node.spec.clone()
    };
    bench.write(|tx| update_node(tx, &node.id, node.meta.version, spec, managers))
}

fn serves_as(bench: &Bench, index: usize) -> Role {
    let node = bench.node(index);
    dispatch::assignment(&bench.state, &node).unwrap().role
}

fn enrollment(raft_id: u64, address: SocketAddr) -> Enrollment {
    Enrollment {
        raft_id,
        address,
        level: Level::CURRENT,
        replaces: None,
    }
}

/// The members of the raft group are these from now on.
fn go_on_with(bench: &mut Bench, ids: &[u64]) {
    let dismissed = bench.write(|tx| {
        dismiss(tx, &group(ids));
        Ok(())
    });
    dismissed.unwrap();
}

#[test]
fn worker_joins_the_raft_group_when_promoted_and_leaves_it_when_demoted() {
    let mut bench = Bench::with_nodes(2);
    let (node, address) = (bench.node(1), "192.0.2.2:2377".parse().unwrap());
    let refused = bench
        .write(|tx| enroll(tx, &node, enrollment(9, address)))
        .unwrap_err();
    assert!(matches!(refused, ControlError::PermissionDenied(_)));
    set_role(&mut bench, 1, Role::Manager, &group(&[1])).unwrap();
    assert_eq!(serves_as(&bench, 1), Role::Manager);
    assert_eq!(wanted_members(&bench.state), BTreeSet::from([1]));
    bench
        .write(|tx| enroll(tx, &node, enrollment(9, address)))
        .unwrap();
    assert_eq!(wanted_members(&bench.state), BTreeSet::from([1, 9]));
    set_role(&mut bench, 1, Role::Worker, &group(&[1, 9])).unwrap();
    assert_eq!(wanted_members(&bench.state), BTreeSet::from([1]));
    // It stays a manager until the group has removed it, and its node cannot be removed before.
    go_on_with(&mut bench, &[1, 9]);
    assert_eq!(serves_as(&bench, 1), Role::Manager);
    assert!(bench.write(|tx| remove_node(tx, &node, true)).is_err());
    go_on_with(&mut bench, &[1]);
    assert_eq!(serves_as(&bench, 1), Role::Worker);
}

#[test]
fn manager_demoted_and_promoted_unnoticed_joins_as_a_new_raft_member() {
    let mut bench = Bench::with_nodes(2);
    let (node, address) = (bench.node(1), "192.0.2.2:2377".parse().unwrap());
    set_role(&mut bench, 1, Role::Manager, &group(&[1])).unwrap();
    let assignment = |bench: &Bench| dispatch::assignment(&bench.state, &node).unwrap();
    let before = assignment(&bench);
    bench
        .write(|tx| enroll(tx, &node, enrollment(9, address)))
        .unwrap();
    let since = bench.state.version();
    assert!(!assignment(&bench).disowns(9, since));
    // An assignment from before it enrolled does not count.
    assert!(!before.disowns(9, since));
    set_role(&mut bench, 1, Role::Worker, &group(&[1, 9])).unwrap();
    go_on_with(&mut bench, &[1]);
    // A worker is never disowned: it stops managing when it gets a worker's certificate.
    assert!(!assignment(&bench).disowns(9, since));
    set_role(&mut bench, 1, Role::Manager, &group(&[1])).unwrap();
    assert!(assignment(&bench).disowns(9, since));
    bench
        .write(|tx| enroll(tx, &node, enrollment(10, address)))
        .unwrap();
    assert!(!assignment(&bench).disowns(10, bench.state.version()));
}

#[test]
fn enrollment_that_arrives_after_its_retry_replaces_no_voter() {
    let mut bench = Bench::with_nodes(2);
    let (node, address) = (bench.node(1), "192.0.2.2:2377".parse().unwrap());
    set_role(&mut bench, 1, Role::Manager, &group(&[1])).unwrap();
    let mut ask = |raft_id, replaces| {
        let request = Enrollment {
            replaces,
            ..enrollment(raft_id, address)
        };
        let outcome = bench.write(|tx| enroll(tx, &node, request)).unwrap();
        (outcome, Vec::from_iter(wanted_members(&bench.state)))
    };
    assert_eq!(ask(9, None), (EnrollmentOutcome::Enrolled, vec![1, 9]));
    assert_eq!(ask(8, None), (EnrollmentOutcome::Conflict(9), vec![1, 9]));
    // A manager that has lost its log, or the response, gives that id up.
    assert_eq!(ask(10, Some(9)), (EnrollmentOutcome::Enrolled, vec![1, 10]));
    assert_eq!(
        ask(11, Some(9)),
        (EnrollmentOutcome::Conflict(10), vec![1, 10])
    );
}

#[test]
fn last_manager_or_a_manager_needed_for_the_quorum_cannot_be_demoted() {
    let mut bench = Bench::with_nodes(3);
    let last = set_role(&mut bench, 0, Role::Worker, &group(&[1])).unwrap_err();
    assert!(last.to_string().contains("the last manager"), "{last}");
    set_role(&mut bench, 1, Role::Manager, &group(&[1])).unwrap();
    let (node, address) = (bench.node(1), "192.0.2.2:2377".parse().unwrap());
    bench
        .write(|tx| enroll(tx, &node, enrollment(9, address)))
        .unwrap();
    let mut alone = group(&[1, 9]);
    alone.active.remove(&1);
    let needed = set_role(&mut bench, 1, Role::Worker, &alone).unwrap_err();
    assert!(needed.to_string().contains("a loss of quorum"), "{needed}");
    let said = bench.write(|tx| leave(tx, &node, &alone)).unwrap_err();
    assert_eq!(said, needed);
    bench.write(|tx| leave(tx, &node, &group(&[1, 9]))).unwrap();
    let left = bench.state.node(&node).unwrap();
    assert_eq!(
        (left.spec.role, left.status.state),
        (Role::Worker, NodeState::Down)
    );
}

#[test]
fn force_new_cluster_leaves_one_manager_and_makes_the_others_workers() {
    let mut bench = Bench::with_nodes(3);
    let address = |last: u8| format!("192.0.2.{last}:2377").parse().unwrap();
    for (index, raft_id) in [(1, 9), (2, 10)] {
        set_role(&mut bench, index, Role::Manager, &group(&[1])).unwrap();
        let node = bench.node(index);
        bench
            .write(|tx| enroll(tx, &node, enrollment(raft_id, address(2))))
            .unwrap();
    }
    let node = bench.node(1);
    bench
        .write(|tx| force_new_cluster(tx, &node, 77, address(2)))
        .unwrap();
    assert_eq!(wanted_members(&bench.state), BTreeSet::from([77]));
    let roles = [0, 1, 2].map(|index| serves_as(&bench, index));
    assert_eq!(roles, [Role::Worker, Role::Manager, Role::Worker]);
    let stranger = crate::base::ids::NodeId::from_random(99);
    assert!(
        bench
            .write(|tx| force_new_cluster(tx, &stranger, 78, address(9)))
            .is_err()
    );
}

#[test]
fn restored_cluster_has_one_manager_and_recognises_its_old_host() {
    let mut bench = Bench::with_nodes(3);
    bench.create(service_spec("web", 3));
    let host = |name: &str, address: u8| Successor {
        description: NodeDescription {
            hostname: name.to_owned(),
            ..NodeDescription::default()
        },
        address: underlay(address),
        raft_id: 77,
        manager_address: (underlay(address), 2377).into(),
    };
    let kept = bench.state.clone();
    // The second host itself, another host at its address, and one that took its name.
    for (name, address, known) in [("n2", 1, true), ("n9", 1, false), ("n2", 8, false)] {
        bench.state = kept.clone();
        let id = bench.write(|tx| restore(tx, host(name, address))).unwrap();
        assert_eq!(id == bench.node(1), known, "{name}");
        assert_eq!(wanted_members(&bench.state), BTreeSet::from([77]));
        assert_eq!(bench.state.nodes().count(), if known { 3 } else { 4 });
        assert_eq!(serves_as(&bench, 0), Role::Worker);
        assert!(bench.state.tasks().eq(kept.tasks()));
    }
    bench.state = State::default();
    assert!(bench.write(|tx| restore(tx, host("n1", 0))).is_err());
}

#[test]
fn manager_with_a_new_address_keeps_its_raft_membership() {
    let mut bench = Bench::with_nodes(2);
    let address = (underlay(7), 2377).into();
    let before = wanted_members(&bench.state);
    for index in [0, 1] {
        let node = bench.node(index);
        bench.write(|tx| relocate(tx, &node, address)).unwrap();
    }
    let places = [0, 1].map(|index| {
        let node = bench.state.node(&bench.node(index)).unwrap();
        node.manager.as_ref().map(|manager| manager.address)
    });
    assert_eq!(places, [Some(address), None]);
    assert_eq!(wanted_members(&bench.state), before);
}

#[test]
fn new_address_pools_replace_those_of_their_family_only() {
    let mut bench = Bench::with_pools(1, &["10.0.0.0/8", "fd12::/48"]);
    let mut set = |pools: &[&str]| {
        let pools = pools.iter().map(|pool| pool.parse().unwrap()).collect();
        bench
            .write(|tx| set_address_pools(tx, pools, None))
            .unwrap();
        let cluster = bench.state.cluster().unwrap();
        let pools = cluster.address_pools.iter().map(ToString::to_string);
        pools.collect::<Vec<_>>()
    };
    assert_eq!(set(&[]), ["10.0.0.0/8", "fd12::/48"]);
    assert_eq!(set(&["172.20.0.0/16"]), ["172.20.0.0/16", "fd12::/48"]);
    assert_eq!(set(&["fd34::/48"]), ["fd34::/48", "172.20.0.0/16"]);
}
