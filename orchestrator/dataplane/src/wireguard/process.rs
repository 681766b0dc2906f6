//! Starts, updates and stops the program `orchd-wireguard`.
//!
//! The program outlives the daemon, so that a restart of the daemon interrupts no traffic. It ends
//! when its device is removed, and its device disappears when it ends.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::protocol::{Answer, Identity, Update};
use crate::error::Error;

/// Time limit for an answer of the program. All other changes of the data plane wait meanwhile.
const PATIENCE: Duration = Duration::from_secs(3);

/// Starts the program for a device, and waits until it has made the device and opened its port.
pub(super) async fn start(
    program: &Path,
    device: &str,
    socket: &Path,
    identity: &Identity,
) -> Result<(), Error> {
    let failed = || Error::io(format!("start {}", program.display()));
    let mut command = Command::new(program);
    command.arg(device).arg(socket).current_dir("/");
    // In a group of its own, it does not get the signals that end the daemon's group.
    command.process_group(0);
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(failed())?;
    let started = match (child.stdout.take(), child.stdin.take()) {
        (Some(output), Some(input)) => ask(output, input, identity).await,
        _ => Err(io::ErrorKind::BrokenPipe.into()),
    };
    if started.is_err() {
        // It may have ended by itself.
        _ = child.start_kill();
    }
    started.map_err(failed())
}

/// Gives the program its peers. One failure says little, because both sides also give up when only
/// this daemon was held up, and replacing the program would interrupt all encrypted traffic.
pub(super) async fn update(socket: &Path, update: &Update) -> Result<(), Error> {
    if send(socket, update).await.is_ok() {
        return Ok(());
    }
    send(socket, update).await
}

async fn send(socket: &Path, update: &Update) -> Result<(), Error> {
    let failed = || Error::io(format!("update orchd-wireguard at {}", socket.display()));
    let connection = UnixStream::connect(socket).await.map_err(failed())?;
    let (output, input) = connection.into_split();
    ask(output, input, update).await.map_err(failed())
}

/// Ends the program that listens at a socket, if there is one, even if it hangs.
pub(super) async fn stop(socket: &Path) {
    let connected = UnixStream::connect(socket).await;
    // The next program replaces a file that is left.
    _ = std::fs::remove_file(socket);
    let Ok(mut connection) = connected else {
        return;
    };
    let pid = connection.peer_cred().ok().and_then(|peer| peer.pid());
    // The pid is 0 if the program runs in another pid namespace.
    if let Some(pid @ 1..) = pid
        && kill(Pid::from_raw(pid), Signal::SIGKILL).is_ok()
    {
        // The connection ends or breaks when the kernel closes the program's files.
        _ = timeout(
            PATIENCE,
            tokio::io::copy(&mut connection, &mut tokio::io::sink()),
        )
        .await;
    }
}

async fn ask(
    output: impl AsyncRead + Unpin,
    mut input: impl AsyncWrite + Unpin,
    message: &impl Serialize,
) -> io::Result<()> {
    let mut line = serde_json::to_string(message)? + "\n";
    let exchange = async {
        input.write_all(line.as_bytes()).await?;
        line.clear();
        BufReader::new(output).read_line(&mut line).await
    };
    match timeout(PATIENCE, exchange).await {
        Err(_) => Err(io::Error::other("it does not answer")),
        Ok(Ok(0)) => Err(io::Error::other("it has ended")),
        Ok(read) => {
            read?;
            serde_json::from_str::<Answer>(&line)?.map_err(io::Error::other)
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::super::protocol::Peers;
    use super::*;

    #[tokio::test]
    async fn update_is_sent_again_if_the_program_has_given_up_on_a_slow_daemon() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket).unwrap();
        let program = async {
            drop(listener.accept().await);
            let mut connection = BufReader::new(listener.accept().await.unwrap().0);
            connection.read_line(&mut String::new()).await.unwrap();
            connection.write_all(b"{\"Ok\":null}\n").await.unwrap();
        };
        let peers = Update {
            mtu: 1400,
            peers: Peers::new(),
        };
        let updated = async { update(&socket, &peers).await.unwrap() };
        tokio::join!(updated, program);
    }
}
