//! The routes on a host that is in no cluster, with a real daemon behind them and no engine.

mod client;
mod encryption;
mod forwarded_ui;
mod https;
mod logs;
mod networks;
mod nonsense;
mod problems;
mod released;
mod roles;
mod sleep;

use std::path::Path;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use clap::Parser;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use orchd_daemon::{Lifecycle, StateDir};
use orchd_node::options::Options;
use orchd_node::plugin::Driver;
use tower::ServiceExt;

use super::*;
use crate::access::gate::guard;
use crate::access::identify::Entrance;
use crate::routes::router;
use crate::wire::version;

/// Options of a daemon that has all its files in `folder`, and no engine.
pub(super) fn options(folder: &Path) -> Options {
    let dir = |name: &str| folder.join(name).display().to_string();
    Options::try_parse_from([
        "orchd",
        "--state-dir",
        &dir("state"),
        "--run-dir",
        &dir("run"),
        "--engine",
        &dir("no-engine.sock"),
        "--plugin-dir",
        &dir("plugins"),
        "--bpf-dir",
        &dir("bpf"),
    ])
    .unwrap()
}

struct Host {
    router: Router,
    lifecycle: Lifecycle,
    _folder: tempfile::TempDir,
}

impl Host {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let options = options(folder.path());
        let state_dir = StateDir::open(&options.state_dir).unwrap();
        let stop = CancellationToken::new();
        let (daemon, lifecycle) = Daemon::start(options, state_dir, Driver::default(), stop);
        while matches!(daemon.membership(), Membership::Pending) {
            tokio::task::yield_now().await;
        }
        let api = Api::new(daemon);
        Self {
            router: guard(api.clone(), Entrance::Socket(Role::Admin), router(api)),
            lifecycle,
            _folder: folder,
        }
    }

    async fn ask(&self, method: &str, path: &str, body: &str) -> Response {
        let mut request = Request::builder().method(method).uri(path);
        if !body.is_empty() {
            request = request.header("content-type", "application/json");
        }
        let mut request = request.body(Body::from(body.to_owned())).unwrap();
        request
            .extensions_mut()
            .insert(version::ClientVersion(None));
        self.router.clone().oneshot(request).await.unwrap()
    }

    async fn refusal(&self, method: &str, path: &str, body: &str) -> (StatusCode, String) {
        let response = self.ask(method, path, body).await;
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let answer: serde_json::Value = serde_json::from_slice(&body).unwrap();
        (status, answer["message"].as_str().unwrap().to_owned())
    }
}

#[tokio::test]
async fn requests_for_managers_are_refused_with_advice_outside_a_swarm() {
    let host = Host::start().await;
    let words = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm \
                 join\" to connect this node to swarm and try again.";
    for (method, path, body) in [
        ("GET", "/swarm", ""),
        ("POST", "/swarm/update?version=1", "{}"),
        ("GET", "/swarm/unlockkey", ""),
        ("GET", "/nodes", ""),
        ("GET", "/nodes/self", ""),
        ("POST", "/nodes/x/update?version=1", "{}"),
        ("DELETE", "/nodes/x", ""),
        ("GET", "/services", ""),
        ("POST", "/services/create", "{}"),
        ("POST", "/services/x/update?version=1", "{}"),
        ("DELETE", "/services/x", ""),
        ("GET", "/services/x/logs", ""),
        ("GET", "/tasks", ""),
        ("GET", "/tasks/x", ""),
        (
            "POST",
            "/networks/create",
            r#"{"Name": "x", "Driver": "overlay"}"#,
        ),
        ("POST", "/orch/networks/x/encryption", "{}"),
        ("GET", "/secrets", ""),
        ("POST", "/configs/create", "{}"),
    ] {
        let expected = (StatusCode::SERVICE_UNAVAILABLE, words.to_owned());
        assert_eq!(
            host.refusal(method, path, body).await,
            expected,
            "{method} {path}"
        );
    }
    host.lifecycle.stop().await.unwrap();
}

