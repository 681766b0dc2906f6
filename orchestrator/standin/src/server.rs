//! The socket that the engine calls.

use std::convert::Infallible;
use std::fs::{self, DirBuilder};
use std::future::Future;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::{interval, sleep, timeout};

use crate::protocol::{self, CALL_SIZE, CONTENT_TYPE};
use crate::relay::{Fault, Relay};
use crate::socket::{SocketFile, bind, is_open};
use crate::systemd;

/// Maximum number of calls at a time. Others wait in the socket's queue.
const CALLS: usize = 1000;
/// Time that the engine has to send a call.
const SEND_LIMIT: Duration = Duration::from_secs(10);
/// Pause between two checks whether the socket's file is there.
const LOOK: Duration = Duration::from_secs(1);
/// Time in which the last clients connect, when the socket's file is gone.
const LAST: Duration = Duration::from_millis(20);

/// Answers the engine until `stop`, and then completes the calls that have begun.
///
/// # Errors
///
/// When the socket cannot be made.
pub async fn serve(
    plugin_dir: &Path,
    relay: Relay,
    ready: impl FnOnce(),
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    let mut socket = None;
    claim(plugin_dir, &mut socket)?;
    ready();
    let relay = Arc::new(relay);
    let room = Arc::new(Semaphore::new(CALLS));
    let mut look = interval(LOOK);
    let mut stop = pin!(stop);
    let mut fault = None;
    loop {
        tokio::select! {
            () = &mut stop => break,
            () = take_one(socket.as_ref(), &room, &relay) => {}
            _ = look.tick() => show(claim(plugin_dir, &mut socket), &mut fault),
        }
    }
    if let Some(socket) = &mut socket {
        socket.file = None;
    }
    let last = async || timeout(LAST, take_one(socket.as_ref(), &room, &relay)).await;
    while last().await.is_ok() {}
    // Each call ends in a limited time. This fails only if the semaphore is closed.
    let all = u32::try_from(CALLS).unwrap_or(u32::MAX);
    drop(room.acquire_many(all).await);
    Ok(())
}

/// Shows in `systemctl status` why the engine cannot call, when that has changed.
fn show(claimed: io::Result<()>, shown: &mut Option<String>) {
    let fault = claimed.err().map(|error| error.to_string());
    if fault != *shown {
        let words = fault
            .as_ref()
            .map(|error| format!("cannot listen for the engine: {error}"));
        systemd::notify(&format!("STATUS={}", words.unwrap_or_default()));
        *shown = fault;
    }
}

/// The socket that the engine calls.
struct Socket {
    listener: UnixListener,
    file: Option<SocketFile>,
}

/// Takes the engine's socket over, unless this process has it. An older orchd that serves it knows
/// no stand-in, and keeps it until it ends.
fn claim(plugin_dir: &Path, socket: &mut Option<Socket>) -> io::Result<()> {
    let file = socket.as_ref().and_then(|socket| socket.file.as_ref());
    if file.is_some_and(SocketFile::is_in_place) {
        return Ok(());
    }
    let is_served = is_open(&protocol::engine_socket(plugin_dir));
    if !is_served || is_open(&protocol::orchd_socket(plugin_dir)) {
        *socket = Some(listen(plugin_dir)?);
    }
    Ok(())
}

fn listen(plugin_dir: &Path) -> io::Result<Socket> {
    let unfinished = protocol::orchd_socket(plugin_dir).with_file_name("new.sock");
    // The engine has its own files beside this folder, and keeps the mode that it finds.
    let folder = unfinished.parent().unwrap_or(plugin_dir);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)?;
    let (listener, mut file) = bind(&unfinished)?;
    let path = protocol::engine_socket(plugin_dir);
    // The engine makes a folder there when a container is to have the socket while it is missing.
    // This removes nothing but an empty folder.
    drop(fs::remove_dir(&path));
    file.move_to(path)?;
    let file = Some(file);
    Ok(Socket { listener, file })
}

/// Accepts a client, and answers its call beside the others. Cancel-safe.
async fn take_one(socket: Option<&Socket>, room: &Arc<Semaphore>, relay: &Arc<Relay>) {
    let place = Arc::clone(room).acquire_owned().await;
    let (Some(socket), Ok(place)) = (socket, place) else {
        return std::future::pending().await;
    };
    match socket.listener.accept().await {
        Ok((stream, _)) => {
            let relay = Arc::clone(relay);
            tokio::spawn(async move {
                answer(stream, &relay).await;
                drop(place);
            });
        }
        // The process has too many files open: others are being closed.
        Err(_) => sleep(LAST).await,
    }
}

