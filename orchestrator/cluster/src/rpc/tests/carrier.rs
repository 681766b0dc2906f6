//! Raft's messages on their way to another manager, and what raft learns if they do not arrive.

use futures_util::FutureExt as _;
use orch_core::cluster::consensus::{Entry, Input, Message, MessageType};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_util::sync::DropGuard;

use super::*;
use crate::manager::ManagerAddresses;
use crate::raft::Transport as _;
use crate::rpc::carrier::{Carrier, Inbound, LocalManager};

/// Raft's id of the other manager.
const OTHER: u64 = 2;

/// A carrier that knows the other manager's address. It ends with the guard.
fn carrier(root: &RootCa, other: SocketAddr) -> (Carrier, DropGuard) {
    let myself = LocalManager {
        id: 1,
        address: "127.0.0.1:2377".parse().unwrap(),
        credentials: lasting(member(root, MANAGER, Role::Manager)),
    };
    let addresses = ManagerAddresses::new(watch::channel(State::default()).1);
    addresses.record(OTHER, other);
    let stop = CancellationToken::new();
    let (carrier, _) = Carrier::new(myself, addresses, stop.clone());
    (carrier, stop.drop_guard())
}

/// The first event after a message to the manager at `address`.
async fn first_event(address: SocketAddr) -> Input {
    let root = new_root(SystemTime::now()).unwrap();
    let (mut carrier, _stopped) = carrier(&root, address);
    carrier.send(Message {
        to: OTHER,
        ..Message::default()
    });
    tokio::time::timeout(PATIENCE, carrier.receive())
        .await
        .unwrap()
}

#[tokio::test]
async fn manager_counts_as_ended_when_its_host_refuses_connections() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    assert_eq!(first_event(address).await, Input::Ended(OTHER));
}

#[tokio::test]
async fn manager_that_closes_a_connection_counts_as_unreachable_only() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            drop(connection);
        }
    });
    assert_eq!(first_event(address).await, Input::Unreachable(OTHER));
}

/// Forwards connections to a manager, but only the first 256 KiB of each, so that large entries
/// never arrive completely.
async fn narrow_relay(manager: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.3:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((sender, _)) = listener.accept().await {
            let manager = TcpStream::connect(manager).await.unwrap();
            tokio::spawn(async move {
                let (sent, mut answers) = sender.into_split();
                let (mut answered, mut taken) = manager.into_split();
                let mut sent = sent.take(256 << 10);
                let there = tokio::io::copy(&mut sent, &mut taken);
                // Both connections stay open.
                tokio::join!(there, tokio::io::copy(&mut answered, &mut answers))
            });
        }
    });
    address
}

/// A manager that takes messages of others, its address, and the messages that have arrived.
async fn receiver(root: &RootCa) -> (TestManager, SocketAddr, mpsc::Receiver<Inbound>) {
    let manager = TestManager::plain().await;
    let credentials = lasting(member(root, MANAGER + 1, Role::Manager));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (inbox, arrived) = mpsc::channel(1);
    let (handle, stop) = (manager.handle.clone(), manager.stop.clone());
    tokio::spawn(async move {
        let serving = server::serve(listener, credentials, handle, inbox, stop);
        serving.await.unwrap();
    });
    (manager, address, arrived)
}

#[tokio::test]
async fn heartbeat_does_not_wait_for_large_entries() {
    let root = new_root(SystemTime::now()).unwrap();
    let (_manager, address, mut arrived) = receiver(&root).await;
    let (mut carrier, _stopped) = carrier(&root, narrow_relay(address).await);
    let entry = Entry {
        data: vec![0; 4 << 20].into(),
        ..Entry::default()
    };
    let mut entries = Message {
        to: OTHER,
        from: 1,
        ..Message::default()
    };
    let mut heartbeat = entries.clone();
    entries.set_msg_type(MessageType::MsgAppend);
    entries.set_entries(vec![entry].into());
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    carrier.send(entries);
    carrier.send(heartbeat.clone());
    let first = tokio::time::timeout(PATIENCE, arrived.recv()).await;
    assert_eq!(first.unwrap().unwrap().message, heartbeat);
}

#[tokio::test]
async fn many_small_messages_to_a_slow_manager_do_not_end_its_connection() {
    let root = new_root(SystemTime::now()).unwrap();
    let (_manager, address, mut arrived) = receiver(&root).await;
    let (mut carrier, _stopped) = carrier(&root, address);
    let mut heartbeat = Message {
        to: OTHER,
        from: 1,
        ..Message::default()
    };
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    // The manager takes one of 1,000 messages meanwhile.
    for number in 0..20_000 {
        carrier.send(heartbeat.clone());
        if number % 1000 == 0 {
            let taken = tokio::time::timeout(PATIENCE, arrived.recv()).await;
            assert_eq!(taken.unwrap().unwrap().message, heartbeat);
        }
    }
    let lost = carrier.receive().now_or_never();
    assert_eq!(lost, None);
}
