//! Requests with random mistakes, on the socket of a manager. Each is answered in Docker's form,
//! and a refused one changes nothing.

use std::time::Duration;

use http::StatusCode;
use orch_core::base::ids::NodeId;
use orch_core::objects::FileKind;
use orch_core::objects::node::Role;
use orch_core::store::State as Store;
use orchd_cluster::manager::fixtures::{MANAGER, TestManager};
use orchd_cluster::rpc::control::Control;
use orchd_daemon::Member;
use orchd_node::sockets::Sockets;
use orchd_trust::fixtures::cluster;
use orchd_trust::pki::RootCertificate;
use orchd_trust::pki::token::new_tokens;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt as _, SeedableRng};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::watch;

use crate::tests::options;
use crate::*;

/// Longer than any answer takes.
const PATIENCE: Duration = Duration::from_secs(20);
const REQUESTS: usize = 1500;

/// A manager's API on a socket, with no engine behind it.
pub(super) struct Host {
    pub(super) manager: TestManager,
    daemon: Daemon,
    folder: tempfile::TempDir,
    _shutdown: tokio_util::sync::DropGuard,
}

impl Host {
    pub(super) async fn start() -> Self {
        let (root, credentials) = cluster(1);
        let certificate = RootCertificate::from_pem(&root.certificate_pem).unwrap();
        let manager = TestManager::start(root, new_tokens(certificate.digest())).await;
        let control = Control::new(manager.handle.clone(), watch::channel(credentials.into()).1);
        let member = Member {
            node_id: NodeId::from_random(MANAGER),
            node_address: "127.0.0.1".parse().unwrap(),
            nat: None,
            remote_managers: Vec::new(),
            role: Role::Manager,
            manager: Some(control),
            fault: None,
            clock: None,
            credentials: None,
        };
        let folder = tempfile::tempdir().unwrap();
        let options = options(folder.path());
        let socket = Sockets::default().listen(&options.api_socket()).unwrap();
        let shutdown = CancellationToken::new();
        let daemon = Daemon::fixed(options, Membership::Member(Box::new(member)));
        let serving = serve(daemon.clone(), socket, Vec::new(), shutdown.clone());
        tokio::spawn(async move { serving.await.unwrap() });
        let host = Self {
            manager,
            daemon,
            folder,
            _shutdown: shutdown.drop_guard(),
        };
        while !host.socket().exists() {
            tokio::task::yield_now().await;
        }
        host
    }

    /// Another API of the same daemon.
    pub(super) fn api(&self) -> Api {
        Api::new(self.daemon.clone())
    }

    fn socket(&self) -> std::path::PathBuf {
        self.folder.path().join("run/docker.sock")
    }

    pub(super) fn state(&self) -> Store {
        self.manager.handle.state()
    }

    /// Sends a request, and returns the status and the body of the answer.
    pub(super) async fn ask(&self, request: &Asked) -> (StatusCode, Value) {
        let mut stream = UnixStream::connect(self.socket()).await.unwrap();
        // The server may refuse the request before all of it is sent.
        drop(stream.write_all(&request.bytes()).await);
        let mut answer = Vec::new();
        let read = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut answer)).await;
        assert!(read.is_ok(), "no answer to {request:?}");
        let answer = String::from_utf8_lossy(&answer);
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
        let status = head.split(' ').nth(1).and_then(|word| word.parse().ok());
        let status = status.unwrap_or_else(|| panic!("{answer:?} answers {request:?}"));
        (status, serde_json::from_str(body).unwrap_or(Value::Null))
    }

    pub(super) async fn want(&self, method: &str, target: &str, body: Value) -> Value {
        let request = Asked::new(method, target, &body);
        let (status, answer) = self.ask(&request).await;
        assert!(status.is_success(), "{status} {answer} answers {request:?}");
        answer
    }
}

/// A request as it is sent.
#[derive(Clone)]
pub(super) struct Asked {
    method: String,
    target: String,
    kind: String,
    auth: String,
    body: Vec<u8>,
}

impl std::fmt::Debug for Asked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let shown = self.bytes();
        write!(
            f,
            "{}",
            String::from_utf8_lossy(&shown[..shown.len().min(600)])
        )
    }
}

impl Asked {
    pub(super) fn new(method: &str, target: &str, body: &Value) -> Self {
        Self {
            method: method.to_owned(),
            target: target.to_owned(),
            kind: "application/json".to_owned(),
            auth: String::new(),
            body: match body.is_null() {
                true => Vec::new(),
                false => body.to_string().into_bytes(),
            },
        }
    }

