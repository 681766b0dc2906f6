//! Adapts log messages from older nodes, and for older readers.

use orch_proto::LogLine;
use orchd_link::log_block::{self, LogPosition};

/// Lines that an older node sends again when it continues a log: it cannot leave them out.
pub(super) struct Repeated(pub Option<LogPosition>);

impl Repeated {
    /// Whether a message is one of them.
    pub fn has(&mut self, message: &LogLine) -> bool {
        let Some(position) = self.0.as_mut().filter(|_| message.lines_at_time == 0) else {
            return false;
        };
        let again = log_block::nanoseconds(&message.time) == Some(position.time);
        let left_out = again && position.lines > 0;
        position.lines -= u32::from(left_out);
        left_out
    }
}

/// A node's message as the reader takes it: whole, or line by line.
pub(super) fn readable(message: LogLine, takes_blocks: bool) -> Vec<LogLine> {
    if takes_blocks || message.block.is_empty() {
        return vec![message];
    }
    match log_block::unpack(&message) {
        Ok(lines) => lines.into_iter().map(log_block::single).collect(),
        Err(error) => {
            tracing::warn!(%error, "a node sent a part of a log that cannot be read");
            Vec::new()
        }
    }
}
