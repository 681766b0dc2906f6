//! Hosts with a copy of another one's state folder.

use orch_core::cluster::dispatch::Claimant;
use orch_core::objects::node::HostIdentity;

use super::sessions::link_config;
use super::*;
use orchd_link::session::{Fault, Link};
use orchd_link::standing::{self, Standing};

fn host(machine: &str) -> HostIdentity {
    HostIdentity {
        machine: machine.to_owned(),
        ..HostIdentity::default()
    }
}

/// A worker on a host.
fn open(server: &Server, machine: &'static str, stop: &CancellationToken) -> Link {
    let credentials = member(&server.root, WORKER, Role::Worker);
    let LinkConfig {
        credentials,
        address,
        managers,
        local,
        tick,
        ..
    } = link_config(credentials, server.address);
    let describe = move || {
        std::future::ready(Ok::<_, RpcError>(NodeDescription {
            hostname: machine.to_owned(),
            host: host(machine),
            ..NodeDescription::default()
        }))
    };
    let config = LinkConfig {
        partial_description: NodeDescription::default(),
        saved: None,
        credentials,
        address,
        managers,
        local,
        tick,
        describe,
    };
    session::open(config, &TaskTracker::new(), stop)
}

#[tokio::test]
async fn copy_of_a_host_is_refused_and_the_original_keeps_its_session() {
    let server = Server::start(TABLE).await;
    let stop = CancellationToken::new();
    let mut original = open(&server, "original", &stop);
    let session = original.node.assignments.wait_for(Option::is_some);
    assert!(session.await.is_ok());
    let mut copy = open(&server, "copy", &stop);
    let fault = copy.fault.wait_for(Option::is_some);
    let fault = tokio::time::timeout(PATIENCE, fault).await.unwrap();
    let Some(Fault::Copy(reason)) = fault.unwrap().clone() else {
        panic!("it is a copy");
    };
    for words in ["original at 127.0.0.2", "swarm leave --force"] {
        assert!(reason.contains(words), "{reason}");
    }
    assert_eq!(*original.fault.borrow(), None);
    original
        .client
        .acknowledge(&sessions::in_force(1))
        .await
        .unwrap();
    stop.cancel();
}

#[tokio::test]
async fn manager_learns_from_the_others_whether_its_host_is_a_copy_or_a_replacement() {
    let server = Server::start(TABLE).await;
    let credentials = member(&server.root, WORKER, Role::Worker);
    let ask = async |machine: &str| {
        let claimant = Claimant {
            host: host(machine),
            address: "127.0.0.2".parse().unwrap(),
        };
        standing::ask(&credentials, &[server.address], &claimant).await
    };
    assert_eq!(ask("original").await.unwrap(), Standing::Known);
    let stop = CancellationToken::new();
    let mut original = open(&server, "original", &stop);
    let session = original.node.assignments.wait_for(Option::is_some);
    assert!(session.await.is_ok());
    assert_eq!(ask("original").await.unwrap(), Standing::Known);
    let refused = ask("copy").await.unwrap_err().to_string();
    assert!(refused.contains("earlier host"), "{refused}");
    // Now the cluster has stored the ids of the host that the manager ran on before.
    let before = NodeDescription {
        host: host("before"),
        ..NodeDescription::default()
    };
    let open = move |tx: &mut orch_core::store::Tx<'_>| {
        let address = "127.0.0.2".parse().unwrap();
        control::open_session(tx, &NodeId::from_random(WORKER), before, address)
    };
    server.manager.handle.write(open).await.unwrap();
    assert_eq!(ask("original").await.unwrap(), Standing::Replaces);
    // Without another manager to ask, the host counts as the manager.
    let copy = Claimant {
        host: host("copy"),
        address: "127.0.0.2".parse().unwrap(),
    };
    let alone = standing::ask(&credentials, &[], &copy).await;
    assert_eq!(alone.unwrap(), Standing::Known);
    stop.cancel();
}