    fn bytes(&self) -> Vec<u8> {
        let Self {
            method,
            target,
            kind,
            auth,
            body,
        } = self;
        let length = body.len();
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: d\r\nConnection: close\r\nContent-Type: {kind}\r\n\
             X-Registry-Auth: {auth}\r\nContent-Length: {length}\r\n\r\n"
        );
        [head.as_bytes(), body].concat()
    }
}

/// Valid requests for a cluster with these objects. The manager's node is too old for encryption,
/// so the switch of a network is refused at once, and does not wait for hosts.
fn sensible(state: &Store) -> Vec<Asked> {
    let node = NodeId::from_random(MANAGER);
    let versions = [
        ("WEB", state.service_by_name("web").map(|found| &found.meta)),
        ("MANAGER", state.node(&node).map(|found| &found.meta)),
        ("SWARM", state.cluster().map(|found| &found.meta)),
        (
            "KEY",
            state
                .file_by_name(FileKind::Secret, "key")
                .map(|found| &found.meta),
        ),
    ];
    let requests = include_str!("sensible_requests.json").replace("NODE", node.as_str());
    let requests = versions
        .into_iter()
        .fold(requests, |requests, (word, meta)| {
            let version = meta.map_or(0, |meta| meta.version);
            requests.replace(&format!("version={word}"), &format!("version={version}"))
        });
    let requests: Vec<(String, String, Value)> = serde_json::from_str(&requests).unwrap();
    let full = include_str!("../convert/service_create_full.json");
    let full = Asked::new(
        "POST",
        "/services/create",
        &serde_json::from_str(full).unwrap(),
    );
    let requests = requests
        .iter()
        .map(|(method, target, body)| Asked::new(method, target, body));
    requests.chain([full]).collect()
}

/// A value that replaces a valid one.
fn odd(random: &mut StdRng) -> Value {
    let long = "x".repeat(random.random_range(1..100_000));
    let nested = (0..random.random_range(1..120)).fold(json!(1), |inner, _| json!([inner]));
    let all = [
        json!(null),
        json!(true),
        json!(0),
        json!(-1),
        json!(1),
        json!(70_000),
        json!(u64::MAX),
        json!(i64::MIN),
        json!(0.5),
        json!(1e300),
        json!(""),
        json!("x"),
        json!("-"),
        json!("a b"),
        json!("10.0.0.0/33"),
        json!("é\u{0}\n"),
        json!("{{.Node.ID"),
        json!(long),
        json!([]),
        json!([null]),
        json!({}),
        json!({"x": {"y": "z"}}),
        json!({"": ""}),
        nested,
    ];
    all.choose(random).unwrap().clone()
}

/// Makes one random change to a body.
fn twist(value: &mut Value, random: &mut StdRng) {
    let deeper = random.random_bool(0.8);
    match value {
        Value::Object(fields) if deeper && !fields.is_empty() => {
            let at = random.random_range(0..fields.len());
            let name = fields.keys().nth(at).unwrap().clone();
            match random.random_range(0..20) {
                0 => drop(fields.remove(&name)),
                1 => drop(fields.insert(name.to_uppercase(), odd(random))),
                2 => drop(fields.insert("Nosuch".to_owned(), odd(random))),
                _ => twist(&mut fields[&name], random),
            }
        }
        Value::Array(items) if deeper && !items.is_empty() => {
            let at = random.random_range(0..items.len());
            match random.random_range(0..4) {
                0 => items.push(items[at].clone()),
                _ => twist(&mut items[at], random),
            }
        }
        Value::Object(_)
        | Value::Array(_)
        | Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_) => *value = odd(random),
    }
}

const METHODS: &[&str] = &[
    "GET", "PUT", "POST", "DELETE", "PATCH", "OPTIONS", "TRACE", "BREW",
];
const VERSIONS: &[&str] = &[
    "1.24", "1.30", "1.40", "1.43", "1.99", "0", "1.x", "1.4.1", "",
];
const NAMES: &[&str] = &[
    "x", "%00", "%2F", "..", "%ff%fe", "web%20", "a%0d%0ab", "{id}", "\u{e9}",
];
const PARAMETERS: &[&str] = &[
    "version=-1",
    "filters=%7B",
    "filters=[1]",
    "filters={\"x\":1}",
    "tail=x",
    "status=maybe",
    "since=never",
    "%ff=%ff",
    "rollback=x",
    "filters={\"role\":[\"\"]}",
    "verbose=2",
];
const KINDS: &[&str] = &["", "text/plain", "application/json;x", "\u{e9}"];
const CREDENTIALS: &[&str] = &["e30=", "?", "eyJhIjoiYiJ9", "W10="];

