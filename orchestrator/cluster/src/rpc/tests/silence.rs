//! A node and a manager that does not answer any more.

use super::sessions::{in_force, link_config};
use super::*;

/// Forwards one connection at a time to a manager. After `silence` is cancelled, it forwards
/// nothing, and keeps the connection open.
struct Relay {
    address: SocketAddr,
    silence: CancellationToken,
}

impl Relay {
    async fn to(manager: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.3:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let silence = CancellationToken::new();
        let silenced = silence.clone();
        tokio::spawn(async move {
            loop {
                let (mut node, _) = listener.accept().await.unwrap();
                let mut manager = tokio::net::TcpStream::connect(manager).await.unwrap();
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut node, &mut manager) => {}
                    // Both connections stay open.
                    () = silenced.cancelled() => std::future::pending().await,
                }
            }
        });
        Self { address, silence }
    }
}

#[tokio::test]
async fn session_ends_only_when_the_manager_stops_answering() {
    // This manager probes nodes every 10 s. So the node receives nothing and has to ask.
    let root = new_root(SystemTime::now()).unwrap();
    let digest = RootCertificate::from_pem(&root.certificate_pem)
        .unwrap()
        .digest();
    let rarely = Duration::from_secs(1);
    let manager = TestManager::ticking(rarely, root.clone(), new_tokens(digest)).await;
    let credentials = lasting(member(&root, MANAGER, Role::Manager));
    let server = Server::of(TABLE, manager, root, credentials).await;
    let relay = Relay::to(server.address).await;
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let worker = member(&server.root, WORKER, Role::Worker);
    let tick = Duration::from_millis(100);
    let config = LinkConfig {
        tick,
        ..link_config(worker, relay.address)
    };
    let link = session::open(config, &tasks, &stop);
    link.client.acknowledge(&in_force(1)).await.unwrap();
    // It asks after 20 ticks, and would give up after 32.
    let given_up = tokio::time::timeout(tick * 40, disconnected(&link.client)).await;
    assert!(given_up.is_err(), "the manager would have answered");
    relay.silence.cancel();
    // Sooner than by the connection's own probes.
    let noticed = tokio::time::timeout(tick * 50, disconnected(&link.client)).await;
    noticed.expect("the node notices that nobody answers");
    stop.cancel();
}
