//! Connects blocking readers and writers to asynchronous streams, through a bounded queue.

use std::error::Error;
use std::io::{self, BufWriter, Read, Write};
use std::pin::pin;

use bytes::{Buf as _, Bytes};
use futures_util::{Stream, StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

/// Chunks in the queue.
const QUEUE: usize = 8;
const CHUNK: usize = 256 << 10;

type Chunk = io::Result<Bytes>;

/// Lets `read` consume a stream on a blocking thread. If this future is dropped, `read` gets an
/// error and not the end of its input.
pub async fn consume<T: Send + 'static, E: Into<Box<dyn Error + Send + Sync>>>(
    chunks: impl Stream<Item = Result<Bytes, E>>,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = mpsc::channel(QUEUE);
    let mut reading = spawn_blocking(move || {
        read(&mut Reader {
            receiver,
            chunk: Some(Bytes::new()),
        })
    });
    let feeding = async {
        let chunks = chunks.map(|chunk| Some(chunk.map_err(io::Error::other)));
        let mut chunks = pin!(chunks.chain(stream::iter([None])));
        while let Some(chunk) = chunks.next().await
            && sender.send(chunk).await.is_ok()
        {}
    };
    tokio::select! {
        result = &mut reading => result?,
        () = feeding => reading.await?,
    }
}

/// The stream of what `write` writes on a blocking thread, followed by its error if it fails.
pub fn produce<F>(write: F) -> impl Stream<Item = Chunk> + Send + Sync + use<F>
where
    F: FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
{
    let (sender, mut receiver) = mpsc::channel(QUEUE);
    spawn_blocking(move || {
        let mut writer = BufWriter::with_capacity(CHUNK, Writer(sender.clone()));
        if let Err(error) = write(&mut writer).and_then(|()| writer.flush()) {
            // A reader that is gone needs no error.
            drop(sender.blocking_send(Err(error)));
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context))
}

struct Reader {
    /// `None` marks the end of the stream.
    receiver: mpsc::Receiver<Option<Chunk>>,
    chunk: Option<Bytes>,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(chunk) = &mut self.chunk {
            if !chunk.is_empty() {
                return chunk.reader().read(buffer);
            }
            let next = self.receiver.blocking_recv();
            self.chunk = next
                .ok_or_else(|| io::Error::other("canceled"))?
                .transpose()?;
        }
        Ok(0)
    }
}

struct Writer(mpsc::Sender<Chunk>);

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