/// Changes a request at random, so that it may be invalid.
fn spoil(request: &mut Asked, random: &mut StdRng) {
    let one = |words: &[&str], random: &mut StdRng| (*words.choose(random).unwrap()).to_owned();
    match random.random_range(0..12) {
        0 => request.method = one(METHODS, random),
        1 => request.target = format!("/v{}{}", one(VERSIONS, random), request.target),
        2 => {
            let mut parts: Vec<String> = request.target.split('/').map(str::to_owned).collect();
            let at = random.random_range(1..parts.len());
            parts[at] = one(NAMES, random);
            request.target = parts.join("/");
        }
        3 => {
            let sign = if request.target.contains('?') {
                "&"
            } else {
                "?"
            };
            request.target += &(sign.to_owned() + &one(PARAMETERS, random));
        }
        4 => request.kind = one(KINDS, random),
        5 => request.auth = one(CREDENTIALS, random),
        6 => {
            let end = random.random_range(0..=request.body.len());
            request.body.truncate(end);
        }
        7 if !request.body.is_empty() => {
            let at = random.random_range(0..request.body.len());
            request.body[at] = random.random();
        }
        _ => {
            if let Ok(mut body) = serde_json::from_slice(&request.body) {
                twist(&mut body, random);
                request.body = body.to_string().into_bytes();
            }
        }
    }
}

/// Everything in the state that users have set.
fn said(state: &Store) -> impl PartialEq + std::fmt::Debug + use<> {
    let services: Vec<_> = state.services().map(|found| found.spec.clone()).collect();
    let networks: Vec<_> = state.networks().map(|found| found.spec.clone()).collect();
    let files: Vec<_> = state.files().map(|found| found.spec.clone()).collect();
    let nodes: Vec<_> = state.nodes().map(|found| found.spec.clone()).collect();
    let cluster = state
        .cluster()
        .map(|found| (found.spec.clone(), found.join_tokens.clone()));
    (services, networks, files, nodes, cluster)
}

#[tokio::test]
async fn invalid_requests_get_an_error_message_and_change_nothing() {
    let host = Host::start().await;
    let mut random = StdRng::seed_from_u64(1);
    let mut answers = std::collections::BTreeMap::<StatusCode, usize>::new();
    let mut wrong = Vec::new();
    for _ in 0..REQUESTS {
        let before = host.state();
        let mut request = sensible(&before).choose(&mut random).unwrap().clone();
        for _ in 0..random.random_range(0..3) {
            spoil(&mut request, &mut random);
        }
        let (status, answer) = host.ask(&request).await;
        *answers.entry(status).or_default() += 1;
        if status.is_success() {
            if let (Some(id), true) = (answer["ID"].as_str(), request.target.contains("/services"))
            {
                can_be_edited(&host, id).await;
            }
            continue;
        }
        let words = answer["message"].as_str().unwrap_or_default();
        // hyper itself answers invalid HTTP, without a message.
        let is_http = http::Uri::try_from(&request.target).is_ok();
        let in_words = !words.is_empty() || !is_http;
        let expected = !status.is_server_error()
            || [StatusCode::SERVICE_UNAVAILABLE, StatusCode::NOT_IMPLEMENTED].contains(&status)
            || words == "orchd is stopping";
        let same = said(&before) == said(&host.state());
        if !(in_words && expected && same) {
            let verdict = if same {
                ""
            } else {
                ", and something has changed"
            };
            wrong.push(format!("{status} {answer} answers {request:?}{verdict}"));
        }
    }
    assert!(
        wrong.is_empty(),
        "{} answers are wrong:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    assert!(
        answers[&StatusCode::OK] > 100 && answers[&StatusCode::CREATED] > 10,
        "{answers:?}"
    );
}

/// An accepted service can be read and posted back, as `docker service update` does.
async fn can_be_edited(host: &Host, id: &str) {
    let service = host
        .want("GET", &format!("/services/{id}"), Value::Null)
        .await;
    let version = &service["Version"]["Index"];
    let update = format!("/services/{id}/update?version={version}");
    host.want("POST", &update, service["Spec"].clone()).await;
}

#[tokio::test]
async fn request_body_beyond_the_limit_is_refused() {
    let host = Host::start().await;
    let mut request = Asked::new("POST", "/services/create", &Value::Null);
    request.body = vec![b' '; 4 * 1024 * 1024 + 1];
    let (status, answer) = host.ask(&request).await;
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE, "{answer}");
    assert!(
        answer["message"]
            .as_str()
            .unwrap()
            .contains("4194304 bytes")
    );
}
