//! Clients that are slow, silent or half closed, too many clients, and clients over TCP.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use orchd_node::options::TlsFiles;
use rcgen::{CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::accept::tests::{Setup, is_closed, read_until, write};
use crate::server::connections::Limits;

const PING: &str = "GET /_ping HTTP/1.1\r\nHost: d\r\n\r\n";
const EVENTS: &str = "GET /events HTTP/1.1\r\nHost: d\r\n\r\n";
const STREAM: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
/// The most connections that a client gets of `2 * SHARE`. All connections of a test come from the
/// same client.
const SHARE: usize = 2;
/// A time limit that soon runs out.
const SHORT: Duration = Duration::from_millis(50);

fn idle(idle: Duration) -> Limits {
    Limits {
        idle,
        ..Limits::default()
    }
}

#[tokio::test]
async fn idle_clients_are_disconnected_but_waiting_ones_are_not() {
    let mut setup = Setup::with(idle(SHORT));
    let mut waiting = setup.client().await;
    write(&mut waiting, EVENTS).await;
    let mut engine = setup.accept().await;
    read_until(&mut engine, "\r\n\r\n").await;
    // All of these connect later and are disconnected earlier.
    for sent in ["", "GET /_pi", "GET /_ping HTTP/1.1\r\nHost: d\r\nX: "] {
        let mut client = setup.client().await;
        write(&mut client, sent).await;
        is_closed(&mut client).await;
    }
    let mut idle = setup.client().await;
    write(&mut idle, PING).await;
    read_until(&mut idle, "OK").await;
    is_closed(&mut idle).await;
    write(&mut engine, &format!("{STREAM}5\r\nevent\r\n")).await;
    read_until(&mut waiting, "event").await;
}

#[tokio::test]
async fn hijacked_stream_is_never_disconnected_for_silence() {
    let mut setup = Setup::with(idle(SHORT));
    for upgrade in ["Connection: Upgrade\r\nUpgrade: tcp\r\n", ""] {
        let mut client = setup.client().await;
        let head = format!("POST /exec/x/start HTTP/1.1\r\nHost: d\r\n{upgrade}");
        write(&mut client, &(head + "Content-Length: 0\r\n\r\n")).await;
        let mut engine = setup.accept().await;
        read_until(&mut engine, "\r\n\r\n").await;
        let answer = "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n";
        write(&mut engine, answer).await;
        read_until(&mut client, "\r\n\r\n").await;
        is_closed(&mut setup.client().await).await;
        write(&mut client, "input").await;
        read_until(&mut engine, "input").await;
        // When a client is gone, its stream to the engine ends, even if nothing is written to the
        // client.
        drop(client);
        while engine.write_all(b"late").await.is_ok() {}
    }
}

#[tokio::test]
async fn clients_that_do_not_read_are_disconnected() {
    let limits = Limits {
        stalled: SHORT,
        ..Limits::default()
    };
    let mut setup = Setup::with(limits);
    let mut client = setup.client().await;
    write(&mut client, EVENTS).await;
    let mut engine = setup.accept().await;
    read_until(&mut engine, "\r\n\r\n").await;
    write(&mut engine, STREAM).await;
    let event = format!("4000\r\n{}\r\n", "x".repeat(0x4000));
    while engine.write_all(event.as_bytes()).await.is_ok() {}
}

#[tokio::test]
async fn client_that_ends_its_input_still_gets_its_answer() {
    let mut setup = Setup::new();
    let mut client = setup.client().await;
    write(&mut client, EVENTS).await;
    client.shutdown().await.unwrap();
    let mut engine = setup.accept().await;
    read_until(&mut engine, "\r\n\r\n").await;
    write(&mut engine, &format!("{STREAM}5\r\nevent\r\n")).await;
    read_until(&mut client, "event").await;
    drop(client);
    is_closed(&mut engine).await;
}

#[tokio::test]
async fn idle_connections_are_closed_to_make_room_for_new_ones() {
    let limits = Limits {
        connections: 2 * SHARE,
        spared: Duration::ZERO,
        ..Limits::default()
    };
    let mut setup = Setup::with(limits);
    let mut busy = setup.client().await;
    write(&mut busy, EVENTS).await;
    let mut engine = setup.accept().await;
    let mut idle = Vec::new();
    for _ in 0..5 {
        idle.push(setup.client().await);
    }
    let mut client = setup.client().await;
    write(&mut client, PING).await;
    read_until(&mut client, "OK").await;
    // A connection is refused only if all others of its client have requests under way.
    write(&mut client, EVENTS).await;
    let mut other_engine = setup.accept().await;
    read_until(&mut other_engine, "\r\n\r\n").await;
    let mut refused = setup.client().await;
    write(&mut refused, PING).await;
    let refusal = read_until(&mut refused, "}").await;
    assert!(
        refusal.starts_with("HTTP/1.1 503") && refusal.contains("quota of 2 connections"),
        "{refusal}"
    );
    write(&mut engine, &format!("{STREAM}5\r\nevent\r\n")).await;
    read_until(&mut busy, "event").await;
}

#[tokio::test]
async fn clients_get_an_error_answer_when_all_connections_are_in_use() {
    let limits = Limits {
        connections: 2 * SHARE,
        ..Limits::default()
    };
    let mut setup = Setup::with(limits);
    let mut busy = setup.client().await;
    write(&mut busy, EVENTS).await;
    read_until(&mut setup.accept().await, "\r\n\r\n").await;
    let mut clients = Vec::new();
    for _ in 0..20 {
        clients.push(setup.client().await);
    }
    // They send their requests only after all have connected.
    let mut answers = Vec::new();
    for client in &mut clients {
        write(client, PING).await;
        let head = read_until(client, "\r\n\r\n").await;
        answers.push(head[..12].to_owned());
    }
    assert_eq!(answers[0], "HTTP/1.1 200");
    assert_eq!(answers[1..], vec!["HTTP/1.1 503"; 19]);
}

/// An authority with the certificates of a server and a client, as files.
struct Authority {
    folder: tempfile::TempDir,
}

impl Authority {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let save = |name: &str, pem: String| std::fs::write(folder.path().join(name), pem).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let root = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        save("ca", root.pem());
        for (name, purpose) in [
            ("server", ExtendedKeyUsagePurpose::ServerAuth),
            ("client", ExtendedKeyUsagePurpose::ClientAuth),
        ] {
            let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
            params.extended_key_usages = vec![purpose];
            let key = KeyPair::generate().unwrap();
            save(name, params.signed_by(&key, &root).unwrap().pem());
            save(&format!("{name}-key"), key.serialize_pem());
        }
        Self { folder }
    }

    fn file(&self, name: &str) -> std::path::PathBuf {
        self.folder.path().join(name)
    }

    fn server(&self) -> TlsFiles {
        TlsFiles {
            ca: Some(self.file("ca")),
            certificate: self.file("server"),
            key: self.file("server-key"),
        }
    }

    /// A client that trusts this authority, with a certificate by `other`, or none.
    fn client(&self, other: Option<&Self>) -> TlsConnector {
        let read = |file: &Path| CertificateDer::from_pem_file(file).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(read(&self.file("ca"))).unwrap();
        let provider = orchd_trust::https::provider();
        let config = ClientConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots);
        let config = match other {
            None => config.with_no_client_auth(),
            Some(other) => {
                let key = PrivateKeyDer::from_pem_file(other.file("client-key")).unwrap();
                let chain = vec![read(&other.file("client"))];
                config.with_client_auth_cert(chain, key).unwrap()
            }
        };
        TlsConnector::from(Arc::new(config))
    }
}

