//! The server and the proxy with an engine that the tests play: real sockets, but no daemon.

use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::extract::State;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine as _};
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use orchd_node::options::TlsFiles;
use orchd_node::sockets::Sockets;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::*;
use crate::engine::registry;
use crate::engine::upstream::Upstream;
use crate::server::listener::acceptor;

/// Longer than any step takes. Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_secs(10);

/// orchd's socket in front of an engine whose side of each connection the test plays.
pub(crate) struct Setup {
    folder: tempfile::TempDir,
    engine: mpsc::Receiver<UnixStream>,
    server: Server,
    _shutdown: tokio_util::sync::DropGuard,
}

impl Setup {
    pub(crate) fn new() -> Self {
        Self::with(Limits::default())
    }

    pub(crate) fn with(limits: Limits) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let engine_socket = folder.path().join("engine.sock");
        let listener = UnixListener::bind(&engine_socket).unwrap();
        let (accepted, engine) = mpsc::channel(8);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if accepted.send(stream).await.is_err() {
                    return;
                }
            }
        });
        let shutdown = CancellationToken::new();
        let server = serve(
            &folder.path().join("docker.sock"),
            &engine_socket,
            limits,
            shutdown.clone(),
        );
        Self {
            folder,
            engine,
            server,
            _shutdown: shutdown.drop_guard(),
        }
    }

    /// Listens on TCP too, and returns the address.
    pub(crate) async fn listen_tls(&self, files: &TlsFiles) -> String {
        let listener = Listener::tcp("127.0.0.1:0", Some(acceptor(files, false).unwrap()))
            .await
            .unwrap();
        let Listener::Tls(tcp, _) = &listener else {
            panic!("it listens on TCP");
        };
        let address = tcp.local_addr().unwrap().to_string();
        let server = self.server.clone();
        tokio::spawn(async move { server.listen(listener, CancellationToken::new()).await });
        address
    }

    fn socket(&self) -> PathBuf {
        self.folder.path().join("docker.sock")
    }

    pub(crate) async fn client(&self) -> UnixStream {
        UnixStream::connect(self.socket()).await.unwrap()
    }

    /// The engine's side of the next connection.
    pub(crate) async fn accept(&mut self) -> UnixStream {
        timeout(PATIENCE, self.engine.recv())
            .await
            .expect("the engine is asked")
            .unwrap()
    }

    /// Answers as the engine which versions it speaks.
    async fn answer_version(&mut self, oldest: &str, newest: &str) {
        let mut engine = self.accept().await;
        read_until(&mut engine, "\r\n\r\n").await;
        let body = format!("{{\"ApiVersion\":\"{newest}\",\"MinAPIVersion\":\"{oldest}\"}}");
        let head = format!("HTTP/1.1 200 OK\r\nApi-Version: {newest}\r\n");
        let length = format!("Content-Length: {}\r\n\r\n", body.len());
        write(&mut engine, &(head + &length + &body)).await;
    }
}

fn serve(socket: &Path, engine: &Path, limits: Limits, shutdown: CancellationToken) -> Server {
    async fn forward(
        State(upstream): State<Upstream>,
        request: Request<Body>,
    ) -> Result<Response, ApiError> {
        proxy::forward(&upstream, request).await
    }
    async fn ask_registry(
        State(upstream): State<Upstream>,
        request: Request<Body>,
    ) -> Result<Response, ApiError> {
        registry::ask(&upstream, request, Duration::from_millis(200)).await
    }
    let upstream = Upstream::new(engine);
    let router = Router::new()
        .route("/_ping", axum::routing::get(async || "OK"))
        .route("/distribution/{*rest}", axum::routing::get(ask_registry))
        .fallback(forward)
        .with_state(upstream);
    let server = Server::new(router, Places::new(limits), limits);
    let listener = Listener::Local(Sockets::default().listen(socket).unwrap());
    let serving = server.clone();
    tokio::spawn(async move { serving.listen(listener, shutdown).await });
    server
}

