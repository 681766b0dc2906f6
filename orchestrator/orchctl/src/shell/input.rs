//! Sends standard input to a process, and finds the detach keys in it.

use std::io::{self, Read as _};

use anyhow::{Context as _, Result};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt as _},
    sync::mpsc,
};

use super::Session;

/// Sends the input, then closes this direction of the connection. Returns only if the user detaches
/// or the input cannot be read: otherwise the end of the output ends the session.
pub async fn send(session: &Session, mut connection: impl AsyncWrite + Unpin) -> Result<()> {
    if session.has_input {
        let mut pieces = read_in_a_thread();
        let mut finder = session.tty.then(|| KeyFinder::new(&session.keys.bytes));
        while let Some(piece) = pieces.recv().await {
            let piece = piece.context("cannot read standard input")?;
            let (piece, is_detached) = match &mut finder {
                Some(finder) => finder.filter(&piece),
                None => (piece, false),
            };
            let sent = connection.write_all(&piece).await;
            let sent = sent.and(connection.flush().await);
            if is_detached {
                return Ok(());
            }
            // A process may end without reading its input.
            if sent.is_err() {
                break;
            }
        }
    }
    connection.shutdown().await.unwrap_or_default();
    std::future::pending().await
}

/// A read of standard input cannot be cancelled. Tokio would wait for its own reader at the end of
/// the program; nothing waits for this thread.
fn read_in_a_thread() -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, pieces) = mpsc::channel(2);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let piece = match io::stdin().read(&mut buffer) {
                Ok(0) => return,
                read => read.map(|count| buffer[..count].to_vec()),
            };
            if sender.blocking_send(piece).is_err() {
                return;
            }
        }
    });
    pieces
}

/// Finds a sequence of keys in input that comes in pieces.
struct KeyFinder<'a> {
    keys: &'a [u8],
    /// The last input, which may be the beginning of the sequence.
    held: Vec<u8>,
}

impl<'a> KeyFinder<'a> {
    fn new(keys: &'a [u8]) -> Self {
        Self {
            keys,
            held: Vec::new(),
        }
    }

    /// The input that is meant for the process, and whether the whole sequence has followed it.
    fn filter(&mut self, piece: &[u8]) -> (Vec<u8>, bool) {
        let mut passed = Vec::new();
        for byte in piece {
            self.held.push(*byte);
            while !self.keys.starts_with(&self.held) {
                passed.push(self.held.remove(0));
            }
            if self.held == self.keys {
                return (passed, true);
            }
        }
        (passed, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_keys_are_found_across_reads_and_are_not_sent() {
        let mut finder = KeyFinder::new(b"pq");
        assert_eq!(finder.filter(b"abp"), (b"ab".to_vec(), false));
        assert_eq!(finder.filter(b"qc"), (Vec::new(), true));
    }

    #[test]
    fn beginning_of_the_detach_keys_is_sent_when_another_key_follows() {
        let mut finder = KeyFinder::new(b"ppq");
        assert_eq!(finder.filter(b"pp"), (Vec::new(), false));
        assert_eq!(finder.filter(b"xq"), (b"ppxq".to_vec(), false));
        assert_eq!(finder.filter(b"pppq"), (b"p".to_vec(), true));
    }
}
