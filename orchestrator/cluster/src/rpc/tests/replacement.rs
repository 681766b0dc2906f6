//! Nodes whose certificates ended while their hosts were off.

use orchd_trust::pki::credentials::Credentials;

use super::*;
use orchd_link::renewal::Renewer;

/// A node that gets its certificates from these managers.
struct Returning {
    latest: watch::Receiver<Arc<Credentials>>,
    fault: watch::Receiver<Option<String>>,
    dir: tempfile::TempDir,
}

impl Returning {
    fn start(old: Credentials, manager: SocketAddr, local: LocalManager) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let seal = orchd_trust::fixtures::seal(dir.path());
        old.save(dir.path(), &seal).unwrap();
        let credentials = watch::Sender::new(Arc::new(old));
        let latest = credentials.subscribe();
        let fault = watch::Sender::new(None);
        let faults = fault.subscribe();
        let renewer = Renewer {
            client: ManagerClient::new(watch::channel(None).1, credentials.subscribe()),
            credentials,
            dir: dir.path().to_owned(),
            seal,
            assignments: watch::channel(None).1,
            managers: vec![manager.to_string()],
            local,
            fault,
        };
        tokio::spawn(renewer.run());
        Self {
            latest,
            fault: faults,
            dir,
        }
    }

    async fn certified(mut self) -> Arc<Credentials> {
        let is_valid = |c: &Arc<Credentials>| c.check_validity(SystemTime::now()).is_ok();
        let certified = tokio::time::timeout(PATIENCE, self.latest.wait_for(is_valid));
        Arc::clone(&*certified.await.expect("it gets a certificate").unwrap())
    }

    async fn refusal(mut self) -> String {
        let refused = tokio::time::timeout(PATIENCE, self.fault.wait_for(Option::is_some));
        let refused = refused.await.expect("it knows why it gets none");
        refused.unwrap().clone().unwrap()
    }
}

fn nowhere() -> LocalManager {
    watch::channel(None).1
}

fn of_server(server: &Server) -> LocalManager {
    watch::channel(Some(Arc::new(server.manager.handle.clone()) as _)).1
}

#[tokio::test]
async fn worker_with_an_expired_certificate_gets_a_new_one() {
    let server = Server::start(TABLE).await;
    let old = expired(&server.root, WORKER, Role::Worker);
    let identity = old.identity().clone();
    let worker = Returning::start(old, server.address, nowhere());
    let new = worker.certified().await;
    assert_eq!(*new.identity(), identity);
    let heartbeat = "/orch.node.v1.Dispatcher/Heartbeat";
    let refused = server.refusal(tls::client(&new).unwrap(), heartbeat).await;
    assert_eq!(
        refused,
        Some(Code::NotFound),
        "the call reaches the service"
    );
}

#[tokio::test]
async fn expired_certificate_is_not_replaced_for_a_removed_node_or_an_older_key() {
    let server = Server::start(TABLE).await;
    let removed = expired(&server.root, 999, Role::Worker);
    let refusal = Returning::start(removed, server.address, nowhere()).refusal();
    assert!(refusal.await.contains("was removed"), "it is no member");

    let (stolen, latest) = (
        expired(&server.root, WORKER, Role::Worker),
        expired(&server.root, WORKER, Role::Worker),
    );
    let description = NodeDescription {
        tls: Some(latest.tls_info().clone()),
        ..NodeDescription::default()
    };
    let open = move |tx: &mut orch_core::store::Tx<'_>| {
        let address = "192.0.2.1".parse().unwrap();
        control::open_session(tx, &NodeId::from_random(WORKER), description, address)
    };
    server.manager.handle.write(open).await.unwrap();
    let thief = Returning::start(stolen, server.address, nowhere());
    let refusal = thief.refusal().await;
    assert!(refusal.contains("newer certificate"), "{refusal}");
    Returning::start(latest, server.address, nowhere())
        .certified()
        .await;
    // This manager has never reported its key, so it is unknown whether it is the latest.
    let manager = expired(&server.root, MANAGER, Role::Manager);
    let refusal = Returning::start(manager, server.address, nowhere()).refusal();
    let refusal = refusal.await;
    assert!(refusal.contains("newer certificate"), "{refusal}");
}

#[tokio::test]
async fn sole_manager_signs_its_own_certificate_and_a_removed_one_does_not() {
    let root = new_root(SystemTime::now() - YEAR).unwrap();
    let (old, credentials) = (
        expired(&root, MANAGER, Role::Manager),
        watch::Sender::new(Arc::new(expired(&root, MANAGER, Role::Manager))),
    );
    let server = Server::start_with(TABLE, root, credentials.subscribe()).await;
    let local = || of_server(&server);
    let new = Returning::start(old, server.address, local()).certified();
    credentials.send_replace(new.await);
    // With its new certificate, the manager answers other nodes again.
    let worker = expired(&server.root, WORKER, Role::Worker);
    Returning::start(worker, server.address, nowhere())
        .certified()
        .await;
    // This manager has the authority's key, but signs its own certificate only if no other manager
    // decides.
    let removed = expired(&server.root, 999, Role::Manager);
    let refusal = Returning::start(removed, server.address, local()).refusal();
    assert!(refusal.await.contains("was removed"), "it is no member");
}

#[tokio::test]
async fn certificate_that_is_not_valid_yet_is_kept_on_disk_and_replaced_only_in_memory() {
    let (now, root) = (SystemTime::now(), new_root(SystemTime::now()).unwrap());
    let ahead = || issue(&root, CLUSTER, MANAGER, Role::Manager, now + YEAR, YEAR);
    let own = lasting(ahead());
    let server = Server::start_with(TABLE, root.clone(), own).await;
    let local = of_server(&server);
    let mut node = Returning::start(ahead(), server.address, local);
    let is_valid = |c: &Arc<Credentials>| c.check_validity(SystemTime::now()).is_ok();
    let certified = tokio::time::timeout(PATIENCE, node.latest.wait_for(is_valid)).await;
    drop(certified.expect("it works meanwhile").unwrap());
    let seal = orchd_trust::fixtures::seal(node.dir.path());
    let kept = Credentials::load(node.dir.path(), &seal).unwrap();
    assert!(
        kept.lifetime().unwrap().start > now,
        "the clock may soon be right"
    );
}