pub(crate) async fn write(stream: &mut (impl AsyncWrite + Unpin), text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
}

/// Reads until `end` has come, and returns all that was read.
pub(crate) async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> String {
    let mut read = Vec::new();
    let wait = async {
        while !String::from_utf8_lossy(&read).contains(end) {
            assert_ne!(
                stream.read_buf(&mut read).await.unwrap(),
                0,
                "the stream ended early"
            );
        }
    };
    timeout(PATIENCE, wait)
        .await
        .unwrap_or_else(|_| panic!("{end:?} does not come"));
    String::from_utf8(read).unwrap()
}

pub(crate) async fn is_closed(stream: &mut (impl AsyncRead + Unpin)) {
    let mut rest = Vec::new();
    // A reset also means that the connection is closed.
    match timeout(PATIENCE, stream.read_to_end(&mut rest))
        .await
        .expect("the stream ends")
    {
        Ok(_) => {}
        Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset),
    }
}

#[tokio::test]
async fn answers_have_dockers_headers_and_unsupported_versions_are_refused() {
    let setup = Setup::new();
    for (path, status) in [
        ("/_ping", "200 OK"),
        ("/v1.24/_ping", "200 OK"),
        ("/v1.51/_ping", "200 OK"),
        ("/v1.56/_ping", "400 Bad Request"),
        ("/v1.23/_ping", "400 Bad Request"),
    ] {
        let mut client = setup.client().await;
        write(
            &mut client,
            &format!("GET {path} HTTP/1.1\r\nHost: d\r\n\r\n"),
        )
        .await;
        let head = read_until(&mut client, "\r\n\r\n").await.to_lowercase();
        assert!(
            head.starts_with(&format!("http/1.1 {}", status.to_lowercase())),
            "{head}"
        );
        for header in [
            "api-version: 1.51",
            "ostype: linux",
            "docker-experimental: false",
            "server: orchd/",
        ] {
            assert!(
                head.contains(header),
                "{path}: {header} is missing in {head}"
            );
        }
    }
}

#[tokio::test]
async fn requests_with_an_outdated_version_use_the_oldest_version_of_the_engine() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    write(
        &mut client,
        "GET /v1.24/images/json HTTP/1.1\r\nHost: d\r\n\r\n",
    )
    .await;
    setup.answer_version("1.44", "1.52").await;
    let request = read_until(&mut setup.accept().await, "\r\n\r\n").await;
    assert!(request.starts_with("GET /v1.44/images/json "), "{request}");
}

#[tokio::test]
async fn requests_with_a_new_version_use_the_newest_version_of_the_engine() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    write(
        &mut client,
        "GET /v1.51/containers/json?all=1 HTTP/1.1\r\nHost: d\r\nX-A: b\r\n\r\n",
    )
    .await;
    setup.answer_version("1.12", "1.41").await;
    let mut engine = setup.accept().await;
    let request = read_until(&mut engine, "\r\n\r\n").await;
    assert!(
        request.starts_with("GET /v1.41/containers/json?all=1 HTTP/1.1"),
        "{request}"
    );
    assert!(request.to_lowercase().contains("x-a: b"), "{request}");
    write(
        &mut engine,
        "HTTP/1.1 404 Not Found\r\nApi-Version: 1.41\r\n\
        Content-Length: 29\r\n\r\n{\"message\":\"page not found\"}\n",
    )
    .await;
    let answer = read_until(&mut client, "}\n").await;
    assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
    assert!(answer.contains("page not found"), "{answer}");
    // A path without a version is not changed.
    write(
        &mut client,
        "GET /containers/json HTTP/1.1\r\nHost: d\r\n\r\n",
    )
    .await;
    let request = read_until(&mut setup.accept().await, "\r\n\r\n").await;
    assert!(
        request.starts_with("GET /containers/json HTTP/1.1"),
        "{request}"
    );
}

