//! Finds out whether a waking task can serve a held client.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use super::held;
use super::startup::{Dialect, MAX_RESPONSE, Verdict};

/// The times of a probe.
#[derive(Clone, Copy)]
struct Times {
    connect: Duration,
    /// After this silence, the port belongs to another program.
    response: Duration,
    /// The first pause after "still starting". The next ones double up to `longest_pause`, because
    /// PostgreSQL logs each attempt.
    first_pause: Duration,
    longest_pause: Duration,
}

const TIMES: Times = Times {
    connect: Duration::from_secs(1),
    // Redis responds only after each 2 MB that it has loaded.
    response: Duration::from_secs(2),
    first_pause: Duration::from_millis(50),
    longest_pause: Duration::from_secs(1),
};
/// The connections of one probe. The caller begins another one if clients still wait.
const ATTEMPTS: usize = 20;

/// Whether a task's port is worth a client's attempt: it accepts connections, or this host cannot
/// find out. While PostgreSQL or Redis says that it is starting, this waits for a limited time.
pub async fn is_ready(port: SocketAddr) -> bool {
    probe(|| held::connect(port), Dialect::of_port(port.port()), TIMES).await
}

async fn probe<S, F>(connect: impl Fn() -> F, dialect: Option<Dialect>, times: Times) -> bool
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = io::Result<S>>,
{
    let mut pause = times.first_pause;
    for attempt in 0..ATTEMPTS {
        let stream = match timeout(times.connect, connect()).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return error.kind() != io::ErrorKind::ConnectionRefused,
            Err(_) => return false,
        };
        let Some(dialect) = dialect else {
            return true;
        };
        let is_starting = match timeout(times.response, says_starting(stream, dialect)).await {
            // A server that wants TLS closes the connection.
            Ok(said) => said.unwrap_or(false),
            // One that has said so before is only busy.
            Err(_) => attempt > 0,
        };
        if !is_starting {
            return true;
        }
        sleep(pause).await;
        pause = times.longest_pause.min(2 * pause);
    }
    false
}

async fn says_starting(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    dialect: Dialect,
) -> io::Result<bool> {
    stream.write_all(dialect.request()).await?;
    let (mut response, mut length) = ([0; MAX_RESPONSE], 0);
    loop {
        let read = stream.read(&mut response[length..]).await?;
        length += read;
        let verdict = dialect.judge(&response[..length]);
        if read == 0 || verdict != Verdict::Incomplete {
            return Ok(verdict == Verdict::Starting);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures_util::FutureExt as _;
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    const LOADING: Option<&str> = Some("-LOADING Redis is loading the dataset in memory\r\n");
    const SILENCE: Option<&str> = None;

    /// Probes a server with these responses, the last of which repeats. Returns the result, and the
    /// server's end of each connection.
    async fn probed(port: u16, responses: &[Option<&str>]) -> (bool, Vec<DuplexStream>) {
        let accepted = RefCell::new(Vec::new());
        let connect = || {
            let (client, mut server) = duplex(MAX_RESPONSE);
            let mut accepted = accepted.borrow_mut();
            if let Some(response) = responses[accepted.len().min(responses.len() - 1)] {
                let written = server.write_all(response.as_bytes()).now_or_never();
                written.unwrap().unwrap();
                server.shutdown().now_or_never().unwrap().unwrap();
            }
            accepted.push(server);
            std::future::ready(Ok(client))
        };
        let times = Times {
            response: Duration::from_millis(10),
            first_pause: Duration::ZERO,
            ..TIMES
        };
        let is_ready = probe(connect, Dialect::of_port(port), times).await;
        (is_ready, accepted.into_inner())
    }

    #[tokio::test]
    async fn other_ports_get_one_empty_connection() {
        let (is_ready, mut accepted) = probed(80, &[LOADING]).await;
        assert!(is_ready && accepted.len() == 1);
        assert_eq!(accepted[0].read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn server_is_asked_until_it_has_started_but_not_for_ever() {
        let (is_ready, accepted) = probed(6379, &[LOADING, SILENCE, Some("+PONG\r\n")]).await;
        assert_eq!((is_ready, accepted.len()), (true, 3));
        let (is_ready, accepted) = probed(6379, &[LOADING]).await;
        assert_eq!((is_ready, accepted.len()), (false, ATTEMPTS));
    }

    #[tokio::test]
    async fn program_that_is_silent_or_closes_or_speaks_another_protocol_is_ready() {
        for port in [5432, 6379] {
            for response in [SILENCE, Some(""), Some("E"), Some("SSH-2.0-OpenSSH\r\n")] {
                let (is_ready, accepted) = probed(port, &[response]).await;
                assert_eq!((is_ready, accepted.len()), (true, 1), "{response:?}");
            }
        }
    }
}
