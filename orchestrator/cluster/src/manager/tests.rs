//! The leader's loop on real raft with a real log.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::atomic::Ordering;

use orch_core::base::ids::NodeId;
use orch_core::control;
use orch_core::objects::node::{Availability, NodeDescription, NodeState, Role};
use orch_core::objects::{Content, FileKind, FileSpec, Labels};

use super::fixtures::{MANAGER, TestManager};
use super::*;

fn admit(n: u128) -> impl FnOnce(&mut Tx<'_>) -> Result<(), ControlError> + Send + 'static {
    move |tx| {
        control::admit_node(
            tx,
            &NodeId::from_random(n),
            Role::Worker,
            Availability::Active,
        )
    }
}

fn rename(
    version: u64,
    name: &'static str,
) -> impl FnOnce(&mut Tx<'_>) -> Result<(), ControlError> + Send + 'static {
    move |tx| {
        let id = NodeId::from_random(1);
        let mut spec = tx.node(&id).unwrap().spec.clone();
        spec.name = Some(name.to_owned());
        control::update_node(tx, &id, version, spec, &Group::default())
    }
}

#[tokio::test]
async fn acknowledged_write_is_applied_and_survives_a_restart() {
    let manager = TestManager::plain().await;
    manager.handle.write(admit(1)).await.unwrap();
    assert!(
        manager
            .handle
            .state()
            .node(&NodeId::from_random(1))
            .is_some()
    );
    let manager = manager.restart().await;
    let state = manager.wait_for(|s| s.nodes().count() == 2).await;
    assert!(state.network_by_name("ingress").is_some());
}

/// On several threads, as in the daemon: the writer may be faster than the manager's own loop.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn write_succeeds_as_soon_as_the_manager_is_seen_to_lead() {
    for _ in 0..10 {
        TestManager::plain().await;
    }
}

#[tokio::test]
async fn a_refused_write_changes_nothing() {
    let manager = TestManager::plain().await;
    let before = manager.handle.state();
    let refused = manager
        .handle
        .write(|tx| {
            let manager = NodeId::from_random(MANAGER);
            let mut node = orch_core::objects::Node::clone(tx.node(&manager).unwrap());
            node.spec.name = Some("half".to_owned());
            tx.put(node);
            control::remove_node(tx, &NodeId::from_random(99), false)
        })
        .await;
    assert!(matches!(
        refused,
        Err(WriteError::Control(ControlError::NotFound { .. }))
    ));
    let node = manager
        .handle
        .state()
        .node(&NodeId::from_random(MANAGER))
        .cloned();
    assert_eq!(node, before.node(&NodeId::from_random(MANAGER)).cloned());
}

#[tokio::test]
async fn second_update_of_the_same_object_version_is_refused() {
    let manager = TestManager::plain().await;
    manager.handle.write(admit(1)).await.unwrap();
    let version = manager
        .handle
        .state()
        .node(&NodeId::from_random(1))
        .unwrap()
        .meta
        .version;
    let (first, second) = tokio::join!(
        manager.handle.write(rename(version, "first")),
        manager.handle.write(rename(version, "second")),
    );
    first.unwrap();
    assert!(matches!(
        second,
        Err(WriteError::Control(ControlError::OutOfSequence))
    ));
    let node = manager
        .handle
        .state()
        .node(&NodeId::from_random(1))
        .cloned()
        .unwrap();
    assert_eq!(node.spec.name.as_deref(), Some("first"));
}

#[tokio::test]
async fn changes_are_refused_while_the_disk_is_full() {
    let manager = TestManager::plain().await;
    let before = manager.handle.state();
    manager.free.store(3 << 20, Ordering::Relaxed);
    let refused = manager.handle.write(admit(1)).await.unwrap_err();
    assert!(refused.to_string().contains("3 MiB free"), "{refused}");
    assert_eq!(manager.handle.state(), before);
    // The sessions survive, because the manager continues to lead.
    let opened = SessionEvent::Opened {
        node: NodeId::from_random(MANAGER),
        session: "s".to_owned(),
    };
    manager.handle.session(opened).await;
    manager.handle.write(admit(1)).await.unwrap_err();
    let (reply, alive) = oneshot::channel();
    let beat = SessionEvent::Beat {
        node: NodeId::from_random(MANAGER),
        session: "s".to_owned(),
        alive: reply,
    };
    manager.handle.session(beat).await;
    assert_eq!(alive.await, Ok(true));
    manager.free.store(u64::MAX, Ordering::Relaxed);
    manager.handle.write(admit(1)).await.unwrap();
    assert_eq!(manager.handle.state().nodes().count(), 2);
}

/// A node at 192.0.2.1 with a session.
async fn with_session(manager: &TestManager, session: &str) -> NodeId {
    let node = NodeId::from_random(1);
    manager.handle.write(admit(1)).await.unwrap();
    let opened = SessionEvent::Opened {
        node: node.clone(),
        session: session.to_owned(),
    };
    manager.handle.session(opened).await;
    let of = node.clone();
    let address = "192.0.2.1".parse().unwrap();
    manager
        .handle
        .write(move |tx| control::open_session(tx, &of, NodeDescription::default(), address))
        .await
        .unwrap();
    node
}

/// Waits until the node has this state and this message.
async fn wait_for_health(manager: &TestManager, node: &NodeId, state: NodeState, why: &str) {
    let is_so = |s: &State| {
        let status = s.node(node).map(|n| &n.status);
        status.is_some_and(|status| status.state == state && status.message == why)
    };
    manager.wait_for(is_so).await;
}

#[tokio::test]
async fn node_without_heartbeats_is_down() {
    let manager = TestManager::plain().await;
    let node = with_session(&manager, "s").await;
    for (session, alive) in [("s", true), ("another", false)] {
        let (reply, answer) = oneshot::channel();
        let session = session.to_owned();
        let beat = SessionEvent::Beat {
            node: node.clone(),
            session,
            alive: reply,
        };
        manager.handle.session(beat).await;
        assert_eq!(answer.await, Ok(alive));
    }
    wait_for_health(&manager, &node, NodeState::Ready, "").await;
    wait_for_health(&manager, &node, NodeState::Down, "heartbeat failure").await;
}

#[tokio::test]
async fn node_whose_host_does_not_answer_is_unreachable_and_then_down() {
    let manager = TestManager::plain().await;
    let node = with_session(&manager, "s").await;
    let broken = |session: &str| SessionEvent::Broken {
        node: node.clone(),
        session: session.to_owned(),
    };
    let host: IpAddr = "192.0.2.1".parse().unwrap();
    let silent = "host does not answer";
    manager.silent.send_replace([host].into());
    // The end of an older session of the node changes nothing.
    manager.handle.session(broken("r")).await;
    manager.handle.session(broken("s")).await;
    wait_for_health(&manager, &node, NodeState::Unreachable, silent).await;
    manager.silent.send_replace(BTreeSet::new());
    wait_for_health(&manager, &node, NodeState::Ready, "").await;
    manager.silent.send_replace([host].into());
    wait_for_health(&manager, &node, NodeState::Unreachable, silent).await;
    wait_for_health(&manager, &node, NodeState::Down, silent).await;
}

#[tokio::test]
async fn simultaneous_large_writes_are_split_into_several_entries() {
    let manager = TestManager::plain().await;
    let before = manager.handle.state().version();
    let writes = (0..8).map(|n| {
        let name = format!("config-{n}");
        manager.handle.write(move |tx| {
            let spec = FileSpec {
                name,
                labels: Labels::new(),
                data: Content(vec![0; 400 << 10]),
                is_template: false,
            };
            control::create_file(tx, FileKind::Config, spec)
        })
    });
    for outcome in futures_util::future::join_all(writes).await {
        outcome.unwrap();
    }
    let entries = manager.handle.state().version() - before;
    assert!(entries >= 3, "{entries} entries of more than 1 MiB");
}
