//! Ends a stream from another host with the reason, if it breaks.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, stream};

use crate::engine::execs::OpenExec;
use crate::wire::truncated;

/// Bytes of a frame's header: the stream, three zeros, and the length.
const HEADER: usize = 8;
/// The stream for errors of the daemon.
const ERROR: u8 = 3;
/// Most bytes of an incomplete frame that are kept. Engines send frames of at most 32 KiB, or one
/// line of a log.
const LARGEST_FRAME: usize = 4 << 20;

/// What a stream consists of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Frames of standard output and standard error.
    Frames,
    /// The bytes of a terminal.
    Terminal,
    /// An archive or JSON. These have no place for a message.
    Other,
}

impl Form {
    /// The form of the output of a process.
    pub fn of_process(has_terminal: bool) -> Self {
        match has_terminal {
            true => Self::Terminal,
            false => Self::Frames,
        }
    }

    fn message(self, reason: &str) -> Bytes {
        let text = format!("{reason}; this stream ends here, and the process may still run");
        match self {
            Self::Frames => {
                let length = u32::try_from(text.len()).unwrap_or_default().to_be_bytes();
                [&[ERROR, 0, 0, 0], &length, text.as_bytes()]
                    .concat()
                    .into()
            }
            Self::Terminal => format!("\r\norchd: {text}\r\n").into(),
            Self::Other => Bytes::new(),
        }
    }

    /// How many bytes at the beginning of `read` may be passed on. A message cannot follow half of
    /// a frame.
    fn complete(self, read: &[u8]) -> usize {
        if self != Self::Frames {
            return read.len();
        }
        let mut rest = read;
        while let Some(([.., a, b, c, d], payload)) = rest.split_first_chunk::<HEADER>()
            && let Some(after) = payload.get(u32::from_be_bytes([*a, *b, *c, *d]) as usize..)
        {
            rest = after;
        }
        read.len() - rest.len()
    }
}

/// What may break a stream, with the reasons.
pub struct Breaks {
    /// Is done when the stream must end although its connection is open.
    pub interruption: Pin<Box<dyn Future<Output = String> + Send>>,
    /// The reason for a connection that fails.
    pub lost: String,
    /// The exec that fails with the stream, if there is one.
    pub exec: Option<Arc<OpenExec>>,
}

/// The bytes of `source`, and after them the reason and an error if it breaks.
pub fn with_reason<E: Send>(
    source: impl Stream<Item = Result<Bytes, E>> + Send + Unpin + 'static,
    form: Form,
    breaks: Breaks,
) -> impl Stream<Item = io::Result<Bytes>> + Send + Unpin + 'static {
    let open = Some((source, breaks, BytesMut::new()));
    let pieces = stream::unfold(open, move |open| async move {
        let (mut source, mut breaks, mut pending) = open?;
        let reason = loop {
            let next = tokio::select! {
                biased;
                reason = &mut breaks.interruption => break reason,
                next = source.next() => next,
            };
            match next {
                Some(Ok(read)) if pending.len() <= LARGEST_FRAME => pending.extend(read),
                // An engine writes the errors of a start as they are, without a frame.
                None if !pending.is_empty() => return Some((Ok(pending.freeze()), None)),
                None => return None,
                Some(_) => break breaks.lost,
            }
            let complete = pending.split_to(form.complete(&pending)).freeze();
            if !complete.is_empty() {
                return Some((Ok(complete), Some((source, breaks, pending))));
            }
        };
        tracing::info!(reason, "a stream from another host broke off");
        if let Some(exec) = breaks.exec {
            exec.mark_cut(&reason);
        }
        Some((Err(reason), None))
    });
    Box::pin(pieces.flat_map(move |piece| match piece {
        Ok(piece) => stream::iter([Ok(piece)]).left_stream(),
        Err(reason) => truncated::after(form.message(&reason)).right_stream(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME: &[u8] = b"\x01\0\0\0\0\0\0\x02ok";

    /// The bytes that a client gets, as `Err` if an error follows them.
    async fn read(pieces: Vec<Result<&'static [u8], ()>>, form: Form) -> Result<Vec<u8>, Vec<u8>> {
        let source = stream::iter(pieces).map(|piece| piece.map(Bytes::from_static));
        let breaks = Breaks {
            interruption: Box::pin(std::future::pending()),
            lost: "lost".to_owned(),
            exec: None,
        };
        let read: Vec<_> = with_reason(source, form, breaks).collect().await;
        let bytes = read.iter().flatten().flatten().copied().collect();
        match read.iter().all(Result::is_ok) {
            true => Ok(bytes),
            false => Err(bytes),
        }
    }

    #[tokio::test]
    async fn stream_that_ends_by_itself_is_unchanged() {
        for form in [Form::Frames, Form::Terminal, Form::Other] {
            let pieces = vec![
                Ok(&FRAME[..3]),
                Ok(&FRAME[3..]),
                Ok(&b"no frame at all"[..]),
            ];
            let whole = [FRAME, b"no frame at all"].concat();
            assert_eq!(read(pieces, form).await.unwrap(), whole);
        }
    }

    #[tokio::test]
    async fn reason_follows_the_last_complete_frame() {
        let pieces = vec![Ok(FRAME), Ok(&FRAME[..9]), Err(())];
        let read = read(pieces, Form::Frames).await.unwrap_err();
        let message = read.strip_prefix(FRAME).unwrap();
        assert_eq!(
            (message[0], Form::Frames.complete(message)),
            (ERROR, message.len())
        );
        assert!(message[HEADER..].starts_with(b"lost; "));
    }

    #[tokio::test]
    async fn archive_that_breaks_ends_with_an_error() {
        assert!(read(vec![Ok(b"tar"), Err(())], Form::Other).await.is_err());
    }
}
