//! The input of a process on another host.
//!
//! Closing a connection to a node resets it, which discards unsent bytes. A client may leave as
//! soon as it has written its input, so the connection stays open for a while after that.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::AsyncWrite;

/// Time that the process has to read the input of a client that has left.
const LINGER: Duration = Duration::from_secs(30);

/// A writer that is closed [`LINGER`] after it is dropped, if it has carried a complete input.
pub struct Lingering {
    writer: Pin<Box<dyn AsyncWrite + Send>>,
    has_input: bool,
    is_complete: bool,
}

impl Lingering {
    pub fn new(writer: impl AsyncWrite + Send + 'static) -> Self {
        Self {
            writer: Box::pin(writer),
            has_input: false,
            is_complete: false,
        }
    }
}

impl AsyncWrite for Lingering {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_input = true;
        self.writer.as_mut().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_complete = true;
        self.writer.as_mut().poll_shutdown(cx)
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        if self.has_input
            && self.is_complete
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let writer = std::mem::replace(&mut self.writer, Box::pin(tokio::io::sink()));
            runtime.spawn(async move {
                tokio::time::sleep(LINGER).await;
                drop(writer);
            });
        }
    }
}
