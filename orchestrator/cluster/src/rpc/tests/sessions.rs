//! A node and its manager: assignments, reports, and which managers a node trusts.

use std::io;

use orch_core::networking::network::Protocol;
use orch_core::objects::ClusterSpec;
use orch_core::objects::service::{PortConfig, PublishMode};
use orch_core::store::Tx;
use orch_proto::HeartbeatRequest;

use super::*;
use orchd_link::client::dispatcher as link_client;
use orchd_link::leader_search::LeaderSearch;
use orchd_link::renewal::Renewer;
use orchd_link::session::Fault;

pub(super) fn in_force(version: u64) -> Acknowledgement {
    Acknowledgement {
        version,
        live: Some(Default::default()),
    }
}

pub(super) fn link_config(
    credentials: Credentials,
    manager: SocketAddr,
) -> LinkConfig<impl Fn() -> std::future::Ready<Result<NodeDescription, RpcError>>> {
    link_with(lasting(credentials), manager)
}

pub(super) fn link_with(
    credentials: watch::Receiver<Arc<Credentials>>,
    manager: SocketAddr,
) -> LinkConfig<impl Fn() -> std::future::Ready<Result<NodeDescription, RpcError>>> {
    LinkConfig {
        partial_description: NodeDescription::default(),
        saved: None,
        credentials,
        address: "127.0.0.2:2377".parse().unwrap(),
        managers: vec![manager.to_string()],
        local: watch::channel(None).1,
        tick: Duration::from_millis(50),
        describe: || {
            let hostname = "w1".to_owned();
            std::future::ready(Ok(NodeDescription {
                hostname,
                ..NodeDescription::default()
            }))
        },
    }
}

#[tokio::test]
async fn manager_with_an_expired_certificate_is_not_trusted() {
    let server = Server::start_as(TABLE, |root| expired(root, MANAGER, Role::Manager)).await;
    let before = server.manager.handle.state();
    let worker = tls::client(&member(&server.root, WORKER, Role::Worker)).unwrap();
    let as_member = server.call(worker, TABLE[0].0).await.unwrap_err();
    let as_joining = join(&server, server.token(Role::Worker)).await;
    for error in [as_member.to_string(), as_joining] {
        assert!(error.contains("certificate has expired"), "{error}");
        assert!(error.contains(&server.address.to_string()), "{error}");
    }
    assert_eq!(server.manager.handle.state(), before);
}

#[tokio::test]
async fn manager_of_another_authority_is_not_trusted_by_members() {
    let foreign_root = new_root(SystemTime::now()).unwrap();
    let foreign = |_: &RootCa| member(&foreign_root, MANAGER, Role::Manager);
    let server = Server::start_as(TABLE, foreign).await;
    let worker = tls::client(&member(&server.root, WORKER, Role::Worker)).unwrap();
    let error = server.call(worker, TABLE[0].0).await.unwrap_err();
    let words = error.to_string();
    assert!(matches!(error, RpcError::Untrusted { .. }), "{words}");
    assert!(words.contains("not issued by this swarm's CA"), "{words}");
}

#[tokio::test]
async fn removed_node_gets_the_reason_for_its_refusal() {
    let server = Server::start(TABLE).await;
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let removed = member(&server.root, 999, Role::Worker);
    let mut link = session::open(link_config(removed, server.address), &tasks, &stop);
    let fault = link.fault.wait_for(Option::is_some);
    let fault = tokio::time::timeout(PATIENCE, fault).await.unwrap();
    let Some(Fault::Refused(reason)) = fault.unwrap().clone() else {
        panic!("it may ask again");
    };
    assert!(reason.contains("was removed from this swarm"), "{reason}");
    stop.cancel();
}

pub(super) fn web() -> ServiceSpec {
    ServiceSpec {
        name: "web".to_owned(),
        labels: Default::default(),
        task: TaskSpec {
            container: ContainerSpec {
                image: "web:1".to_owned(),
                ..ContainerSpec::default()
            },
            ..TaskSpec::default()
        },
        mode: ServiceMode::Replicated { replicas: 1 },
        networks: Vec::new(),
        update: None,
        rollback: None,
        endpoint: EndpointSpec {
            ports: vec![PortConfig {
                name: String::new(),
                protocol: Protocol::Tcp,
                target: 80,
                published: Some(8080),
                mode: PublishMode::Ingress,
            }],
            ..EndpointSpec::default()
        },
    }
}

