//! Connects standard input and output to a process in a container, for `exec` and `attach`.

mod input;
mod signals;
mod terminal;

use std::io::{self, Write};

use anyhow::{Result, bail};
use tokio::task::spawn_blocking;

pub use signals::Signals;
pub use terminal::{check_input, follow_size, resize, size};

use crate::{
    client::{Connection, LogFrame, LogStream, LogTarget},
    flags::DetachKeys,
};
use terminal::RawMode;

/// Ends orchctl with this code and without a message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("exit code {0}")]
pub struct Exit(pub u8);

/// Ends orchctl as a process has ended. A code that does not fit is still a failure.
pub fn exit_as(code: i64) -> Result<()> {
    match code {
        0 => Ok(()),
        _ => Err(Exit(code.try_into().unwrap_or(u8::MAX)).into()),
    }
}

/// How the process is connected.
#[derive(Debug)]
pub struct Session {
    /// Whether the process gets standard input.
    pub has_input: bool,
    /// Whether the process has a terminal.
    pub tty: bool,
    /// The keys that end a session with a terminal.
    pub keys: DetachKeys,
}

/// Why a session has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The daemon has ended the output.
    Closed,
    /// The user has typed the detach keys.
    Detached,
}

impl Session {
    /// Carries input and output until one of them ends the session, and does `beside` meanwhile.
    pub async fn run(
        &self,
        connection: Connection,
        beside: impl Future<Output = ()>,
    ) -> Result<End> {
        let (reader, writer) = tokio::io::split(connection);
        let mut raw_mode = self.is_raw().then(RawMode::enter).transpose()?;
        let interrupted = async {
            match &mut raw_mode {
                Some(raw_mode) => raw_mode.interrupted().await,
                None => std::future::pending().await,
            }
        };
        let beside = async {
            beside.await;
            std::future::pending().await
        };
        tokio::select! {
            shown = show(LogStream::attached(reader, self.tty)) => shown.map(|()| End::Closed),
            detached = input::send(self, writer) => detached.map(|()| End::Detached),
            exit = interrupted => Err(exit.into()),
            never = beside => never,
        }
    }

    /// Waits for something after the session. Signals stay caught after raw mode, so this lets them
    /// end the program again.
    pub async fn after<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        if !self.is_raw() {
            return work.await;
        }
        let mut signals = Signals::ending()?;
        tokio::select! {
            done = work => done,
            (_, exit) = signals.next() => Err(exit.into()),
        }
    }

    /// Whether the user's terminal passes every key on.
    fn is_raw(&self) -> bool {
        self.tty && self.has_input
    }
}

/// Writes the output in another thread, so that keys and signals still work while it is blocked.
async fn show(mut stream: LogStream) -> Result<()> {
    while let Some(frame) = stream.next_joined().await? {
        spawn_blocking(move || show_frame(&frame)).await??;
    }
    Ok(())
}

/// Writes a piece of a container's output to stdout or stderr. An error of the daemon is returned.
pub fn show_frame(LogFrame { target, payload }: &LogFrame) -> Result<()> {
    match target {
        LogTarget::Stdout => write(io::stdout(), payload),
        LogTarget::Stderr => write(io::stderr(), payload),
        LogTarget::Failure => bail!("{}", String::from_utf8_lossy(payload).trim_end()),
    }
}

fn write(mut out: impl Write, bytes: &[u8]) -> Result<()> {
    out.write_all(bytes)?;
    Ok(out.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_of_a_process_is_kept_and_a_failure_never_becomes_zero() {
        let code = |code| exit_as(code).err().map(|error| error.downcast().unwrap());
        assert_eq!(code(0), None);
        assert_eq!(code(127), Some(Exit(127)));
        assert_eq!((code(256), code(-1)), (Some(Exit(255)), Some(Exit(255))));
    }
}
