//! Which manager gets a request, against managers with scripted responses.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::client::{Client, Endpoint, Error, Host};

const OK: &str = "200 OK";
const STALE: &str = "200 OK\r\nWarning: 110 orchd \"old\"";
const OLDER: &str = "200 OK\r\nServer: orchd/0.6.0 (linux)";
const NEWER: &str = "200 OK\r\nServer: orchd/99.0.0 (linux)";
const SAME: &str = concat!("200 OK\r\nServer: orchd/", env!("CARGO_PKG_VERSION"));
const DOCKER: &str = "200 OK\r\nServer: Docker/28.0.1 (linux)";
const WORKER: &str = "503 Service Unavailable";
/// Reads the request, and closes the connection.
const DIES: &str = "dies";
const HANGS: &str = "hangs";

/// A client of managers that each give these responses in turn, and then close their port. The body
/// is the manager's position.
async fn client(managers: &[&'static [&'static str]]) -> Client {
    let mut hosts = Vec::new();
    for (position, &responses) in managers.iter().enumerate() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        hosts.push(Host::parse(&listener.local_addr().unwrap().to_string()).unwrap());
        tokio::spawn(async move {
            for &head in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream
                    .read_buf(&mut Vec::with_capacity(4096))
                    .await
                    .unwrap();
                let response = format!("HTTP/1.1 {head}\r\nContent-Length: 1\r\n\r\n{position}");
                match head {
                    HANGS => std::future::pending().await,
                    DIES => {}
                    _ => stream.write_all(response.as_bytes()).await.unwrap(),
                }
            }
        });
    }
    let endpoint = Endpoint {
        host: hosts.remove(0),
        fallbacks: hosts,
        ..Endpoint::default()
    };
    Client::new(endpoint).unwrap()
}

#[tokio::test]
async fn write_goes_to_the_first_manager_that_is_ready() {
    let cases: [(&[&str], &str); 7] = [
        (&[OK, OK], "0"),
        (&[], "1"),
        (&[HANGS], "1"),
        (&[STALE, OK], "1"),
        (&[OLDER, OLDER], "1"),
        (&[WORKER, OK], "1"),
        // It is lost between the probe and the request, which was therefore not sent.
        (&[OK], "1"),
    ];
    for (first, expected) in cases {
        let client = client(&[first, &[OK, OK]]).await;
        assert_eq!(
            client.post("/x").text().await.unwrap(),
            expected,
            "{first:?}"
        );
    }
}

#[tokio::test]
async fn read_is_repeated_elsewhere_but_a_write_that_was_sent_is_not() {
    let reader = client(&[&[OK, DIES], &[OK, OK]]).await;
    assert_eq!(reader.get("/x").text().await.unwrap(), "1");
    let writer = client(&[&[OK, DIES], &[OK, OK]]).await;
    assert!(matches!(
        writer.post("/x").text().await,
        Err(Error::Unconfirmed(_))
    ));
    assert_eq!(writer.post("/next").text().await.unwrap(), "1");
}

#[tokio::test]
async fn without_a_quorum_a_stale_manager_answers_and_without_any_all_are_named() {
    let reader = client(&[&[], &[WORKER, WORKER], &[STALE, OK]]).await;
    assert_eq!(reader.get("/x").text().await.unwrap(), "2");
    let error = client(&[&[], &[]])
        .await
        .get("/x")
        .text()
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(error.matches("tcp://127.0.0.1:").count(), 2, "{error}");
}

#[tokio::test]
async fn write_is_not_sent_to_an_orchd_of_another_release() {
    // Each responds to one request, which is the ping.
    let cases: [(&[&str], &str); 2] = [
        (&[OLDER], "upgrade the cluster"),
        (&[NEWER], "upgrade orchctl"),
    ];
    for (responses, advice) in cases {
        let error = client(&[responses]).await.post("/x").done().await;
        let error = error.unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
    let engine = client(&[&[DOCKER, DOCKER]]).await;
    engine.post("/x").done().await.unwrap();
}

#[tokio::test]
async fn release_is_learned_from_earlier_responses_and_follows_an_upgrade() {
    let client = client(&[&[OLDER, OLDER, OLDER, SAME, SAME]]).await;
    client.get("/version").done().await.unwrap();
    client.post_orch("/swarm/backup").done().await.unwrap();
    for refused in [client.post("/x"), client.get_orch("/stacks/a/record")] {
        let outcome = refused.done().await;
        assert!(matches!(outcome, Err(Error::OtherRelease { .. })));
    }
    client.get("/version").done().await.unwrap();
    client.post("/x").done().await.unwrap();
}