#[tokio::test]
async fn task_is_stopped_only_after_all_nodes_stopped_sending_clients_to_it() {
    let server = Server::start(TABLE).await;
    let manager = &server.manager.handle;
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let worker = member(&server.root, WORKER, Role::Worker);
    let link = session::open(link_config(worker, server.address), &tasks, &stop);
    let mut assignments = link.node.assignments.clone();
    let mut assignment_where = async |condition: fn(&Assignment) -> bool| {
        let met = assignments.wait_for(|a| a.as_ref().is_some_and(condition));
        let met = tokio::time::timeout(PATIENCE, met).await.unwrap();
        met.unwrap().clone().unwrap()
    };
    let service = manager
        .write(|tx| control::create_service(tx, web()))
        .await
        .unwrap();
    let task = assignment_where(|a| a.tasks.len() == 1)
        .await
        .tasks
        .remove(0);
    let task = Arc::unwrap_or_clone(task);
    let status = TaskStatus {
        state: TaskState::Running,
        ..task.status
    };
    let report = TaskReport {
        id: task.id,
        status,
    };
    link.node.reports.send(report).await.unwrap();
    assignment_where(|a| a.network.frontends.values().any(|p| !p.backends.is_empty())).await;
    manager
        .write(move |tx| control::remove_service(tx, &service))
        .await
        .unwrap();
    // No node has acknowledged this version yet.
    let held =
        assignment_where(|a| a.network.frontends.values().all(|p| p.backends.is_empty())).await;
    assert_eq!(held.tasks[0].desired, DesiredState::Running);
    link.client
        .acknowledge(&in_force(held.version))
        .await
        .unwrap();
    let stopped = assignment_where(|a| a.tasks[0].desired == DesiredState::Remove).await;
    assert_eq!(stopped.network.frontends, held.network.frontends);
    stop.cancel();
}

/// `swarm update`
async fn change_settings(server: &Server, change: impl FnOnce(&mut ClusterSpec) + Send + 'static) {
    let update = move |tx: &mut Tx<'_>| {
        let cluster = tx.cluster().unwrap();
        let (version, mut spec) = (cluster.meta.version, cluster.spec.clone());
        change(&mut spec);
        control::update_cluster(tx, version, spec, Default::default())
    };
    server.manager.handle.write(update).await.unwrap();
}

#[tokio::test]
async fn node_sends_a_heartbeat_at_once_after_its_period_changed() {
    const HOUR: Duration = Duration::from_secs(3600);
    let server = Server::start(TABLE).await;
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let config = link_config(member(&server.root, WORKER, Role::Worker), server.address);
    let mut link = session::open(config, &tasks, &stop);
    // Every heartbeat reports the offset of the manager's clock.
    let mut beat = async || {
        let beat = tokio::time::timeout(PATIENCE, link.clock.changed()).await;
        beat.unwrap().unwrap();
    };
    beat().await;
    for period in [HOUR, 2 * HOUR] {
        change_settings(&server, move |spec| spec.heartbeat_period = period).await;
        beat().await;
    }
    stop.cancel();
}

#[tokio::test]
async fn node_is_ready_and_gets_assignments_in_its_session_and_is_down_after_leaving() {
    let server = Server::start(TABLE).await;
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let config = link_config(member(&server.root, WORKER, Role::Worker), server.address);
    let link = session::open(config, &tasks, &stop);
    let mut assignments = link.node.assignments.clone();
    let first = assignments
        .wait_for(Option::is_some)
        .await
        .unwrap()
        .clone()
        .unwrap();
    assert!(first.tasks.is_empty());
    let node = NodeId::from_random(WORKER);
    let status = |s: &State| s.node(&node).map(|n| n.status.state);
    let state = server
        .manager
        .wait_for(|s| status(s) == Some(NodeState::Ready))
        .await;
    let joined = state.node(&node).unwrap();
    assert_eq!(joined.description.as_ref().unwrap().hostname, "w1");
    assert_eq!(joined.status.address, Some("127.0.0.2".parse().unwrap()));
    assert_eq!(link.managers.borrow().len(), 1);
    // A report about an unknown task is accepted and changes nothing.
    let report = TaskReport {
        id: TaskId::from_random(5),
        status: TaskStatus::new(TaskState::Running, Timestamp::default(), ""),
    };
    link.node.reports.send(report).await.unwrap();
    link.client
        .acknowledge(&in_force(first.version))
        .await
        .unwrap();
    link.client.leave().await.unwrap();
    server
        .manager
        .wait_for(|s| status(s) == Some(NodeState::Down))
        .await;
    stop.cancel();
    tasks.close();
    tasks.wait().await;
}

