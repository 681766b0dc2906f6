//! Another authority takes over while nodes and managers work.

use orch_core::objects::cluster::Rotation;
use orchd_trust::pki::rotation;

use super::sessions::link_with;
use super::*;
use orchd_link::renewal::Renewer;
use orchd_link::session::Link;

/// A node whose credentials are kept up to date.
struct Member {
    link: Link,
    latest: watch::Receiver<Arc<Credentials>>,
    _dir: tempfile::TempDir,
}

impl Member {
    fn start(
        credentials: watch::Sender<Arc<Credentials>>,
        manager: SocketAddr,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Self {
        let latest = credentials.subscribe();
        let link = session::open(link_with(credentials.subscribe(), manager), tasks, stop);
        let dir = tempfile::tempdir().unwrap();
        let renewer = Renewer {
            client: link.client.clone(),
            credentials,
            dir: dir.path().to_owned(),
            seal: orchd_trust::fixtures::seal(dir.path()),
            assignments: link.node.assignments.clone(),
            managers: vec![manager.to_string()],
            local: watch::channel(None).1,
            fault: watch::Sender::new(None),
        };
        tasks.spawn(stop.clone().run_until_cancelled_owned(renewer.run()));
        Self {
            link,
            latest,
            _dir: dir,
        }
    }

    /// Waits until it trusts this root and no other one.
    async fn trusts_only(&mut self, root: &Rotation) {
        let alone = std::slice::from_ref(&root.fingerprint);
        let updated = self.latest.wait_for(|own| own.tls_info().roots == alone);
        let updated = tokio::time::timeout(PATIENCE, updated).await;
        let tls = updated
            .expect("it arrives in time")
            .unwrap()
            .tls_info()
            .clone();
        assert_eq!(tls.issuer.as_ref(), Some(&root.fingerprint));
    }
}

async fn next_authority(server: &Server) -> Rotation {
    let state = server.manager.handle.state();
    let next = new_root(SystemTime::now()).unwrap();
    let manager = member(&server.root, MANAGER, Role::Manager);
    let rotation = rotation::prepare(state.cluster().unwrap(), next, &manager);
    rotation.await.unwrap()
}

async fn rotate(server: &Server, next: Rotation) {
    let begin = move |tx: &mut orch_core::store::Tx<'_>| {
        let cluster = tx.cluster().unwrap();
        let (version, spec) = (cluster.meta.version, cluster.spec.clone());
        let secrets = control::NewSecrets {
            rotation: Some(next),
            ..control::NewSecrets::default()
        };
        control::update_cluster(tx, version, spec, secrets)
    };
    server.manager.handle.write(begin).await.unwrap();
}

#[tokio::test]
async fn certificate_authority_is_replaced_without_ending_sessions() {
    let root = new_root(SystemTime::now()).unwrap();
    let credentials = |node, role| watch::Sender::new(Arc::new(member(&root, node, role)));
    let managing = credentials(MANAGER, Role::Manager);
    let working = credentials(WORKER, Role::Worker);
    let server = Server::start_with(TABLE, root.clone(), managing.subscribe()).await;
    let old_token = server.token(Role::Worker);
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let start = |credentials| Member::start(credentials, server.address, &tasks, &stop);
    let mut members = [start(managing), start(working)];
    for member in &mut members {
        let mut assignments = member.link.node.assignments.clone();
        assignments.wait_for(Option::is_some).await.unwrap();
    }
    // The second rotation begins before the first one has ended.
    rotate(&server, next_authority(&server).await).await;
    let newest = next_authority(&server).await;
    rotate(&server, newest.clone()).await;
    let [manager, worker] = &mut members;
    let (one, other) = (manager.link.client.clone(), worker.link.client.clone());
    tokio::select! {
        () = disconnected(&one) => panic!("the manager's own session ended"),
        () = disconnected(&other) => panic!("the worker's session ended"),
        () = async {
            manager.trusts_only(&newest).await;
            worker.trusts_only(&newest).await;
        } => {}
    }
    let state = server.manager.handle.state();
    let cluster = state.cluster().unwrap();
    assert_eq!(cluster.root_ca, newest.root_ca);
    assert_eq!(cluster.join_tokens, newest.join_tokens);
    let refused = join(&server, old_token).await;
    assert!(refused.contains("does not match fingerprint"), "{refused}");
    let (mut admission, _) = server.admission(Role::Worker).await;
    let admitted = admission.request(Availability::Active).await;
    let tls = admitted.unwrap().credentials.tls_info().clone();
    assert_eq!(tls.roots, [newest.fingerprint]);
    stop.cancel();
}

#[tokio::test]
async fn host_joins_with_the_old_token_while_the_authority_is_replaced() {
    let server = Server::start(TABLE).await;
    let token = server.token(Role::Worker);
    let next = next_authority(&server).await;
    rotate(&server, next.clone()).await;
    let admission = Admission::reach(vec![server.address], token).await;
    let admitted = admission.unwrap().0.request(Availability::Active).await;
    let credentials = admitted.unwrap().credentials;
    assert_eq!(credentials.tls_info().issuer, Some(next.fingerprint));
    assert_eq!(credentials.roots().len(), 2);
    // The manager's certificate is from before the rotation, and it accepts the new one.
    let heartbeat = "/orch.node.v1.Dispatcher/Heartbeat";
    let refused = server.refusal(tls::client(&credentials).unwrap(), heartbeat);
    assert_eq!(refused.await, Some(Code::NotFound));
}
