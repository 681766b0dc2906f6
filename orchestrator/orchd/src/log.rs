//! The daemon's log: lines on standard error, which systemd and containers collect.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;

use anyhow::Context as _;
use orchd_node::options::LogFormat;
use serde_json::json;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

/// Starts the log, with everything of this level and above.
pub fn start(level: &str, format: LogFormat) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(level)
        .with_context(|| format!("--log-level: \"{level}\" is not a level or directive"))?;
    let is_journal = is_journal();
    let log = tracing_subscriber::fmt().with_env_filter(filter);
    let log = log.with_writer(Log { is_journal });
    match format {
        LogFormat::Text => log.with_ansi(io::stderr().is_terminal()).init(),
        LogFormat::Json => log.json().flatten_event(true).init(),
    }
    Ok(())
}

/// Writes why the daemon ends, also if the log has not started.
pub fn fail(reason: &str, format: LogFormat) {
    let mut line = Line {
        priority: is_journal().then(|| priority(Level::ERROR)),
    };
    let message = match format {
        LogFormat::Text => format!("orchd: {reason}\n"),
        LogFormat::Json => {
            let now = jiff::Timestamp::now().to_string();
            let line = json!({ "timestamp": now, "level": "ERROR", "message": reason });
            format!("{line}\n")
        }
    };
    // Without standard error there is no other place for it.
    drop(line.write_all(message.as_bytes()));
}

/// Whether systemd's journal reads standard error (systemd.exec(5), `JOURNAL_STREAM`).
pub fn is_journal() -> bool {
    let stream = std::env::var("JOURNAL_STREAM").unwrap_or_default();
    let own = io::stderr().as_fd().try_clone_to_owned().map(File::from);
    let own = own.and_then(|file| file.metadata());
    own.is_ok_and(|own| stream == format!("{}:{}", own.dev(), own.ino()))
}

/// The number that the journal has for a level (sd-daemon(3)).
fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    }
}

struct Log {
    is_journal: bool,
}

impl MakeWriter<'_> for Log {
    type Writer = Line;

    fn make_writer(&self) -> Line {
        Line { priority: None }
    }

    fn make_writer_for(&self, of: &Metadata<'_>) -> Line {
        Line {
            priority: self.is_journal.then(|| priority(*of.level())),
        }
    }
}

/// One message, which may have several lines.
struct Line {
    priority: Option<u8>,
}

impl Line {
    /// The message as the journal expects it: each line begins with the priority.
    fn marked(&self, message: &[u8]) -> Vec<u8> {
        let mark = self.priority.map(|number| format!("<{number}>"));
        let mark = mark.unwrap_or_default();
        let lines = message.split_inclusive(|byte| *byte == b'\n');
        lines
            .flat_map(|line| [mark.as_bytes(), line].concat())
            .collect()
    }
}

impl Write for Line {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        // At once, so that lines of several threads do not mix.
        io::stderr().write_all(&self.marked(message))?;
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_lines_each_begin_with_the_priority() {
        let marked = |priority| {
            let text = Line { priority }.marked(b"one\ntwo\n");
            String::from_utf8(text).unwrap()
        };
        assert_eq!(marked(Some(priority(Level::WARN))), "<4>one\n<4>two\n");
        assert_eq!(marked(None), "one\ntwo\n");
    }
}
