//! What the host of a task lets managers do, with an engine that has a task and another container.

use axum::body::Body;
use axum::extract::Path;
use axum::routing::get;
use axum::{Json, Router};
use http::{Request, StatusCode};
use orch_core::base::ids::NodeId;
use orch_core::objects::node::Role;
use orchd_daemon::{Daemon, Member, Membership};
use orchd_node::engine::labels;
use serde_json::json;
use tokio::net::UnixListener;
use tower::ServiceExt as _;

use crate::context::Api;
use crate::peers::logs::TASK_LOG;

const NODE: u128 = 7;

/// The id that consists of one digit. `a` is the task and its exec, `b` the other container and its
/// exec.
fn id(digit: char) -> String {
    digit.to_string().repeat(64)
}

fn engine() -> Router {
    let containers = async || {
        Json([('a', NODE), ('b', 8)].map(|(digit, node)| {
            let node = NodeId::from_random(node);
            let labels = json!({labels::TASK_NAME: "web.1.x", labels::NODE_ID: node});
            json!({"Id": id(digit), "Labels": labels})
        }))
    };
    let exec = async |Path((_, name)): Path<(String, String)>| Json(json!({"ContainerID": name}));
    Router::new()
        .route(
            "/version",
            get(async || Json(json!({"ApiVersion": "1.51"}))),
        )
        .route("/{version}/containers/json", get(containers))
        .route("/{version}/exec/{name}/json", get(exec))
        .fallback(async || StatusCode::ACCEPTED)
}

async fn status(no_remote_exec: bool, method: &str, path: &str) -> StatusCode {
    status_of(no_remote_exec, Request::builder().method(method).uri(path)).await
}

async fn status_of(no_remote_exec: bool, request: http::request::Builder) -> StatusCode {
    let folder = tempfile::tempdir().unwrap();
    let mut options = crate::tests::options(folder.path());
    options.no_remote_exec = no_remote_exec;
    let listener = UnixListener::bind(&options.engine_socket).unwrap();
    tokio::spawn(async move { axum::serve(listener, engine()).await });
    let member = Member {
        node_id: NodeId::from_random(NODE),
        node_address: "127.0.0.1".parse().unwrap(),
        nat: None,
        remote_managers: Vec::new(),
        role: Role::Worker,
        manager: None,
        fault: None,
        clock: None,
        credentials: None,
    };
    let api = Api::new(Daemon::fixed(options, Membership::Member(Box::new(member))));
    let request = request.header("host", "d").body(Body::empty()).unwrap();
    let Ok(answer) = crate::routes::node::router(api).oneshot(request).await;
    answer.status()
}

#[tokio::test]
async fn host_passes_on_only_listed_requests_about_its_own_tasks() {
    let (task, other) = (id('a'), id('b'));
    for (method, path, wanted) in [
        ("GET", format!("/containers/{task}/top"), 202),
        ("POST", format!("/exec/{task}{task}/resize"), 202),
        ("GET", format!("/containers/{other}/top"), 404),
        ("POST", format!("/exec/{other}{other}/resize"), 404),
        ("POST", format!("/exec/{other}{task}/start"), 404),
        ("POST", format!("/exec/{task}/start"), 403),
        ("GET", "/containers/web.1.x/top".to_owned(), 403),
        ("POST", format!("/containers/{task}/stop"), 403),
        ("POST", "/containers/create".to_owned(), 403),
    ] {
        assert_eq!(status(false, method, &path).await, wanted, "{path}");
        assert_eq!(status(true, method, &path).await, 403, "{path}");
    }
}

#[tokio::test]
async fn host_without_remote_access_gives_only_its_tasks_logs_for_service_logs() {
    let logs = format!("/containers/{}/logs", id('a'));
    assert_eq!(status(true, "GET", &logs).await, 403);
    for (path, wanted) in [
        (logs, 202),
        (format!("/containers/{}/logs", id('b')), 404),
        (format!("/containers/{}/top", id('a')), 403),
    ] {
        let request = Request::get(&path).header(TASK_LOG, "1");
        assert_eq!(status_of(true, request).await, wanted, "{path}");
    }
}
