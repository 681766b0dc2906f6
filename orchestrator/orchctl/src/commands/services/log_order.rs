//! Holds lines of logs back, to print them in the order of their times.

use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use jiff::Timestamp;
use tempfile::SpooledTempFile;

use crate::client::LogTarget;

/// Bytes of text in memory. A longer log goes to a temporary file.
const IN_MEMORY: usize = 64 << 20;

struct Held {
    time: Timestamp,
    offset: u64,
    length: usize,
    target: LogTarget,
}

pub struct Sorter {
    /// `None` after the release.
    texts: Option<SpooledTempFile>,
    lines: Vec<Held>,
}

impl Sorter {
    pub fn new() -> Self {
        Self {
            texts: Some(SpooledTempFile::new(IN_MEMORY)),
            lines: Vec::new(),
        }
    }

    pub fn add(&mut self, time: Timestamp, target: LogTarget, text: &[u8]) -> io::Result<()> {
        let Some(texts) = &mut self.texts else {
            return write(target, text);
        };
        texts.write_all(text).map_err(|error| {
            let advice = "use --since or --tail, or set TMPDIR";
            io::Error::other(format!(
                "cannot buffer the logs to sort them: {error}: {advice}"
            ))
        })?;
        let offset = self
            .lines
            .last()
            .map_or(0, |last| last.offset + last.length as u64);
        self.lines.push(Held {
            time,
            offset,
            length: text.len(),
            target,
        });
        Ok(())
    }

    /// Prints the lines so far. Later ones are printed as they come.
    pub fn release(&mut self) -> io::Result<()> {
        let Some(mut texts) = self.texts.take() else {
            return Ok(());
        };
        let (mut lines, mut text) = (std::mem::take(&mut self.lines), Vec::new());
        lines.sort_unstable_by_key(|line| (line.time, line.offset));
        lines.iter().try_for_each(|line| {
            text.resize(line.length, 0);
            texts.seek(SeekFrom::Start(line.offset))?;
            texts.read_exact(&mut text)?;
            write(line.target, &text)
        })
    }
}

/// A command that fails or is canceled still shows what it has read.
impl Drop for Sorter {
    fn drop(&mut self) {
        drop(self.release());
    }
}

fn write(target: LogTarget, text: &[u8]) -> io::Result<()> {
    match target {
        LogTarget::Stdout => io::stdout().lock().write_all(text),
        LogTarget::Stderr | LogTarget::Failure => io::stderr().lock().write_all(text),
    }
}