#[tokio::test]
async fn engine_that_is_down_is_named_in_the_error() {
    let folder = tempfile::tempdir().unwrap();
    let (socket, engine) = (
        folder.path().join("docker.sock"),
        folder.path().join("none.sock"),
    );
    let shutdown = CancellationToken::new();
    serve(&socket, &engine, Limits::default(), shutdown.clone());
    let _guard = shutdown.drop_guard();
    for request in [
        "GET /v1.51/containers/json HTTP/1.1\r\nHost: d\r\n\r\n",
        "POST /v1.51/exec/x/start HTTP/1.1\r\nHost: d\r\nContent-Length: 0\r\n\r\n",
    ] {
        let mut client = UnixStream::connect(&socket).await.unwrap();
        write(&mut client, request).await;
        let answer = read_until(&mut client, "--engine").await;
        assert!(
            answer.starts_with("HTTP/1.1 503 Service Unavailable"),
            "{answer}"
        );
        assert!(answer.contains(engine.to_str().unwrap()), "{answer}");
    }
}

#[tokio::test]
async fn streamed_answers_arrive_at_once_and_end_when_the_client_disconnects() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    write(&mut client, "GET /events HTTP/1.1\r\nHost: d\r\n\r\n").await;
    let mut engine = setup.accept().await;
    read_until(&mut engine, "\r\n\r\n").await;
    write(
        &mut engine,
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
    )
    .await;
    for event in ["first", "other"] {
        write(&mut engine, &format!("5\r\n{event}\r\n")).await;
        // It arrives although the answer has not ended.
        read_until(&mut client, event).await;
    }
    drop(client);
    is_closed(&mut engine).await;
}

#[tokio::test]
async fn client_that_disconnects_before_the_answer_cancels_its_request() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    write(
        &mut client,
        "POST /containers/x/wait HTTP/1.1\r\nHost: d\r\nContent-Length: 0\r\n\r\n",
    )
    .await;
    let mut engine = setup.accept().await;
    read_until(&mut engine, "\r\n\r\n").await;
    drop(client);
    is_closed(&mut engine).await;
}

#[tokio::test]
async fn uploads_are_forwarded_while_they_are_sent() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    write(
        &mut client,
        "POST /build HTTP/1.1\r\nHost: d\r\nTransfer-Encoding: chunked\r\n\r\n",
    )
    .await;
    let mut engine = setup.accept().await;
    for part in ["first", "other"] {
        write(&mut client, &format!("5\r\n{part}\r\n")).await;
        read_until(&mut engine, part).await;
    }
    // The engine may answer before the upload is over.
    write(
        &mut engine,
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nstep1\r\n",
    )
    .await;
    read_until(&mut client, "step1").await;
    write(&mut client, "0\r\n\r\n").await;
    read_until(&mut engine, "0\r\n\r\n").await;
}

#[tokio::test]
async fn upgraded_connection_carries_both_directions_and_half_closes() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    write(
        &mut client,
        "POST /containers/x/attach?stream=1 HTTP/1.1\r\nHost: d\r\n\
        Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0\r\n\r\n",
    )
    .await;
    let mut engine = setup.accept().await;
    let request = read_until(&mut engine, "\r\n\r\n").await.to_lowercase();
    assert!(request.contains("upgrade: tcp"), "{request}");
    write(
        &mut engine,
        "HTTP/1.1 101 UPGRADED\r\nContent-Type: application/x\r\n\
        Connection: Upgrade\r\nUpgrade: tcp\r\n\r\nhello",
    )
    .await;
    let answer = read_until(&mut client, "hello").await;
    assert!(answer.starts_with("HTTP/1.1 101"), "{answer}");
    write(&mut client, "input").await;
    read_until(&mut engine, "input").await;
    // The end of the input reaches the engine; its output still reaches the client.
    client.shutdown().await.unwrap();
    is_closed(&mut engine).await;
    write(&mut engine, "late").await;
    read_until(&mut client, "late").await;
}