/// Answers the one call of a connection.
async fn answer(stream: UnixStream, relay: &Relay) {
    let connection = http1::Builder::new()
        .keep_alive(false)
        .timer(TokioTimer::new())
        .header_read_timeout(SEND_LIMIT)
        .serve_connection(
            TokioIo::new(stream),
            service_fn(async |request| Ok::<_, Infallible>(respond(request, relay).await)),
        );
    // The engine has hung up, and calls again if it wants an answer.
    drop(connection.await);
}

async fn respond(request: Request<Incoming>, relay: &Relay) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let body = match timeout(SEND_LIMIT, Limited::new(body, CALL_SIZE).collect()).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) => return refuse(StatusCode::BAD_REQUEST, &error.to_string()),
        Err(_) => return refuse(StatusCode::REQUEST_TIMEOUT, "the call is not complete"),
    };
    if path == protocol::ENDPOINT_INFO {
        relay.notify(path, &body).await;
    }
    if let Some(answer) = protocol::fixed_answer(path) {
        return reply(StatusCode::OK, answer.into());
    }
    match relay.call(path, &body).await {
        Ok((status, answer)) => reply(status, answer),
        Err(fault) => refuse_for(&fault),
    }
}

fn refuse_for(fault: &Fault) -> Response<Full<Bytes>> {
    refuse(StatusCode::SERVICE_UNAVAILABLE, &fault.to_string())
}

fn refuse(status: StatusCode, words: &str) -> Response<Full<Bytes>> {
    reply(status, protocol::failure(words).into())
}