#[tokio::test]
async fn orchctl_of_another_release_changes_nothing_and_learns_which_side_to_upgrade() {
    let host = Host::start().await;
    let own = concat!("orchctl/", env!("CARGO_PKG_VERSION"));
    for (agent, method, path, expected) in [
        (
            "orchctl/0.6.0",
            "POST",
            "/services/create",
            "upgrade orchctl",
        ),
        (
            "orchctl/0.6.0",
            "DELETE",
            "/containers/a",
            "upgrade orchctl",
        ),
        (
            "orchctl/99.0.0",
            "DELETE",
            "/services/a",
            "upgrade the cluster",
        ),
        ("orchctl/0.6.0", "GET", "/nodes", "not a swarm manager"),
        (
            "orchctl/0.6.0",
            "POST",
            "/orch/swarm/backup",
            "not a swarm manager",
        ),
        (own, "DELETE", "/services/a", "not a swarm manager"),
        (
            "Docker-Client/20.10.24",
            "DELETE",
            "/services/a",
            "not a swarm manager",
        ),
    ] {
        let request = Request::builder().method(method).uri(path);
        let request = request.header("user-agent", agent);
        let request = request.extension(version::ClientVersion(None));
        let answer = host
            .router
            .clone()
            .oneshot(request.body(Body::empty()).unwrap());
        let body = answer.await.unwrap().into_body().collect().await.unwrap();
        let text = String::from_utf8_lossy(&body.to_bytes()).into_owned();
        assert!(text.contains(expected), "{agent} {path}: {text}");
    }
}

#[tokio::test]
async fn ping_reports_the_swarm_membership_even_if_the_engine_is_unreachable() {
    let host = Host::start().await;
    let response = host.ask("GET", "/_ping", "").await;
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.headers()["swarm"], "inactive");
    host.lifecycle.stop().await.unwrap();
}

#[tokio::test]
async fn requests_for_an_unreachable_engine_fail_with_its_socket_in_the_error() {
    let host = Host::start().await;
    for path in [
        "/info",
        "/version",
        "/networks",
        "/containers/json",
        "/no/such/path",
    ] {
        let (status, message) = host.refusal("GET", path, "").await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{path}");
        assert!(
            message.contains("no-engine.sock") && message.contains("--engine"),
            "{message}"
        );
    }
    host.lifecycle.stop().await.unwrap();
}

#[tokio::test]
async fn invalid_swarm_and_network_requests_are_refused_with_the_reason() {
    let host = Host::start().await;
    for (path, body, status, words) in [
        ("/swarm/init", "{", 400, "invalid JSON"),
        ("/swarm/init", "[]", 400, "must be an object"),
        (
            "/swarm/init",
            r#"{"ForceNewCluster": true}"#,
            400,
            "ListenAddr",
        ),
        (
            "/swarm/init",
            r#"{"Availability": "asleep"}"#,
            400,
            "active, pause, drain",
        ),
        ("/swarm/join", r#"{"RemoteAddrs": 7}"#, 400, "RemoteAddrs"),
        ("/swarm/leave", "", 503, "This node is not part of a swarm"),
        (
            "/swarm/unlock",
            r#"{"UnlockKey": "SWMKEY-1-7c37Cc8654o6p38HnroywCi19pllOnGtbdZEgtKxZu8"}"#,
            503,
            "This node is not part of a swarm",
        ),
        (
            "/swarm/unlock",
            r#"{"UnlockKey": "7c37Cc"}"#,
            400,
            "invalid key string",
        ),
        ("/networks/create", "{", 400, "invalid JSON"),
        (
            "/networks/create",
            r#"{"Name": "x", "Driver": "orchd"}"#,
            400,
            "--driver overlay",
        ),
    ] {
        let (found, message) = host.refusal("POST", path, body).await;
        assert_eq!(found.as_u16(), status, "{path} {body}: {message}");
        assert!(message.contains(words), "{path} {body}: {message}");
    }
    host.lifecycle.stop().await.unwrap();
}

#[tokio::test]
async fn misspelled_swarm_paths_and_wrong_methods_get_404_and_never_reach_the_engine() {
    let host = Host::start().await;
    for (method, path) in [
        ("PUT", "/services"),
        ("POST", "/swarm%2Finit"),
        ("POST", "//swarm/init"),
        ("POST", "/%73warm/leave"),
        ("GET", "/nodes/"),
    ] {
        let expected = (StatusCode::NOT_FOUND, "page not found".to_owned());
        assert_eq!(host.refusal(method, path, "").await, expected, "{path}");
    }
    host.lifecycle.stop().await.unwrap();
}

#[tokio::test]
async fn head_requests_are_accepted_for_pings_only() {
    let host = Host::start().await;
    for (path, status) in [("/_ping", 200), ("/version", 404), ("/swarm", 404)] {
        let answer = host.ask("HEAD", path, "").await;
        assert_eq!(answer.status().as_u16(), status, "HEAD {path}");
    }
    host.lifecycle.stop().await.unwrap();
}
