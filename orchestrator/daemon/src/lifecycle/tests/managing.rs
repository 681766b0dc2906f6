//! The manager's part of a node: promotion, demotion, failures, a full disk and a useless log.

use orch_core::control::Actor;
use orch_core::objects::token::Role::Admin;
use std::net::TcpListener;
use std::sync::atomic::Ordering;

use orch_core::base::ids::NodeId;
use orch_core::control::Command as Change;
use orch_core::objects::NodeSpec;

use super::super::*;
use super::fixtures::{Step, TestHost};
use crate::{AddressRequest, WantedAddresses};

/// The start of the only agent, and no end.
const ONE_AGENT: (usize, usize) = (1, 0);

fn manages(membership: &Membership) -> bool {
    matches!(membership, Membership::Member(member) if member.manager.is_some())
}

fn works(membership: &Membership) -> bool {
    matches!(membership, Membership::Member(member) if member.role == Role::Worker)
}

fn is_error(host: &TestHost, reason: &str) -> bool {
    matches!(host.membership(), Membership::Error(why) if why == reason)
}

/// Has the managers give a node another role, through the manager on `host`.
fn give_role(host: &mut TestHost, node: &NodeId, role: Role) {
    let (control, state) = (host.control(), host.state());
    let node = state.node(node).unwrap();
    let change = Change::UpdateNode {
        id: node.id.clone(),
        version: node.meta.version,
        spec: NodeSpec {
            role,
            ..node.spec.clone()
        },
    };
    host.does(async |_| control.run(Actor::with_role(Admin), change).await)
        .unwrap();
}

/// A manager, and a worker that is to become one but has not done anything for that yet.
fn promoted() -> (TestHost, TestHost) {
    let (mut manager, mut host) = (TestHost::founder(), TestHost::new());
    let request = host.join_request(&manager, Role::Worker);
    host.does(async |owner| owner.join(request).await).unwrap();
    assert!(!host.path("raft").exists());
    let node = host.stored().unwrap().node_id;
    give_role(&mut manager, &node, Role::Manager);
    (manager, host)
}

/// Handles events of the cluster for ever.
async fn go_on(owner: &mut Owner) {
    loop {
        let event = next_event(&mut owner.running).await;
        owner.handle_event(event).await;
    }
}

#[test]
fn promotion_creates_and_demotion_removes_the_raft_log_while_the_tasks_go_on() {
    let (_manager, mut host) = promoted();
    host.until(manages);
    assert!(host.stored().unwrap().manager && host.path("raft").exists());
    let node = host.stored().unwrap().node_id;
    give_role(&mut host, &node, Role::Worker);
    host.until(works);
    assert!(!host.stored().unwrap().manager && !host.path("raft").exists());
    assert_eq!(host.surroundings.agents(), ONE_AGENT);
}

#[test]
fn promotion_that_was_interrupted_by_a_kill_is_completed_at_the_next_start() {
    let (_manager, mut host) = promoted();
    host.crashes_in(go_on, |host| host.stored().unwrap().manager);
    assert!(!host.path("raft").exists());
    host.start();
    assert!(manages(&host.membership()), "{:?}", host.membership());
    assert!(host.path("raft").exists());
}

#[test]
fn demotion_that_was_interrupted_by_a_kill_is_completed_at_the_next_start() {
    let (_manager, mut host) = promoted();
    host.until(manages);
    let node = host.stored().unwrap().node_id;
    give_role(&mut host, &node, Role::Worker);
    host.crashes_in(go_on, |host| !host.stored().unwrap().manager);
    assert!(host.path("raft").exists());
    host.start();
    assert!(works(&host.membership()), "{:?}", host.membership());
    assert!(!host.path("raft").exists());
}

#[test]
fn node_that_cannot_manage_learns_that_it_is_demoted() {
    let (mut manager, mut host) = (TestHost::founder(), TestHost::new());
    let request = host.join_request(&manager, Role::Manager);
    let _taken = TcpListener::bind(host.address).unwrap();
    let joined = host.does(async |owner| owner.join(request).await);
    assert!(joined.is_err());
    let node = host.stored().unwrap().node_id;
    give_role(&mut manager, &node, Role::Worker);
    host.until(works);
    host.does(async |owner| assert!(owner.retry_at.is_none()));
    assert_eq!(host.surroundings.agents(), ONE_AGENT);
}

