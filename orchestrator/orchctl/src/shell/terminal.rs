//! The user's terminal during a session: its raw mode and its size.

use std::{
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

/// An engine refuses a size until the process exists. The pause grows by this with each attempt.
const PAUSE: Duration = Duration::from_millis(10);
const ATTEMPTS: u32 = 10;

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
        for attempt in 1..=ATTEMPTS {
            let Some(size) = size() else { break };
            match resize(client, path, size).await {
                Ok(()) => break,
                Err(error) => output::debug(&format!("cannot resize the terminal: {error}")),
            }
            tokio::time::sleep(PAUSE * attempt).await;
        }
        changes.recv().await;
    }
}
