//! The client's side of a connection. A client can end its input and still get its answer. One that
//! does not read its answer is disconnected.

use std::future::Future;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::Sleep;
use tokio_rustls::server::TlsStream;

use crate::server::connections::Connection;
use crate::server::long_query::FirstLine;

/// A connected socket of a client.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Whether the socket shows at once if the client is gone or has only ended its input.
    const SHOWS_LEAVING: bool;

    fn descriptor(&self) -> BorrowedFd<'_>;
}

impl Socket for UnixStream {
    const SHOWS_LEAVING: bool = true;

    fn descriptor(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }
}

impl Socket for TlsStream<TcpStream> {
    const SHOWS_LEAVING: bool = false;

    fn descriptor(&self) -> BorrowedFd<'_> {
        self.get_ref().0.as_fd()
    }
}

impl Socket for TcpStream {
    const SHOWS_LEAVING: bool = false;

    fn descriptor(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }
}

/// A connection that this host has opened for a manager, which resets it when it is gone.
impl Socket for tokio_rustls::client::TlsStream<TcpStream> {
    const SHOWS_LEAVING: bool = true;

    fn descriptor(&self) -> BorrowedFd<'_> {
        self.get_ref().0.as_fd()
    }
}

/// A client's socket that enforces these rules.
pub struct ClientStream<S> {
    socket: S,
    connection: Connection,
    /// Longest time in which the client may read nothing of its answer.
    limit: Duration,
    /// Runs while the client reads nothing.
    patience: Option<Pin<Box<Sleep>>>,
    /// The task that waits for the end of the input, which is held back while a write is blocked.
    reader: Option<Waker>,
    input: Input,
    first_line: FirstLine,
    /// Input for hyper that was held back.
    released: Bytes,
}

/// State of a client's input.
enum Input {
    /// More may come.
    Open,
    /// It has ended. The future is done when hyper may see that.
    Ending(Pin<Box<dyn Future<Output = ()> + Send>>),
    /// It has ended, and hyper may see that.
    Over,
}

impl<S: Socket> ClientStream<S> {
    pub fn new(socket: S, connection: Connection, stalled: Duration, longest_head: usize) -> Self {
        Self {
            socket,
            connection,
            limit: stalled,
            patience: None,
            reader: None,
            input: Input::Open,
            first_line: FirstLine::new(longest_head),
            released: Bytes::new(),
        }
    }

    /// Reads from the client. Holds a request back until its first line is complete.
    /// Returns whether the input has ended.
    fn poll_input(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<bool>> {
        loop {
            if !self.released.is_empty() {
                let length = self.released.len().min(buffer.remaining());
                buffer.put_slice(&self.released.split_to(length));
                return Poll::Ready(Ok(false));
            }
            let known = buffer.filled().len();
            ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
            let read = &buffer.filled()[known..];
            if read.is_empty() && buffer.remaining() > 0 {
                self.released = self.first_line.rest().into();
                if self.released.is_empty() {
                    return Poll::Ready(Ok(true));
                }
                continue;
            }
            if !self.connection.is_idle() || !self.first_line.holds(read) {
                return Poll::Ready(Ok(false));
            }
            self.released = self.first_line.take(read).unwrap_or_default().into();
            buffer.set_filled(known);
        }
    }

    /// Shows hyper the end of the input, but only when no answer is lost by it: hyper takes it for
    /// the end of the client.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Input::Ending(ending) = &mut self.input {
            ready!(ending.as_mut().poll(cx));
            self.input = Input::Over;
        }
        // The client may still be reading the end of an answer.
        if self.patience.is_some() {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    /// The result of a write, or an error if the client has read nothing for too long.
    fn unless_stalled<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.patience = None;
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
            return written;
        }
        let limit = self.limit;
        let patience = self
            .patience
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        ready!(patience.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the client has read nothing for {} s", limit.as_secs()),
        )))
    }
}

impl<S: Socket> AsyncRead for ClientStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !matches!(self.input, Input::Open) {
            return self.poll_end(cx);
        }
        let ended = ready!(self.poll_input(cx, buffer));
        // If a client leaves without having read everything, there is an error instead of the end.
        if matches!(ended, Ok(false)) {
            return Poll::Ready(Ok(()));
        }
        if ended.is_err() {
            self.connection.mark_broken();
        }
        let socket = self.socket.descriptor().try_clone_to_owned()?;
        self.input = if S::SHOWS_LEAVING {
            Input::Ending(Box::pin(self.connection.clone().ends_input(socket)))
        } else if let Some(heeded) = self.connection.remote_end(socket) {
            Input::Ending(Box::pin(heeded))
        } else {
            return Poll::Ready(ended.map(drop));
        };
        self.poll_end(cx)
    }
}

impl<S: Socket> AsyncWrite for ClientStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.unless_stalled(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, pieces);
        self.unless_stalled(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.socket).poll_flush(cx);
        self.unless_stalled(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = Pin::new(&mut self.socket).poll_shutdown(cx);
        self.unless_stalled(cx, ended)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::timeout;

    use super::*;
    use crate::server::client::Client;
    use crate::server::connections::{Limits, Places};

    const SOON: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn end_of_input_arrives_when_a_slow_client_has_read_the_output() {
        let (mut client, socket) = UnixStream::pair().unwrap();
        let connection = Places::new(Limits::default()).take(Client::Process(7));
        let connection = connection.unwrap();
        connection.hand_over();
        let stream = ClientStream::new(socket, connection, SOON, 1024);
        let (mut input, mut output) = tokio::io::split(stream);
        // More than the socket holds, so that writing has to wait for the client.
        let (sent, mut received) = (vec![0; 8 << 20], vec![0; 8 << 20]);
        let mut writing = Box::pin(output.write_all(&sent));
        assert!((&mut writing).now_or_never().is_none());
        client.shutdown().await.unwrap();
        let end = tokio::spawn(async move { input.read(&mut [0]).await.unwrap() });
        tokio::task::yield_now().await;
        tokio::try_join!(writing, client.read_exact(&mut received)).unwrap();
        assert_eq!(timeout(SOON, end).await.unwrap().unwrap(), 0);
    }
}
