//! Sessions that begin with what the node has. An object that was not sent again is still the same
//! one in the node's memory.

use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::sessions::{link_config, web};
use super::*;

/// Forwards connections to a server, and cuts them when it is notified.
async fn relay(server: SocketAddr, cut: Arc<Notify>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = TcpStream::connect(server).await.unwrap();
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
                () = cut.notified() => {}
            }
        }
    });
    address
}

async fn with_tasks(link: &mut session::Link, count: usize) -> Assignment {
    let assignments = &mut link.node.assignments;
    let met =
        assignments.wait_for(|next| next.as_ref().is_some_and(|next| next.tasks.len() == count));
    let met = tokio::time::timeout(PATIENCE, met).await.unwrap();
    met.unwrap().clone().unwrap()
}

/// Creates a service with one task on the worker.
async fn deploy(server: &Server, name: &str) {
    let mut spec = ServiceSpec {
        name: name.to_owned(),
        endpoint: EndpointSpec::default(),
        ..web()
    };
    spec.task.placement.constraints = vec!["node.role==worker".to_owned()].into();
    let manager = &server.manager.handle;
    manager
        .write(|tx| control::create_service(tx, spec))
        .await
        .unwrap();
}

fn shared_tasks(before: &Assignment, after: &Assignment) -> usize {
    let tasks = after.tasks.iter();
    tasks
        .filter(|task| before.tasks.iter().any(|known| Arc::ptr_eq(known, task)))
        .count()
}

#[tokio::test]
async fn session_resumes_after_a_lost_connection_and_from_a_saved_assignment() {
    let server = Server::start(TABLE).await;
    let config = |address| link_config(member(&server.root, WORKER, Role::Worker), address);
    let (tasks, stop, cut) = (TaskTracker::new(), CancellationToken::new(), Arc::default());
    let relay = relay(server.address, Arc::clone(&cut)).await;
    let mut link = session::open(config(relay), &tasks, &stop);
    deploy(&server, "first").await;
    let before = with_tasks(&mut link, 1).await;

    cut.notify_one();
    disconnected(&link.client).await;
    deploy(&server, "second").await;
    let resumed = with_tasks(&mut link, 2).await;
    assert_eq!(shared_tasks(&before, &resumed), 1);
    stop.cancel();

    // As from another history: a later version, and a task with the same ID and other content.
    let mut saved = resumed.clone();
    saved.version += 1000;
    Arc::make_mut(&mut saved.tasks[0]).desired = DesiredState::Shutdown;
    Arc::make_mut(&mut saved.network)
        .peers
        .insert([192, 0, 2, 99].into());
    let restarted = LinkConfig {
        saved: Some(saved.clone()),
        ..config(server.address)
    };
    let stop = CancellationToken::new();
    let after = with_tasks(&mut session::open(restarted, &tasks, &stop), 2).await;
    assert_eq!(shared_tasks(&saved, &after), 1);
    assert_eq!(
        (after.tasks, after.network),
        (resumed.tasks, resumed.network)
    );
    assert!(after.version < saved.version);
    stop.cancel();
}
