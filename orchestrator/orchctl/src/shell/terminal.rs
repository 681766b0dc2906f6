//! The user's terminal during a session: its raw mode and its size.

use std::{
    fmt::Display,
    io::{self, IsTerminal as _},
    time::Duration,
};

use anyhow::{Result, ensure};
use crossterm::terminal;
use tokio::signal::unix::{SignalKind, signal};

use super::{Exit, Session, Signals};
use crate::{
    client::{Client, Error},
    output,
};

/// Longest wait for the answer to a size, and longest pause before it is sent again. Later sizes
/// wait meanwhile, so that they arrive in order.
const PATIENCE: Duration = Duration::from_secs(5);

/// Fails if a process with a terminal would get its input from something else.
pub fn check_input(session: &Session, remedy: &str) -> Result<()> {
    let is_fine = !session.is_raw() || io::stdin().is_terminal();
    ensure!(is_fine, "the input device is not a TTY: {remedy}");
    Ok(())
}

/// Passes every key on unchanged, until it is dropped.
pub struct RawMode(Signals);

impl RawMode {
    pub fn enter() -> io::Result<Self> {
        let signals = Signals::ending()?;
        terminal::enable_raw_mode()?;
        Ok(Self(signals))
    }

    /// Waits for a signal that would have ended the program with the terminal in raw mode.
    pub async fn interrupted(&mut self) -> Exit {
        self.0.next().await.1
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // An error means that the terminal is gone, and there is nothing to restore.
        terminal::disable_raw_mode().unwrap_or_default();
    }
}

/// Rows and columns, if the output goes to a terminal that has a size.
pub fn size() -> Option<[u16; 2]> {
    let size = terminal::window_size().ok()?;
    let size = [size.rows, size.columns];
    (io::stdout().is_terminal() && size != [0, 0]).then_some(size)
}

/// Sets the size of the terminal of the container or the exec with this path.
pub async fn resize(client: &Client, path: &str, [rows, columns]: [u16; 2]) -> Result<(), Error> {
    let call = client.post(&format!("{path}/resize"));
    let call = call.query("h", &rows.to_string());
    call.query("w", &columns.to_string()).done().await
}

/// Gives that terminal the size of the user's, now and after each change. A wrong size is no reason
/// to end a session, so failures show only with `--debug`.
pub async fn follow_size(client: &Client, path: &str) {
    let Ok(mut changes) = signal(SignalKind::window_change()) else {
        return;
    };
    loop {
        until_accepted(PATIENCE, async || match size() {
            Some(size) => resize(client, path, size).await,
            None => Ok(()),
        })
        .await;
        changes.recv().await;
    }
}

/// Repeats a request to resize a terminal until it succeeds. An engine refuses it until the process
/// exists, and a manager while it cannot reach the host. So the pauses begin short, and grow.
async fn until_accepted<E: Display>(
    patience: Duration,
    mut request: impl AsyncFnMut() -> Result<(), E>,
) {
    let mut pause = patience / 512;
    loop {
        let reason = match tokio::time::timeout(patience, request()).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the daemon does not answer".to_owned(),
        };
        output::debug(&format!("cannot resize the terminal: {reason}"));
        tokio::time::sleep(pause).await;
        pause = patience.min(2 * pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn size_is_sent_again_after_a_request_without_an_answer_and_after_many_refusals() {
        let mut requests = 0;
        let request = async || {
            requests += 1;
            match requests {
                1 => std::future::pending().await,
                2..30 => Err("refused"),
                _ => Ok(()),
            }
        };
        let accepted = tokio::time::timeout(
            10 * PATIENCE,
            until_accepted(Duration::from_millis(1), request),
        );
        accepted.await.unwrap();
        assert_eq!(requests, 30);
    }
}
