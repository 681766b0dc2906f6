//! Finds the lines in the bytes of an engine's log, and those that were read before a break.

use bytes::{Buf as _, Bytes, BytesMut};
use orchd_node::engine::LogText;

/// Bytes of a frame's header: the stream, three zeros, and the length.
const HEADER: usize = 8;
const STDERR: u8 = 2;
/// The stream for errors of the engine.
const ERROR: u8 = 3;
/// Bytes after which a terminal's line is split. Engines split other lines at 16 KiB.
const LONGEST_LINE: usize = 1 << 20;

/// A line's time, in nanoseconds since 1970.
pub fn nanoseconds(time: &str) -> Option<u64> {
    let time: jiff::Timestamp = time.parse().ok()?;
    time.as_nanosecond().try_into().ok()
}

/// A line with its time in nanoseconds since 1970.
pub struct Timed {
    pub time: u64,
    pub line: LogText,
}

/// Decodes a log that was requested with timestamps and details.
pub struct Decoder {
    /// A terminal's log has no frames.
    has_terminal: bool,
    pending: BytesMut,
    /// The time of the last line.
    time: u64,
}

impl Decoder {
    pub fn new(has_terminal: bool) -> Self {
        Self {
            has_terminal,
            pending: BytesMut::new(),
            time: 0,
        }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    /// The next complete line. An error says why the log cannot be read further.
    pub fn next(&mut self) -> Result<Option<Timed>, String> {
        if self.has_terminal {
            let mut bytes = self.pending.iter().take(LONGEST_LINE);
            let end = bytes.position(|byte| *byte == b'\n').map(|end| end + 1);
            let end = end.or((self.pending.len() >= LONGEST_LINE).then_some(LONGEST_LINE));
            return Ok(end.map(|end| self.take(end, false)));
        }
        let Some((&[stream, .., a, b, c, d], rest)) = self.pending.split_first_chunk::<HEADER>()
        else {
            return Ok(None);
        };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if stream > ERROR || length > 4 * LONGEST_LINE {
            return Err("its engine has sent something that is not a log".to_owned());
        }
        let Some(payload) = rest.get(..length) else {
            return Ok(None);
        };
        if stream == ERROR {
            return Err(String::from_utf8_lossy(payload).trim().to_owned());
        }
        self.pending.advance(HEADER);
        Ok(Some(self.take(length, stream == STDERR)))
    }

    /// At the end of the log: a terminal's last line, if that has no end.
    pub fn rest(&mut self) -> Result<Option<Timed>, String> {
        match self.pending.len() {
            0 => Ok(None),
            length if self.has_terminal => Ok(Some(self.take(length, false))),
            _ => Err("its engine has ended it in the middle of a line".to_owned()),
        }
    }

    /// A text without a time continues the line before it.
    fn take(&mut self, length: usize, stderr: bool) -> Timed {
        let text: Bytes = self.pending.split_to(length).freeze();
        if let Some(line) = LogText::parse(stderr, &text)
            && let Some(time) = nanoseconds(&line.time)
        {
            self.time = time;
            return Timed { time, line };
        }
        let time = jiff::Timestamp::from_nanosecond(self.time.into()).unwrap_or_default();
        let line = LogText {
            stderr,
            time: format!("{time:.9}"),
            details: String::new(),
            text,
        };
        let time = self.time;
        Timed { time, line }
    }
}

/// How far a log was read. A time alone does not say that: the parts of a long line have the same
/// time, and a line of one stream can follow a later one of the other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// The latest time so far.
    pub time: u64,
    /// The number of lines from the first one with that time on.
    lines: u64,
}

impl Position {
    pub fn has_begun(self) -> bool {
        self.lines > 0
    }

    /// Moves behind a line.
    pub fn pass(&mut self, time: u64) {
        if time > self.time {
            *self = Self { time, lines: 0 };
        }
        self.lines += 1;
    }

    pub fn is_beyond(self, other: Self) -> bool {
        (self.time, self.lines) > (other.time, other.lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: &str = "1970-01-01T00:00:01.000000000Z";

    #[test]
    fn terminal_log_is_split_at_line_ends_and_within_endless_lines() {
        let long = format!("{TIME}  {}", "x".repeat(LONGEST_LINE));
        let mut decoder = Decoder::new(true);
        decoder.push(format!("{TIME}  one\r\n{long}").as_bytes());
        assert_eq!(decoder.next().unwrap().unwrap().line.text, "one\r\n");
        let first = decoder.next().unwrap().unwrap().line;
        assert!(decoder.next().unwrap().is_none());
        let second = decoder.rest().unwrap().unwrap().line;
        assert_eq!(first.text.len() + second.text.len(), LONGEST_LINE);
        assert_eq!(second.time, TIME);
    }

    #[test]
    fn error_frame_and_half_a_frame_are_errors() {
        let mut decoder = Decoder::new(false);
        decoder.push(b"\x03\0\0\0\0\0\0\x07dama");
        assert!(decoder.next().unwrap().is_none());
        assert!(decoder.rest().is_err());
        decoder.push(b"ged");
        assert_eq!(decoder.next().err().unwrap(), "damaged");
    }

    #[test]
    fn log_that_is_read_again_continues_behind_any_line_also_if_times_go_back() {
        let times = [1, 2, 2, 4, 3, 4, 3, 5];
        for read in 0..=times.len() {
            let (mut before, mut again) = (Position::default(), Position::default());
            times[..read].iter().for_each(|time| before.pass(*time));
            let mut new = times.to_vec();
            new.retain(|time| {
                again.pass(*time);
                again.is_beyond(before)
            });
            assert_eq!(new, times[read..]);
        }
    }
}
