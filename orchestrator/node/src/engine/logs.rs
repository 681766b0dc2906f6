//! Reads the logs of containers.

use bollard::container::LogOutput;
use bollard::query_parameters::LogsOptionsBuilder;
use bytes::Bytes;
use futures_util::TryStreamExt as _;

use super::{CALL_TIMEOUT, Engine, EngineError};

/// A line of a log, or a part of a long one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogText {
    /// Whether it was written to the standard error.
    pub stderr: bool,
    /// RFC 3339, as the engine wrote it.
    pub time: String,
    /// `KEY=VALUE,...`, each escaped as in a URL.
    pub details: String,
    /// Includes the end of line.
    pub text: Bytes,
}

impl LogText {
    /// Reads `TIME DETAILS TEXT`; `None` if it is something else.
    pub fn parse(stderr: bool, bytes: &Bytes) -> Option<Self> {
        let mut words = bytes.splitn(3, |byte| *byte == b' ');
        Some(Self {
            stderr,
            time: String::from_utf8(words.next()?.to_vec()).ok()?,
            details: String::from_utf8(words.next()?.to_vec()).ok()?,
            text: bytes.slice_ref(words.next()?),
        })
    }
}

impl Engine {
    /// The last lines of a container's log.
    pub async fn last_lines(
        &self,
        container: &str,
        count: usize,
    ) -> Result<Vec<LogText>, EngineError> {
        let options = LogsOptionsBuilder::new()
            .stdout(true)
            .stderr(true)
            .tail(&count.to_string())
            .timestamps(true)
            .build();
        // The library has no option for the details.
        let docker = self.docker(CALL_TIMEOUT)?;
        let docker = docker.with_request_modifier(|mut request| {
            if let Ok(uri) = format!("{}&details=1", request.uri()).parse() {
                *request.uri_mut() = uri;
            }
            request
        });
        let written = docker.logs(container, Some(options));
        let lines = written.try_filter_map(|written| {
            let stderr = matches!(written, LogOutput::StdErr { .. });
            std::future::ready(Ok(LogText::parse(stderr, &written.into_bytes())))
        });
        lines.try_collect().await.map_err(self.error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_line_is_split_into_time_details_and_text() {
        let read = |text: &'static str| LogText::parse(true, &text.into());
        let line = read("2026-01-02T03:04:05.000000006Z a=b,c=d  two  words\n").unwrap();
        assert_eq!(
            (line.details.as_str(), &line.text[..]),
            ("a=b,c=d", &b" two  words\n"[..])
        );
        let line = read("2026-01-02T03:04:05.000000006Z  \n").unwrap();
        assert_eq!((line.details.as_str(), &line.text[..]), ("", &b"\n"[..]));
        assert_eq!(read("nothing"), None);
    }
}
