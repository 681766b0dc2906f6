//! Catches signals, to pass them on or to restore the terminal before the end.

use std::{io, task::Poll};

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Exit;

/// The signals by which users and other programs end a program.
const ENDING: [(&str, SignalKind); 4] = [
    ("HUP", SignalKind::hangup()),
    ("INT", SignalKind::interrupt()),
    ("QUIT", SignalKind::quit()),
    ("TERM", SignalKind::terminate()),
];
/// Further signals that programs in containers use.
const OTHERS: [(&str, SignalKind); 4] = [
    ("ALRM", SignalKind::alarm()),
    ("USR1", SignalKind::user_defined1()),
    ("USR2", SignalKind::user_defined2()),
    ("WINCH", SignalKind::window_change()),
];

/// Signals that no longer have their usual effect, until the end of the program.
#[derive(Debug)]
pub struct Signals(Vec<(&'static str, SignalKind, Signal)>);

impl Signals {
    /// Catches the signals that would end the program.
    pub fn ending() -> io::Result<Self> {
        Self::catch(&ENDING)
    }

    /// Catches the signals that `attach` passes on.
    pub fn all() -> io::Result<Self> {
        Self::catch(&[ENDING, OTHERS].concat())
    }

    fn catch(kinds: &[(&'static str, SignalKind)]) -> io::Result<Self> {
        let caught = kinds
            .iter()
            .map(|&(name, kind)| Ok((name, kind, signal(kind)?)));
        caught.collect::<io::Result<_>>().map(Self)
    }

    /// The next signal: its name, and the exit code that a shell reports for it.
    pub async fn next(&mut self) -> (&'static str, Exit) {
        std::future::poll_fn(|context| {
            for (name, kind, signal) in &mut self.0 {
                if signal.poll_recv(context).is_ready() {
                    return Poll::Ready((*name, Exit(128 + kind.as_raw_value() as u8)));
                }
            }
            Poll::Pending
        })
        .await
    }
}