#[tokio::test]
async fn link_reconnects_after_its_manager_was_away() {
    let root = new_root(SystemTime::now()).unwrap();
    // No server listens at this address yet.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let config = link_config(member(&root, WORKER, Role::Worker), address);
    let link = session::open(config, &tasks, &stop);
    let digest = RootCertificate::from_pem(&root.certificate_pem)
        .unwrap()
        .digest();
    let manager = TestManager::start(root.clone(), new_tokens(digest)).await;
    let admitted = |tx: &mut orch_core::store::Tx<'_>| {
        let worker = NodeId::from_random(WORKER);
        control::admit_node(tx, &worker, Role::Worker, Availability::Active)
    };
    manager.handle.write(admitted).await.unwrap();
    for _ in 0..2 {
        let serving = CancellationToken::new();
        let listener = TcpListener::bind(address).await.unwrap();
        let credentials = member(&root, MANAGER, Role::Manager);
        let (handle, token) = (manager.handle.clone(), serving.clone());
        let credentials = lasting(credentials);
        let server = tokio::spawn(async move {
            server::serve(listener, credentials, handle, unread_inbox(), token).await
        });
        // The call waits for the connection.
        link.client.acknowledge(&in_force(1)).await.unwrap();
        serving.cancel();
        server.await.unwrap().unwrap();
        let gone = disconnected(&link.client);
        tokio::time::timeout(PATIENCE, gone)
            .await
            .expect("the link notices");
    }
    stop.cancel();
}

#[tokio::test]
async fn node_finds_the_leader_through_the_manager_on_its_host() {
    let server = Server::start(TABLE).await;
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    // A manager reports its current address when it opens a session.
    let manager = member(&server.root, MANAGER, Role::Manager);
    let moved = LinkConfig {
        address: server.address,
        ..link_config(manager, server.address)
    };
    let _leader = session::open(moved, &tasks, &stop);
    let handle = &server.manager.handle;
    server
        .manager
        .wait_for(|_| handle.leader() == Some(server.address))
        .await;
    let closed_port = "127.0.0.1:1".parse().unwrap();
    let lost = LinkConfig {
        local: watch::channel(Some(Arc::new(handle.clone()) as _)).1,
        ..link_config(member(&server.root, WORKER, Role::Worker), closed_port)
    };
    let mut link = session::open(lost, &tasks, &stop);
    let found = link.node.assignments.wait_for(Option::is_some);
    let found = tokio::time::timeout(PATIENCE, found).await;
    assert!(found.is_ok_and(|waited| waited.is_ok()));
    stop.cancel();
}

#[tokio::test]
async fn certificate_is_renewed_without_ending_the_session() {
    let server = Server::start(TABLE).await;
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    change_settings(&server, |spec| spec.node_cert_expiry = 2 * YEAR).await;
    // Nine tenths of its lifetime are over, so it is due for renewal.
    let signed = SystemTime::now() - YEAR.mul_f64(0.9);
    let old = issue(&server.root, CLUSTER, WORKER, Role::Worker, signed, YEAR);
    let end = old.lifetime().unwrap().end;
    let credentials = watch::Sender::new(Arc::new(old));
    let mut latest = credentials.subscribe();
    let config = link_with(credentials.subscribe(), server.address);
    let link = session::open(config, &tasks, &stop);
    let mut first = link.node.assignments.clone();
    first.wait_for(Option::is_some).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let renewer = Renewer {
        client: link.client.clone(),
        credentials,
        dir: dir.path().to_owned(),
        seal: orchd_trust::fixtures::seal(dir.path()),
        assignments: link.node.assignments.clone(),
        managers: vec![server.address.to_string()],
        local: watch::channel(None).1,
        fault: watch::Sender::new(None),
    };
    tasks.spawn(stop.clone().run_until_cancelled_owned(renewer.run()));
    tokio::select! {
        () = disconnected(&link.client) => panic!("the connection ended"),
        changed = latest.changed() => changed.unwrap(),
    }
    let renewed = Arc::clone(&latest.borrow());
    let new_end = renewed.lifetime().unwrap().end;
    assert!(
        new_end > end.max(SystemTime::now() + YEAR),
        "as long as set"
    );
    assert_eq!(renewed.identity().node, NodeId::from_random(WORKER));
    assert_eq!(renewed.identity().role, Role::Worker);
    let kept = Credentials::load(dir.path(), &orchd_trust::fixtures::seal(dir.path())).unwrap();
    assert_eq!(kept.lifetime().unwrap(), renewed.lifetime().unwrap());
    let heartbeat = "/orch.node.v1.Dispatcher/Heartbeat";
    let config = tls::client(&kept).unwrap();
    assert_eq!(
        server.refusal(config, heartbeat).await,
        Some(Code::NotFound)
    );
    stop.cancel();
}

