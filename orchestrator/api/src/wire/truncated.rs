//! Ends a response so that every HTTP client sees that it is incomplete.

use std::io;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};

/// The end of a body: `message`, and then an error, at which the server closes the connection
/// without the last chunk. A message alone would pass for output with a terminal, and in SDKs that
/// do not know the error frame.
pub fn after(message: Bytes) -> impl Stream<Item = io::Result<Bytes>> + Send {
    stream::iter([Ok(message)]).chain(stream::once(async {
        // hyper flushes when a body is pending, and discards its buffer at an error.
        tokio::task::yield_now().await;
        Err(io::Error::other("the response is incomplete"))
    }))
}
