//! Streamed answers: JSON documents one after another, and the multiplexed output of containers.

use std::io::ErrorKind;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::{body::Incoming, upgrade::Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, ReadHalf};

use super::Error;

/// Largest log frame or JSON line in bytes. A larger one means that the stream has another format.
const MAX_CHUNK: usize = 16 << 20;

/// Calls `each` with every line of a newline-separated JSON stream until it ends.
pub async fn json_lines<E>(
    mut body: Incoming,
    mut each: impl FnMut(&str) -> Result<(), E>,
) -> Result<(), E>
where
    E: From<Error>,
{
    let mut buffer = BytesMut::new();
    while let Some(data) = next_data(&mut body).await? {
        buffer.extend_from_slice(&data);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line = buffer.split_to(end + 1);
            emit(&line, &mut each)?;
        }
        if buffer.len() > MAX_CHUNK {
            return Err(Error::LogFraming("a line is longer than 16 MiB".to_owned()).into());
        }
    }
    emit(&buffer, &mut each)
}

fn emit<E>(line: &[u8], each: &mut impl FnMut(&str) -> Result<(), E>) -> Result<(), E> {
    let text = String::from_utf8_lossy(line);
    match text.trim() {
        "" => Ok(()),
        text => each(text),
    }
}

/// The next piece of a body, or `None` at its end.
pub async fn next_data(body: &mut Incoming) -> Result<Option<Bytes>, Error> {
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame
            .map_err(|error| Error::Http(error).in_stream())?
            .into_data()
        {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// The output of orchctl that a log frame is written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogTarget {
    /// The container's stdout.
    Stdout,
    /// The container's stderr.
    Stderr,
    /// None: the log cannot be read further, and the payload says why.
    Failure,
}

impl LogTarget {
    fn of(stream: u8) -> Option<Self> {
        match stream {
            0 | 1 => Some(Self::Stdout),
            2 => Some(Self::Stderr),
            3 => Some(Self::Failure),
            _ => None,
        }
    }
}

/// A piece of a container's output.
#[derive(Debug, PartialEq, Eq)]
pub struct LogFrame {
    /// The output that it is written to.
    pub target: LogTarget,
    /// The text, usually one line with its newline.
    pub payload: Bytes,
}

/// A connection that carries the input and the output of a process, after HTTP has ended on it.
pub type Connection = TokioIo<Upgraded>;

#[derive(Debug)]
enum Source {
    Body(Incoming),
    Connection(ReadHalf<Connection>),
}

impl Source {
    /// Appends the next bytes to `buffer`. Returns false at the end.
    async fn fill(&mut self, buffer: &mut BytesMut) -> Result<bool, Error> {
        match self {
            Self::Body(body) => {
                let data = next_data(body).await?;
                Ok(data.map(|data| buffer.extend_from_slice(&data)).is_some())
            }
            Self::Connection(connection) => {
                buffer.reserve(64 << 10);
                match connection.read_buf(buffer).await {
                    Ok(count) => Ok(count > 0),
                    // The process has ended before it has read all of its input.
                    Err(error) if error.kind() == ErrorKind::ConnectionReset => Ok(false),
                    Err(error) => Err(Error::Broken(error).in_stream()),
                }
            }
        }
    }
}

/// The output of a container or a process: framed unless it has a TTY.
#[derive(Debug)]
pub struct LogStream {
    source: Source,
    framed: bool,
    buffer: BytesMut,
}

impl LogStream {
    /// Reads `body`; `tty` says that it is a raw stream.
    pub fn new(body: Incoming, tty: bool) -> Self {
        Self::of(Source::Body(body), tty)
    }

    /// Reads the output of a process.
    pub fn attached(connection: ReadHalf<Connection>, tty: bool) -> Self {
        Self::of(Source::Connection(connection), tty)
    }

    fn of(source: Source, tty: bool) -> Self {
        Self {
            source,
            framed: !tty,
            buffer: BytesMut::new(),
        }
    }

    /// The next frame, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<LogFrame>, Error> {
        loop {
            if let Some(frame) = self.take_frame()? {
                return Ok(Some(frame));
            }
            match self.source.fill(&mut self.buffer).await? {
                true => {}
                false if self.buffer.is_empty() => return Ok(None),
                false => return Err(Error::LogFraming("it ended inside a frame".to_owned())),
            }
        }
    }

    /// Like [`Self::next`], joined with the following frames for the same output that have arrived
    /// already, because one write for many lines is faster.
    pub async fn next_joined(&mut self) -> Result<Option<LogFrame>, Error> {
        let Some(LogFrame { target, payload }) = self.next().await? else {
            return Ok(None);
        };
        let mut payload = BytesMut::from(payload);
        while self.buffer.first().copied().and_then(LogTarget::of) == Some(target)
            && let Some(frame) = self.take_frame()?
        {
            payload.extend_from_slice(&frame.payload);
        }
        let payload = payload.freeze();
        Ok(Some(LogFrame { target, payload }))
    }

    fn take_frame(&mut self) -> Result<Option<LogFrame>, Error> {
        if self.framed {
            return take_framed(&mut self.buffer);
        }
        if self.buffer.is_empty() {
            return Ok(None);
        }
        let payload = self.buffer.split().freeze();
        Ok(Some(LogFrame {
            target: LogTarget::Stdout,
            payload,
        }))
    }
}

/// Takes one frame: stream number, three zero bytes, length (big endian), payload.
fn take_framed(buffer: &mut BytesMut) -> Result<Option<LogFrame>, Error> {
    let Some((header, rest)) = buffer.split_first_chunk::<8>() else {
        return Ok(None);
    };
    let unknown = || Error::LogFraming(format!("unknown stream {}", header[0]));
    let target = LogTarget::of(header[0]).ok_or_else(unknown)?;
    let length = u32::from_be_bytes([header[4], header[5], header[6], header[7]]) as usize;
    if length > MAX_CHUNK {
        return Err(Error::LogFraming(format!("a frame of {length} bytes")));
    }
    if rest.len() < length {
        return Ok(None);
    }
    buffer.advance(8);
    Ok(Some(LogFrame {
        target,
        payload: buffer.split_to(length).freeze(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_frames_are_read_only_when_complete() {
        let mut buffer = BytesMut::from(&b"\x01\0\0\0\0\0\0\x03hi\n\x02\0\0\0\0\0\0\x02o"[..]);
        let frame = take_framed(&mut buffer).unwrap().unwrap();
        assert_eq!(
            (frame.target, &frame.payload[..]),
            (LogTarget::Stdout, &b"hi\n"[..])
        );
        assert_eq!(take_framed(&mut buffer).unwrap(), None);
        buffer.extend_from_slice(b"h");
        let frame = take_framed(&mut buffer).unwrap().unwrap();
        assert_eq!(
            (frame.target, &frame.payload[..]),
            (LogTarget::Stderr, &b"oh"[..])
        );
    }

    #[test]
    fn log_stream_without_frames_is_an_error() {
        assert!(take_framed(&mut BytesMut::from(&b"hello world"[..])).is_err());
    }
}