fn reply(status: StatusCode, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let content = header::HeaderValue::from_static(CONTENT_TYPE);
    response.headers_mut().insert(header::CONTENT_TYPE, content);
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::relay::Limits;

    const JOIN: &str = "/NetworkDriver.Join";
    /// Short time limits, so that a call to an orchd that is down or hangs fails soon.
    const LIMITS: Limits = Limits {
        restart: Duration::from_millis(100),
        sign_of_life: Duration::from_millis(50),
        call: Duration::from_millis(500),
        pause: Duration::from_secs(60),
    };

    /// A host with a stand-in, and a client that calls it as the engine does.
    async fn host(limits: Limits) -> (tempfile::TempDir, Relay) {
        let folder = tempfile::tempdir().unwrap();
        let plugins = folder.path().to_owned();
        let (sender, ready) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            let relay = Relay::new(protocol::orchd_socket(&plugins), limits);
            let ready = move || sender.send(()).unwrap();
            serve(&plugins, relay, ready, std::future::pending()).await
        });
        ready.await.unwrap();
        let engine = Relay::new(protocol::engine_socket(folder.path()), Limits::default());
        (folder, engine)
    }

    async fn ask(engine: &Relay, path: &str) -> (StatusCode, String) {
        let (status, body) = engine.exchange(path, &Bytes::new()).await.unwrap();
        (status, String::from_utf8(body.into()).unwrap())
    }

    #[tokio::test]
    async fn standin_answers_plugin_activation_itself_and_refuses_joins_while_orchd_is_down() {
        let (_folder, engine) = host(LIMITS).await;
        for path in [
            "/Plugin.Activate",
            "/NetworkDriver.GetCapabilities",
            protocol::ENDPOINT_INFO,
        ] {
            let (status, body) = ask(&engine, path).await;
            assert_eq!(status, StatusCode::OK, "{body}");
        }
        let (status, body) = ask(&engine, JOIN).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(
            body.starts_with("{\"Err\":\"containers cannot join"),
            "{body}"
        );
    }

    #[tokio::test]
    async fn engine_calls_are_refused_quickly_while_orchd_hangs() {
        let (folder, engine) = host(LIMITS).await;
        let _hangs = bind(&protocol::orchd_socket(folder.path())).unwrap();
        for _ in 0..2 {
            let (status, body) = ask(&engine, JOIN).await;
            assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
            assert!(body.contains("it hangs"), "{body}");
        }
    }

    #[tokio::test]
    async fn endpoint_info_does_not_wait_for_a_restart_and_only_once_for_a_hang() {
        let hour = Duration::from_secs(3600);
        let (folder, engine) = host(Limits {
            restart: hour,
            call: hour,
            ..LIMITS
        })
        .await;
        let status = async || {
            let answer = timeout(
                Duration::from_secs(30),
                ask(&engine, protocol::ENDPOINT_INFO),
            );
            answer.await.unwrap().0
        };
        assert_eq!(status().await, StatusCode::OK, "orchd is down");
        let (hangs, _file) = bind(&protocol::orchd_socket(folder.path())).unwrap();
        for _ in 0..20 {
            assert_eq!(status().await, StatusCode::OK, "orchd hangs");
        }
        let hangs = hangs.into_std().unwrap();
        let connections = hangs.incoming().map_while(Result::ok).count();
        assert_eq!(connections, 2, "one call and one probe");
    }

    #[tokio::test]
    async fn hanging_engine_call_delays_no_other_method_and_its_repetition_is_refused() {
        let (folder, engine) = host(LIMITS).await;
        let (orchd, _file) = bind(&protocol::orchd_socket(folder.path())).unwrap();
        // Answers every call except `JOIN`.
        let serving = async {
            loop {
                let (mut stream, _) = orchd.accept().await.unwrap();
                tokio::spawn(async move {
                    if read_call(&mut stream).await.contains(JOIN) {
                        std::future::pending::<()>().await;
                    }
                    answer_call(&mut stream).await;
                });
            }
        };
        let asking = async {
            for _ in 0..2 {
                let (status, body) = ask(&engine, JOIN).await;
                assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
                assert!(body.contains("an earlier call"), "{body}");
                let (status, _) = ask(&engine, "/NetworkDriver.Leave").await;
                assert_eq!(status, StatusCode::OK);
            }
        };
        tokio::select! {
            () = serving => {}
            () = asking => {}
        }
    }

    #[tokio::test]
    async fn engine_call_that_a_restart_of_orchd_interrupts_is_repeated() {
        let (folder, engine) = host(Limits::default()).await;
        let restart = async {
            let socket = protocol::orchd_socket(folder.path());
            let (orchd, file) = bind(&socket).unwrap();
            let (mut stream, _) = orchd.accept().await.unwrap();
            read_call(&mut stream).await;
            drop((orchd, file, stream));
            let (orchd, _file) = bind(&socket).unwrap();
            let (mut stream, _) = orchd.accept().await.unwrap();
            assert!(read_call(&mut stream).await.ends_with("the container"));
            answer_call(&mut stream).await;
        };
        let body = Bytes::from_static(b"the container");
        let (answer, ()) = tokio::join!(engine.exchange(JOIN, &body), restart);
        assert_eq!(answer.unwrap(), (StatusCode::OK, "{}".into()));
    }

    #[tokio::test]
    async fn deleted_plugin_socket_is_created_again() {
        let (folder, engine) = host(LIMITS).await;
        fs::remove_file(protocol::engine_socket(folder.path())).unwrap();
        let (status, _) = engine
            .call("/Plugin.Activate", &Bytes::new())
            .await
            .unwrap();
        assert_eq!(status, StatusCode::OK);
    }

    #[tokio::test]
    async fn empty_folder_at_the_path_of_the_plugin_socket_is_replaced() {
        let (folder, engine) = host(LIMITS).await;
        let socket = protocol::engine_socket(folder.path());
        fs::remove_file(&socket).unwrap();
        fs::create_dir(&socket).unwrap();
        let answered = engine.call("/Plugin.Activate", &Bytes::new()).await;
        assert_eq!(answered.unwrap().0, StatusCode::OK);
    }

    #[tokio::test]
    async fn standin_takes_over_the_plugin_socket_when_an_older_orchd_ends() {
        let folder = tempfile::tempdir().unwrap();
        let (engine, mut socket) = (protocol::engine_socket(folder.path()), None);
        let older = bind(&engine).unwrap();
        claim(folder.path(), &mut socket).unwrap();
        assert!(socket.is_none());
        drop(older);
        claim(folder.path(), &mut socket).unwrap();
        assert!(socket.is_some());
        // A newer orchd listens on both sockets if it starts before the stand-in.
        let _newer = bind(&protocol::orchd_socket(folder.path())).unwrap();
        let _direct = bind(&engine).unwrap();
        claim(folder.path(), &mut socket).unwrap();
        UnixStream::connect(&engine).await.unwrap();
        socket.unwrap().listener.accept().await.unwrap();
    }

    async fn read_call(stream: &mut UnixStream) -> String {
        let mut call = vec![0; 4096];
        let size = stream.read(&mut call).await.unwrap();
        String::from_utf8(call[..size].to_vec()).unwrap()
    }

    async fn answer_call(stream: &mut UnixStream) {
        let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
        stream.write_all(answer).await.unwrap();
    }
}