#[test]
fn failed_agent_starts_again_with_all_other_parts() {
    let mut host = TestHost::new();
    let failure = async { Err("no data plane".to_owned()) };
    host.surroundings.at(Step::RunAgent, failure);
    let request = host.init_request();
    host.does(async |owner| owner.init(request).await).unwrap();
    host.until(|membership| matches!(membership, Membership::Error(_)));
    assert!(is_error(&host, "the agent failed: no data plane"));
    assert_eq!(host.surroundings.agents(), (1, 1));
    host.does(async |owner| owner.try_again().await);
    assert!(manages(&host.membership()));
    assert_eq!(host.surroundings.agents(), (2, 1));
}

#[test]
fn failure_of_a_stopped_member_does_not_stop_the_next_one() {
    let mut host = TestHost::new();
    let failure = async { Err("no such address".to_owned()) };
    host.surroundings.at(Step::RunAgent, failure);
    let request = host.init_request();
    host.does(async |owner| owner.init(request).await).unwrap();
    let report = host.next_report();
    let same = AddressRequest {
        addresses: WantedAddresses::default(),
        remote_addrs: Vec::new(),
    };
    host.does(async |owner| {
        owner.set_address(same).await.unwrap();
        owner.recover_if_current(report).await;
    });
    assert!(manages(&host.membership()), "{:?}", host.membership());
    assert_eq!(host.surroundings.agents(), (2, 1));
}

#[test]
fn failed_manager_component_starts_again_while_the_tasks_go_on() {
    let mut host = TestHost::founder();
    let failure = Failure::managing("raft has failed".to_owned());
    host.does(async |owner| owner.recover(failure).await);
    assert!(
        is_error(&host, "raft has failed"),
        "{:?}",
        host.membership()
    );
    host.does(async |owner| {
        assert!(owner.retry_at.is_some());
        owner.try_again().await;
        assert!(owner.retry_at.is_none());
    });
    assert!(manages(&host.membership()));
    assert_eq!(host.surroundings.agents(), ONE_AGENT);
}

#[test]
fn sole_manager_starts_again_although_its_disk_is_full() {
    let mut host = TestHost::founder();
    host.surroundings.disk_is_full.store(true, Ordering::SeqCst);
    let failure = Failure::managing("raft has failed".to_owned());
    host.does(async |owner| owner.recover(failure).await);
    host.does(async |owner| owner.try_again().await);
    assert!(manages(&host.membership()));
}

#[test]
fn manager_with_a_full_disk_waits_for_room_while_the_tasks_go_on() {
    let founder = TestHost::founder();
    let mut host = TestHost::in_background();
    let request = host.join_request(&founder, Role::Manager);
    host.does(async |owner| owner.join(request).await).unwrap();
    let is_full = &Arc::clone(&host.surroundings).disk_is_full;
    is_full.store(true, Ordering::SeqCst);
    let failure = Failure::managing("raft has failed".to_owned());
    host.does(async |owner| owner.recover(failure).await);
    assert!(
        is_error(&host, "the disk is full"),
        "{:?}",
        host.membership()
    );
    // Nothing is even tried without room: the log would be opened, and fail again.
    host.does(async |owner| owner.try_again().await);
    assert!(
        is_error(&host, "the disk is full"),
        "{:?}",
        host.membership()
    );
    is_full.store(false, Ordering::SeqCst);
    host.does(async |owner| owner.try_again().await);
    assert!(manages(&host.membership()));
    assert_eq!(host.surroundings.agents(), ONE_AGENT);
}

#[test]
fn unusable_raft_log_is_replaced_by_joining_the_group_as_a_new_member() {
    let manager = TestHost::founder();
    let mut others = [TestHost::in_background(), TestHost::in_background()];
    for other in &mut others {
        let request = other.join_request(&manager, Role::Manager);
        other.does(async |owner| owner.join(request).await).unwrap();
    }
    let [_second, mut third] = others;
    let member = |host: &TestHost| {
        let node = host.stored().unwrap().node_id;
        let state = manager.state();
        state.node(&node).unwrap().manager.as_ref().unwrap().raft_id
    };
    let before = member(&third);
    let failure = Failure::Managing {
        reason: "an old copy".to_owned(),
        log_is_useless: true,
    };
    third.does(async |owner| {
        owner.recover(failure).await;
        owner.try_again().await;
    });
    assert!(manages(&third.membership()), "{:?}", third.membership());
    assert_ne!(member(&third), before);
    assert_eq!(third.surroundings.agents(), ONE_AGENT);
}
