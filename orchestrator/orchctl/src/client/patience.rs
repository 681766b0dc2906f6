//! Notices a daemon that accepts connections and does not answer.

use std::io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
use std::pin::pin;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::{Method, http::response::Parts};

use super::{Error, Host, Payload, exchange, request, ssh::Prompts, transport::Transport};

/// Time that a daemon has for an answer before it is asked whether it answers at all, and then for
/// that answer. systemd also accepts connections while orchd starts, which may take 10 s.
const PATIENCE: Duration = Duration::from_secs(15);

/// Waits for an answer for as long as the daemon answers pings. Some requests take minutes, such as
/// removing a network whose tasks have to end first.
pub async fn answered<T>(
    transport: &Transport,
    answer: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    answered_within(PATIENCE, transport, answer).await
}

async fn answered_within<T>(
    patience: Duration,
    transport: &Transport,
    answer: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let mut answer = pin!(answer);
    loop {
        if let Ok(answered) = tokio::time::timeout(patience, &mut answer).await {
            return answered;
        }
        let alive = async {
            match probe(transport, "/_ping").await {
                Err(error) if is_host_lost(&error) => Err(error),
                // Another failure is an answer too: if the daemon has ended, so does the request.
                Ok(_) | Err(_) => Ok(()),
            }
        };
        let silent = |_| match transport.endpoint().host {
            // It is unknown whether ssh has connected.
            Host::Ssh(_) => transport.timed_out(patience * 2),
            Host::Unix(_) | Host::Tcp(..) => Error::Silent {
                host: transport.shown(),
                seconds: (patience * 2).as_secs(),
                place: transport.place(),
            },
        };
        tokio::select! {
            answered = &mut answer => return answered,
            pinged = tokio::time::timeout(patience, alive) => pinged.map_err(silent)??,
        }
    }
}

/// Nothing ends a connection to a host that is gone.
fn is_host_lost(error: &Error) -> bool {
    matches!(error, Error::Connect { source, .. }
        if [TimedOut, HostUnreachable, NetworkUnreachable].contains(&source.kind()))
}

/// Reads `path` without asking the user anything, and returns the status and the headers.
pub async fn probe(transport: &Transport, path: &str) -> Result<Parts, Error> {
    let request = request(Method::GET, path).body(Payload::default());
    let connection = transport.open(Prompts::Never).await?;
    let answer = exchange(connection, request.map_err(Error::Request)?).await;
    let (head, body) = answer
        .map_err(|source| transport.broken(source))?
        .into_parts();
    transport.note_program(&head.headers);
    body.collect().await.map_err(Error::Http)?;
    Ok(head)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixListener;

    use super::*;
    use crate::client::Endpoint;

    const SHORT: Duration = Duration::from_millis(50);

    fn transport(socket: &Path) -> Transport {
        let host = Host::Unix(socket.to_owned());
        let endpoint = Endpoint {
            host,
            ..Endpoint::default()
        };
        Transport::new(endpoint).unwrap()
    }

    #[tokio::test]
    async fn daemon_that_accepts_and_never_answers_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("docker.sock");
        // The kernel accepts connections to it, but no program reads the requests.
        let _listener = UnixListener::bind(&socket).unwrap();
        let never = std::future::pending::<Result<(), Error>>();
        let waited = answered_within(SHORT, &transport(&socket), never).await;
        let words = waited.unwrap_err().to_string();
        assert!(words.contains(&socket.display().to_string()), "{words}");
        assert!(words.contains("systemctl status orchd"), "{words}");
    }

    #[tokio::test]
    async fn long_request_is_awaited_while_the_daemon_answers_pings() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let (pinged, pings) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            let mut pinged = Some(pinged);
            while let Ok((mut stream, _)) = listener.accept().await {
                stream.read_buf(&mut Vec::new()).await.unwrap();
                let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nOK";
                stream.write_all(answer).await.unwrap();
                pinged.take().map(|pinged| pinged.send(()));
            }
        });
        let answer = async { pings.await.map_err(|_| unreachable!()) };
        assert!(
            answered_within(SHORT, &transport(&socket), answer)
                .await
                .is_ok()
        );
    }
}