#[tokio::test]
async fn manager_uses_a_new_certificate_and_keeps_existing_connections() {
    let root = new_root(SystemTime::now()).unwrap();
    let digest = RootCertificate::from_pem(&root.certificate_pem)
        .unwrap()
        .digest();
    let manager = TestManager::start(root.clone(), new_tokens(digest)).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let credentials = watch::Sender::new(Arc::new(member(&root, MANAGER, Role::Manager)));
    let (handle, stop) = (manager.handle.clone(), CancellationToken::new());
    tokio::spawn(server::serve(
        listener,
        credentials.subscribe(),
        handle,
        unread_inbox(),
        stop.clone(),
    ));
    let connect = async || {
        let config = tls::client(&member(&root, MANAGER, Role::Manager)).unwrap();
        connection::connect(&address, config).await.unwrap()
    };
    let before = connect().await;
    let second = member(&root, MANAGER, Role::Manager);
    credentials.send_replace(Arc::new(second));
    let after = connect().await;
    assert_ne!(before.shown[0], after.shown[0]);
    assert_eq!(before.shown[1], after.shown[1], "the root stays");
    // A call on the old connection still reaches the service.
    let mut client = link_client(before.channel);
    let unknown = client
        .heartbeat(HeartbeatRequest::default())
        .await
        .unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound);
    stop.cancel();
}

#[tokio::test]
async fn leader_search_follows_the_answers_of_the_managers() {
    let [one, two, three] = [1, 2, 3].map(|n| SocketAddr::from(([192, 0, 2, n], 2377)));
    let unreachable = || RpcError::Unreachable {
        manager: "gone".to_owned(),
        kind: io::ErrorKind::NotConnected,
        reason: "it is gone".to_owned(),
    };
    let mut search = LeaderSearch::among(&[one, two]);
    assert_eq!(search.next_manager().unwrap(), one);
    let leader = Some(three);
    search
        .failed(one, RpcError::NotLeader { leader })
        .await
        .unwrap();
    // It has died meanwhile; the manager that named it will know the next leader.
    assert_eq!(search.next_manager().unwrap(), three);
    search.failed(three, unreachable()).await.unwrap();
    assert_eq!(search.next_manager().unwrap(), two);
    search.failed(two, unreachable()).await.unwrap();
    assert_eq!(search.next_manager().unwrap(), one);
    search.failed(one, unreachable()).await.unwrap();
    assert!(
        search
            .next_manager()
            .unwrap_err()
            .to_string()
            .contains("is gone")
    );
    // A manager that was just promoted does not know the swarm yet.
    let mut search = LeaderSearch::among(&[one, two]);
    let starting = tonic::Status::unavailable("starting").into();
    search.failed(one, starting).await.unwrap();
    assert_eq!(search.next_manager().unwrap(), one);
    assert_eq!(search.next_manager().unwrap(), two);
    assert_eq!(search.next_manager().unwrap(), one);
    // If one manager refuses, the others would too.
    let mut search = LeaderSearch::among(&[one, two]);
    let refused = RpcError::BadAnswer("no".to_owned());
    assert!(search.failed(one, refused).await.is_err());
}

#[test]
fn refusal_of_a_follower_names_the_leaders_address() {
    let leader = SocketAddr::from(([192, 0, 2, 1], 2377));
    for known in [Some(leader), None] {
        let error = RpcError::from(orchd_link::wire::not_leader(known));
        assert!(matches!(error, RpcError::NotLeader { leader } if leader == known));
    }
    let other = RpcError::from(tonic::Status::unavailable("starting"));
    assert!(matches!(other, RpcError::Refused { .. }));
}
