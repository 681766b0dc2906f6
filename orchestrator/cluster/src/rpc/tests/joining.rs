//! A host whose connection breaks while it joins still becomes exactly one node.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;

/// What a [`Way`] lets through.
#[derive(Clone, Copy, PartialEq)]
enum Carries {
    Everything,
    /// Only what the client sends.
    Questions,
    /// New connections are refused.
    Nothing,
}

/// A proxy in front of a server, whose connections can break.
struct Way {
    address: SocketAddr,
    state: watch::Sender<Carries>,
    refused: watch::Receiver<usize>,
}

impl Way {
    async fn to(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = watch::Sender::new(Carries::Everything);
        let (refusing, refused) = watch::channel(0);
        let carrying = state.clone();
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                if *carrying.borrow() == Carries::Nothing {
                    refusing.send_modify(|refused| *refused += 1);
                    continue;
                }
                let far = TcpStream::connect(server).await.unwrap();
                tokio::spawn(carry(near, far, carrying.subscribe()));
            }
        });
        Self {
            address,
            state,
            refused,
        }
    }

    /// Ends the existing connections; new ones work.
    fn cut(&self) {
        self.state.send_replace(Carries::Everything);
    }
}

async fn carry(near: TcpStream, far: TcpStream, mut state: watch::Receiver<Carries>) {
    let (mut client, mut to_client) = near.into_split();
    let (mut server, mut to_server) = far.into_split();
    let begun = *state.borrow_and_update();
    assert!(begun == Carries::Everything);
    let current = state.clone();
    let questions = tokio::io::copy(&mut client, &mut to_server);
    let answers = async {
        let mut bytes = [0; 4096];
        while let Ok(length @ 1..) = server.read(&mut bytes).await {
            if *current.borrow() == Carries::Everything
                && to_client.write_all(&bytes[..length]).await.is_err()
            {
                return;
            }
        }
    };
    let cut = async {
        // Every change ends the connection, except the one to `Questions`.
        while state.changed().await.is_ok() && *state.borrow() == Carries::Questions {}
    };
    tokio::select! {
        _ = questions => {}
        () = answers => {}
        () = cut => {}
    }
}

async fn reach(server: &Server, way: &Way) -> Admission {
    let reached = Admission::reach(vec![way.address], server.token(Role::Worker));
    reached.await.unwrap().0
}

#[tokio::test]
async fn joining_host_connects_again_after_its_connection_was_lost() {
    let server = Server::start(TABLE).await;
    let way = Way::to(server.address).await;
    let mut admission = reach(&server, &way).await;
    way.cut();
    let admitted = admission.request(Availability::Active).await.unwrap();
    let state = server.manager.handle.state();
    let node = &admitted.credentials.identity().node;
    assert!(state.node(node).is_some());
}

#[tokio::test]
async fn joining_host_waits_for_a_manager_that_restarts() {
    let server = Server::start(TABLE).await;
    let mut way = Way::to(server.address).await;
    let mut admission = reach(&server, &way).await;
    way.state.send_replace(Carries::Nothing);
    let started = async {
        way.refused.wait_for(|refused| *refused > 1).await.unwrap();
        way.cut();
    };
    let (admitted, ()) = tokio::join!(admission.request(Availability::Active), started);
    assert!(admitted.is_ok());
}

#[tokio::test]
async fn joining_host_that_repeats_its_request_becomes_only_one_node() {
    let server = Server::start(TABLE).await;
    let way = Way::to(server.address).await;
    let mut admission = reach(&server, &way).await;
    let before = server.manager.handle.state().nodes().count();
    way.state.send_replace(Carries::Questions);
    let mut states = server.manager.handle.watch();
    let broken = async {
        let joined = states.wait_for(|state| state.nodes().count() > before);
        joined.await.unwrap();
        way.cut();
    };
    let (admitted, ()) = tokio::join!(admission.request(Availability::Active), broken);
    let state = server.manager.handle.state();
    assert!(
        state
            .node(&admitted.unwrap().credentials.identity().node)
            .is_some()
    );
    assert_eq!(state.nodes().count(), before + 1);
}

#[tokio::test]
async fn changed_engine_settings_are_reported_during_a_session() {
    let server = Server::start(TABLE).await;
    let stop = CancellationToken::new();
    let worker = member(&server.root, WORKER, Role::Worker);
    let config = super::sessions::link_config(worker, server.address);
    let mut link = session::open(config, &TaskTracker::new(), &stop);
    link.node
        .assignments
        .wait_for(Option::is_some)
        .await
        .unwrap();
    let changed = NodeDescription {
        engine_labels: [("disk".to_owned(), "ssd".to_owned())].into(),
        ..NodeDescription::default()
    };
    link.client.report_host(&changed).await.unwrap();
    let state = server.manager.handle.state();
    let known = state.node(&NodeId::from_random(WORKER)).unwrap();
    let known = known.description.as_ref().unwrap();
    assert_eq!(known.engine_labels, changed.engine_labels);
    stop.cancel();
}