async fn connect(address: &str, client: &TlsConnector) -> std::io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    let name = ServerName::try_from("localhost").unwrap();
    client.connect(name, stream).await
}

#[tokio::test]
async fn tcp_clients_need_a_certificate_of_the_configured_authority() {
    let (authority, foreign) = (Authority::new(), Authority::new());
    let mut setup = Setup::new();
    let address = setup.listen_tls(&authority.server()).await;
    for stranger in [authority.client(None), authority.client(Some(&foreign))] {
        // With TLS 1.3 a client learns only when it reads that it was refused.
        if let Ok(mut stream) = connect(&address, &stranger).await {
            drop(stream.write_all(PING.as_bytes()).await);
            let mut answer = Vec::new();
            let read = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut answer).await;
            assert!(read.is_err() && answer.is_empty(), "{answer:?}");
        }
    }
    let mut plain = TcpStream::connect(&address).await.unwrap();
    write(&mut plain, PING).await;
    let words = read_until(&mut plain, "HTTPS server.\n").await;
    assert!(words.starts_with("HTTP/1.0 400"), "{words}");

    let mut client = connect(&address, &authority.client(Some(&authority)))
        .await
        .unwrap();
    write(&mut client, PING).await;
    read_until(&mut client, "OK").await;
    // A hijacked stream continues after its client has ended its input.
    let attach = "POST /containers/x/attach HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\n\
        Upgrade: tcp\r\nContent-Length: 0\r\n\r\n";
    write(&mut client, attach).await;
    let mut engine = setup.accept().await;
    read_until(&mut engine, "\r\n\r\n").await;
    let answer = "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\nhello";
    write(&mut engine, answer).await;
    read_until(&mut client, "hello").await;
    write(&mut client, "input").await;
    client.shutdown().await.unwrap();
    read_until(&mut engine, "input").await;
    is_closed(&mut engine).await;
    write(&mut engine, "late").await;
    read_until(&mut client, "late").await;
}

/// `docker exec -i` does this with input from a file, if the client does not ask for an upgrade.
#[tokio::test]
async fn tcp_client_may_end_its_input_before_its_connection_is_hijacked() {
    let authority = Authority::new();
    let mut setup = Setup::new();
    let address = setup.listen_tls(&authority.server()).await;
    let mut client = connect(&address, &authority.client(Some(&authority)))
        .await
        .unwrap();
    let start = "POST /exec/x/start HTTP/1.1\r\nHost: d\r\nTransfer-Encoding: chunked\r\n\r\n\
        2\r\n{}\r\n0\r\n\r\ninput";
    write(&mut client, start).await;
    client.shutdown().await.unwrap();
    let mut engine = setup.accept().await;
    let request = read_until(&mut engine, "{}input").await;
    assert!(request.contains("Content-Length: 2\r\n"), "{request}");
    is_closed(&mut engine).await;
    write(&mut engine, "HTTP/1.1 200 OK\r\n\r\nlate").await;
    read_until(&mut client, "late").await;
}

#[test]
fn unusable_tls_files_are_refused_with_their_option_or_the_reason() {
    let authority = Authority::new();
    let message = |files: TlsFiles| {
        let bound = crate::server::listener::acceptor(&files, false);
        format!("{:#}", bound.err().expect("it is refused"))
    };
    let mut files = authority.server();
    files.ca = Some(authority.file("nosuch"));
    assert!(message(files).starts_with("--tlscacert: cannot read"));
    let mut files = authority.server();
    files.certificate = authority.file("server-key");
    assert!(message(files).starts_with("--tlscert: "));
    let mut files = authority.server();
    files.key = authority.file("client-key");
    assert!(message(files).contains("do not match"));
}