#[tokio::test]
async fn hijacked_connection_without_upgrade_carries_both_directions() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    // It need not be the connection's first request.
    write(&mut client, "GET /_ping HTTP/1.1\r\nHost: d\r\n\r\n").await;
    read_until(&mut client, "OK").await;
    write(
        &mut client,
        "POST /v1.51/exec/x/start HTTP/1.1\r\nHost: d\r\n\
        Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{}early",
    )
    .await;
    setup.answer_version("1.12", "1.41").await;
    let mut engine = setup.accept().await;
    let request = read_until(&mut engine, "{}early").await;
    assert!(
        request.starts_with("POST /v1.41/exec/x/start HTTP/1.1"),
        "{request}"
    );
    write(
        &mut engine,
        "HTTP/1.1 200 OK\r\nContent-Type: raw\r\n\r\nhello",
    )
    .await;
    read_until(&mut client, "hello").await;
    write(&mut client, "input").await;
    read_until(&mut engine, "input").await;
    drop(engine);
    is_closed(&mut client).await;
}

#[tokio::test]
async fn request_fails_quickly_when_the_registry_cannot_be_reached() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    let ask = "GET /distribution/127.0.0.1:1/a:1/json HTTP/1.1\r\nHost: d\r\n\r\n";
    write(&mut client, ask).await;
    let mut engine = setup.accept().await;
    read_until(&mut engine, "\r\n\r\n").await;
    let answer = read_until(&mut client, "}\n").await;
    assert!(answer.starts_with("HTTP/1.1 504"), "{answer}");
    // orchd has also asked whether the engine has a proxy.
    drop(setup.accept().await);
    // The request to the engine is cancelled too.
    is_closed(&mut engine).await;
    // An answer of the registry reaches the client.
    write(&mut client, ask).await;
    let mut engine = setup.accept().await;
    read_until(&mut engine, "\r\n\r\n").await;
    let head = "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n";
    write(&mut engine, &format!("{head}{{}}\n")).await;
    let answer = read_until(&mut client, "}\n").await;
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[tokio::test]
async fn client_can_send_several_requests_on_one_connection() {
    let setup = Setup::new();
    let io = TokioIo::new(setup.client().await);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
    tokio::spawn(connection);
    for method in [Method::HEAD, Method::GET] {
        let request = Request::builder()
            .method(&method)
            .uri("/_ping")
            .body(Body::empty())
            .unwrap();
        let response = sender.send_request(request).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, if method == Method::HEAD { "" } else { "OK" });
        sender.ready().await.unwrap();
    }
}

#[tokio::test]
async fn registry_credentials_reach_the_engine_in_url_safe_base_64() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    // The user name has bytes that the two alphabets of base 64 write differently.
    let credentials = br#"{"username":"~~~???>>>","password":"p"}"#;
    let sent = BASE64_STANDARD.encode(credentials);
    assert!(sent.contains(['+', '/']), "{sent}");
    let head = format!("Host: d\r\nX-Registry-Auth: {sent}\r\n\r\n");
    let line = "GET /v1.51/distribution/redis/json HTTP/1.1\r\n";
    write(&mut client, &(line.to_owned() + &head)).await;
    setup.answer_version("1.24", "1.51").await;
    let request = read_until(&mut setup.accept().await, "\r\n\r\n").await;
    let header = request.lines().find_map(|line| {
        let (name, value) = line.split_once(": ")?;
        name.eq_ignore_ascii_case("x-registry-auth")
            .then_some(value)
    });
    let read = BASE64_URL_SAFE.decode(header.unwrap()).unwrap();
    assert_eq!(read, credentials);
}

#[tokio::test]
async fn request_with_too_long_a_query_for_the_engine_is_refused_with_the_reason() {
    let setup = Setup::new();
    let mut client = setup.client().await;
    let ids = "a".repeat(70_000);
    let request = format!("GET /containers/json?filters={ids} HTTP/1.1\r\nHost: d\r\n\r\n");
    write(&mut client, &request).await;
    let answer = read_until(&mut client, "}").await;
    assert!(
        answer.contains("the query is too long for the container engine"),
        "{answer}"
    );
}
